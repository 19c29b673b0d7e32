"""How the node of a person who has signed in keeps its access.

It renews every hour, by the wall clock, so a laptop does so as soon as it wakes up. Its network may
not be back by then. So it also renews when the team server refuses the token, which shows both that
the server can be reached, and that the renewal is urgent.
"""

from __future__ import annotations

import asyncio
import logging
import time
from typing import TYPE_CHECKING, TypedDict

from dpip.base.errors import DpipError
from dpip.base.system.clock import is_recent
from dpip.features.identity.client.stored import SignInFile
from dpip.features.identity.protocol import SignInUnavailable, sign_in_hint
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from dpip.base.http.invitation import Invitation
    from dpip.settings import Settings

log = logging.getLogger(__name__)
CHECK_INTERVAL = 5.0
"""Seconds between looks at the clock."""
LONG_OUTAGE = 6 * 3600.0
"""Seconds without a renewal after which an outage of the provider is a known problem."""


class SignedInPerson(TypedDict):
    """Who has signed in, and when their access expires, in seconds since the epoch."""

    name: str
    issuer: str
    expires: float


class AccessRenewal:
    """Renews the token in an invitation. Without a stored sign-in, it does nothing."""

    def __init__(self, settings: Settings, invitation: Invitation) -> None:
        self._settings = settings
        self._invitation = invitation
        self._file = SignInFile(settings.home)
        self._renewing = asyncio.Lock()
        self._renewed_at = self._tried_at = self._refused_at = 0.0
        self.failure: DpipError | None = None
        """Why the last renewal has failed."""

    async def renew_if_due(self) -> None:
        """Renew if the last renewal was an hour ago. An error is kept as `failure`."""
        timeouts = self._settings.timeouts
        async with self._renewing:
            stored = await asyncio.to_thread(self._file.read, self._invitation)
            if stored is None or not stored.refresh_token or self._settings.offline:
                return
            self._renewed_at = stored.renewed_at
            is_due = self.failure is not None or not is_recent(stored.renewed_at, timeouts.renewal)
            if is_due and not is_recent(self._tried_at, timeouts.renewal_retry):
                await self._renew()

    async def renew_after_refusal(self) -> bool:
        """Renew, unless that was just tried; return whether the token is worth sending again."""
        async with self._renewing:
            if await asyncio.to_thread(self._file.read, self._invitation) is None:
                return False
            if not is_recent(self._refused_at, self._settings.timeouts.renewal_after_refusal):
                await self._renew()
                self._refused_at = time.time()
            return self.failure is None

    def describe(self) -> SignedInPerson | None:
        """Return who has signed in, if anybody has. Blocks."""
        if (stored := self._file.read(self._invitation)) is None:
            return None
        return {"name": stored.name, "issuer": stored.provider.issuer, "expires": stored.expires}

    def problem(self, *, reaches_server: bool) -> Problem | None:
        """Return a failure that needs the person. A laptop without a network has none."""
        if self.failure is None:
            return None
        # Everybody may see a problem's hint, and that of the failure may name the person.
        hint = sign_in_hint(self._invitation)
        if isinstance(self.failure, SignInUnavailable):
            if not reaches_server or is_recent(self._renewed_at, LONG_OUTAGE):
                return None
            hint = "check that the node reaches the identity provider, also with its proxy"
        message = "Your access to the team cannot be renewed."
        detail = f"({self.failure.message})"
        return Problem("sign-in", message, hint, detail, is_degraded=True)

    async def _renew(self) -> None:
        from dpip.features.identity.client.sign_in import renew  # noqa: PLC0415 - slow

        self._tried_at = time.time()
        try:
            await asyncio.to_thread(renew, self._settings.home, self._invitation)
        except DpipError as error:
            if self.failure is None or self.failure.slug != error.slug:
                log.warning("cannot renew the access to the team: %s", error.message)
            self.failure = error
        else:
            self.failure = None
