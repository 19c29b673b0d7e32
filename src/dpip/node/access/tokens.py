"""The tokens of a node, whichever feature has issued them. Every valid token may read."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

from dpip.simple.upload import token_digest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.simple.upload import TokenPermissions


class TokenSource(ABC):
    """Knows one kind of tokens, by their `token_digest`."""

    prefix = ""
    """How all their secrets begin."""

    @abstractmethod
    def permissions(self, digest: str) -> TokenPermissions | None:
        """Return what a token may do, or None. The event loop calls this, so it must not wait."""

    async def refresh(self, digest: str) -> None:  # noqa: B027 - most sources are always current
        """Bring `permissions` up to date for a token, before its request is answered."""


class NodeTokens:
    """All sources together. Methods raise the errors of `State`."""

    def __init__(self, sources: Sequence[TokenSource]) -> None:
        self._sources = sources

    async def check(self, digest: str, secret: str | None = None) -> TokenPermissions | None:
        """Return the current permissions of a token. `policy.py` calls this for each request."""
        for source in self._sources:
            # A revoked token of another kind must be refused even while this source is down.
            if secret is not None and not secret.startswith(source.prefix):
                continue
            await source.refresh(digest)
            if (permissions := source.permissions(digest)) is not None:
                return permissions
        return None

    async def check_again(self, secret: str) -> TokenPermissions | None:
        """Return the current permissions of a secret, for a request that has waited since `check`.

        A client can send its body as slowly as it likes. `grant` would not notice that another
        server has ended the token meanwhile.
        """
        return await self.check(token_digest(secret), secret)

    def permissions(self, digest: str) -> TokenPermissions | None:
        """Return the same without waiting, for a request that has passed `check`."""
        return next(filter(None, (each.permissions(digest) for each in self._sources)), None)

    def grant(self, secret: str) -> TokenPermissions | None:
        """Return `permissions` for the secret of a token."""
        return self.permissions(token_digest(secret))
