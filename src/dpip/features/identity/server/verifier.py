"""Verifies ID tokens, with PyJWT.

Until its signature is checked, a token is a stranger's text. It can only choose among the issuers
of the rules, and among their keys. Headers that name a key or its URL, such as `jku`, are ignored.
"""

from __future__ import annotations

import asyncio
import logging
import time
from math import inf
from typing import TYPE_CHECKING, Any

import jwt
import msgspec

from dpip.base.system.clock import is_recent
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import IdentityRefused, SignInUnavailable
from dpip.features.identity.provider import discover
from dpip.features.identity.rules import shown

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.base.timeouts import Timeouts

log = logging.getLogger(__name__)
KEY_TYPES = {
    **dict.fromkeys(("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"), "RSA"),
    **dict.fromkeys(("ES256", "ES384", "ES512"), "EC"),
    "EdDSA": "OKP",
}
"""The allowed algorithms. With a symmetric one, the issuer's public key could sign a token."""
CLOCK_SKEW = 60
"""Seconds by which an issuer's clock may be ahead."""
MAX_SUBJECT = 2000
"""Bytes of the claim `sub`. OIDC allows 255, but CI systems put the name of a branch into it."""
LONGEST_OUTAGE = 24 * 3600.0
"""Seconds for which the last keys are used while their issuer does not answer."""


class _KeySet(msgspec.Struct):
    keys: list[dict[str, Any]]


class _IssuerKeys:
    """The public keys of one issuer (RFC 7517)."""

    def __init__(self, issuer: str, timeouts: Timeouts) -> None:
        self._issuer = issuer
        self._timeouts = timeouts
        self._keys: list[dict[str, Any]] = []
        self._fetched_at = self._tried_at = -inf
        self._fetching: asyncio.Task[None] | None = None
        self.userinfo_endpoint = ""
        self.failure: SignInUnavailable | None = None

    async def find(self, key_id: str | None, algorithm: str) -> dict[str, Any] | None:
        """Return the key for a token, if there is one. Raises SignInUnavailable."""
        if key := self._known(key_id, algorithm, self._timeouts.issuer_keys):
            return key
        # The client would give up before an issuer that hangs, although an older key will do.
        has_older_key = self._known(key_id, algorithm, LONGEST_OUTAGE) is not None
        await self.refresh(self._timeouts.newer_keys if has_older_key else None)
        key = self._known(key_id, algorithm, LONGEST_OUTAGE)
        if key is None and self.failure is not None:
            raise SignInUnavailable(
                f"the server cannot get the keys of the issuer: {self.failure.message}",
                hint="see `dpip status` on the server",
                retry_after=self._timeouts.issuer_retry,
            )
        return key

    async def refresh(self, seconds: float | None = None) -> None:
        """Fetch the keys, unless that was just tried. After `seconds`, it goes on unawaited."""
        if self._fetching is None or self._fetching.done():
            # Anybody can make up the ID of a key, and must not flood the issuer through this node.
            if is_recent(self._tried_at, self._timeouts.issuer_retry):
                return
            self._fetching = asyncio.create_task(self._update())
        await asyncio.wait([self._fetching], timeout=seconds)

    async def _update(self) -> None:
        try:
            self._keys = await asyncio.to_thread(self._fetch)
        except SignInUnavailable as error:
            log.warning("cannot get the keys of %s: %s", self._issuer, error.message)
            self.failure = error
        else:
            self._fetched_at, self.failure = time.time(), None
        finally:
            self._tried_at = time.time()

    def _fetch(self) -> list[dict[str, Any]]:
        metadata = discover(self._issuer)
        self.userinfo_endpoint = metadata.userinfo_endpoint
        response = JsonClient(self._issuer).get(metadata.jwks_uri)
        return response.decode(_KeySet, refused=SignInUnavailable).keys

    def _known(self, key_id: str | None, algorithm: str, max_age: float) -> dict[str, Any] | None:
        if not is_recent(self._fetched_at, max_age):
            return None
        suitable = (
            key
            for key in self._keys
            # An issuer with a single key need not name it.
            if key_id in (None, key.get("kid"))
            and key.get("kty") == KEY_TYPES[algorithm]
            and key.get("use", "sig") == "sig"
            and key.get("alg", algorithm) == algorithm
        )
        return next(suitable, None)


class IdTokenVerifier:
    """Verifies ID tokens, and keeps the keys of their issuers in memory."""

    def __init__(self, timeouts: Timeouts) -> None:
        self._timeouts = timeouts
        self._keys: dict[str, _IssuerKeys] = {}

    async def verify(self, token: str, issuers: Collection[str]) -> dict[str, Any]:
        """Return the claims of a token, which include `iss`, `sub`, `aud` and `exp`.

        The caller checks the audience, which depends on the rule. Raises IdentityRefused, and
        SignInUnavailable if the issuer's keys cannot be had.
        """
        try:
            return await self._verify(token, issuers)
        # PyJWT raises the last four for some values that no issuer would write.
        except (jwt.PyJWTError, ValueError, TypeError, OverflowError, RecursionError) as error:
            message = f"the ID token is invalid: {shown(str(error))}"
            raise IdentityRefused(message, hint="request a new one, and send it whole") from None

    def userinfo_endpoint(self, issuer: str) -> str:
        """Return that of an issuer whose token was just verified; empty if it has none."""
        if keys := self._keys.get(issuer):
            return keys.userinfo_endpoint
        return ""

    async def failures(self, issuers: Collection[str]) -> list[SignInUnavailable]:
        """Ask those of the issuers again that have failed, and return why they still do."""
        self._keys = {issuer: keys for issuer, keys in self._keys.items() if issuer in issuers}
        for keys in [each for each in self._keys.values() if each.failure]:
            await keys.refresh()
        return [keys.failure for keys in self._keys.values() if keys.failure]

    async def _verify(self, token: str, issuers: Collection[str]) -> dict[str, Any]:
        unverified = jwt.decode_complete(token, options={"verify_signature": False})
        header, issuer = unverified["header"], unverified["payload"].get("iss")
        if (algorithm := header.get("alg")) not in KEY_TYPES:
            raise IdentityRefused(
                f"the ID token has no asymmetric signature: its algorithm is {shown(algorithm)}",
                hint=f"let the issuer use one of {', '.join(KEY_TYPES)}",
            )
        if issuer not in issuers:
            raise IdentityRefused(f"no trust rule names the issuer {shown(issuer)!r}")
        keys = self._keys.setdefault(issuer, _IssuerKeys(issuer, self._timeouts))
        if (key := await keys.find(header.get("kid"), algorithm)) is None:
            hint = "if the issuer has just got a new key, try again in a minute"
            raise IdentityRefused("the ID token is signed with an unknown key", hint=hint)
        claims = jwt.decode(
            token,
            jwt.PyJWK(key, algorithm),
            algorithms=[algorithm],
            issuer=issuer,
            leeway=CLOCK_SKEW,
            options={"require": ["iss", "sub", "aud", "exp"], "verify_aud": False},
        )
        # The leeway is for a token that seems to be from the future, and must not prolong one.
        if float(claims["exp"]) <= time.time():
            raise jwt.ExpiredSignatureError("Signature has expired")
        if not claims["sub"]:
            raise jwt.MissingRequiredClaimError("sub")
        # It is stored. `encode` also refuses half a surrogate pair, which JSON can have.
        if len(claims["sub"].encode()) > MAX_SUBJECT:
            raise jwt.InvalidTokenError(
                f"the claim sub is too long: the limit is {MAX_SUBJECT:,} bytes"
            )
        return claims
