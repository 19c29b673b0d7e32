"""A member's connection to its team server. All requests go out from the member.

A laptop moves, and in another network the name of the team server may lead to a stranger. So the
token, and the names of packages, go only to an address that has just shown the team's key.

Every answer is signed (`protocol.py`), and so renews that proof. Once it is older than PROOF_AGE,
or after a sleep or any failed connection, the next request is preceded by `AskKey`, which has
neither the token nor a name. Files are not signed, so they too are requested only after that proof.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import time
from hashlib import sha256
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.async_transport import AsyncPool, AsyncTransport
from dpip.base.http.credentials import FixedCredentials
from dpip.base.http.urls import without_credentials
from dpip.base.pip.config import connection_settings
from dpip.base.system.clock import clock_offset, is_recent
from dpip.base.system.session import is_ci_job
from dpip.features.identity.client.renewal import AccessRenewal
from dpip.features.identity.protocol import SignInUnavailable, connection_for, is_from_sign_in
from dpip.features.team import protocol
from dpip.ipc.relay_protocol import HAS_TEAM_RULES, MEMBER_MACHINE, PUBLIC_ONLY
from dpip.simple.client import IndexClient, ask, body
from dpip.simple.repository import CERTIFICATE_HINT, NodeRefused, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    import aiohttp

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.invitation import Invitation
    from dpip.settings import Settings

LONGEST_ANSWER = 120.0
"""Seconds for a whole answer."""
PROOF_AGE = 30.0
"""Seconds for which a signed answer shows who is at the address."""
MAX_HELLO = 4096
"""Bytes of the answer to `AskKey`, which may come from a stranger."""
_TO_LEAVE = "to do without the team and its rules, run `dpip leave`"


class TeamError(UpstreamUnavailable):
    """The team server cannot be used at the moment."""

    slug = "team-error"
    exit_code = 6
    default_hint = "run `dpip status` on the team server"
    has_general_hint = False
    is_of_team_server = True


class TeamUnreachable(TeamError):
    """The team server does not answer."""

    slug = "team-unreachable"
    default_hint = "check the network or the VPN, and that the team server runs"


class TeamCertificateRefused(TeamUnreachable):
    """The certificate of the team server is not accepted. Unlike an outage, that does not pass."""

    slug = "team-certificate-refused"
    default_hint = CERTIFICATE_HINT


class TeamRestored(TeamError):
    """The team server was restored from a backup, and sends no rules until its owner says so."""

    slug = "team-restored"
    default_hint = "ask its owner to run `dpip team resume` there"


class NotTheTeam(TeamError):
    """The answer from the address in the invitation is not signed with the team's key."""

    slug = "not-the-team"
    default_hint = (
        "in this network, the address may lead elsewhere; if the team server has a new key, ask"
        " for a new invitation"
    )


class InvitationRefused(TeamError, NodeRefused):
    """The token in the invitation is wrong, has expired or was revoked."""

    slug = "invitation-refused"
    default_hint = "ask for a new invitation, and run `dpip join` with it"


def require_online(settings: Settings, url: str) -> None:
    """Raise TeamUnreachable if the setting `offline` forbids asking the team server at a URL."""
    if settings.offline:
        raise TeamUnreachable(
            f"the team server {url} is not asked, because dpip is offline",
            hint="turn off the setting offline",
        )


class _FileTransport(AsyncTransport):
    """Sends the token with requests for files, but only to a server that has shown its key."""

    client: TeamClient

    async def request(
        self,
        url: str,
        headers: Mapping[str, str],
        *,
        data: bytes | None = None,
        raw: bool = False,
        follow: bool = True,
    ) -> aiohttp.ClientResponse:
        await self.client.require_proof()
        try:
            response = await super().request(url, headers, data=data, raw=raw, follow=follow)
        except Exception:
            self.client.note_failure()
            raise

        def note_broken_body() -> None:
            if response.content.exception() is not None:
                self.client.note_failure()

        if response.connection is None:
            note_broken_body()
        else:
            response.connection.add_callback(note_broken_body)
        return response


class TeamClient:
    """Asks the team server, by default with pip's `connection`. Close it with `aclose`."""

    def __init__(
        self,
        invitation: Invitation,
        settings: Settings,
        connection: ConnectionSettings | None = None,
    ) -> None:
        self.invitation = invitation
        self.settings = settings
        self.renewal = AccessRenewal(settings, invitation)
        self._pool = AsyncPool(may_repeat=False)
        self._connection = connection
        self._credentials = {"Authorization": f"Bearer {invitation.token}"}
        self._files: dict[bool, IndexClient] = {}
        """By `public_only`."""
        self._proven_at = 0.0
        self._clock_offset = clock_offset()
        self._failures = 0
        """The number of failed connections. After each, somebody else may be at the address."""
        self._failures_at_proof = 0
        self.problem: TeamError | None = None
        """Why the last query was not answered."""

    @property
    def is_connected(self) -> bool:
        """Whether the team server has answered a moment ago."""
        return self.problem is None and is_recent(self._proven_at, PROOF_AGE) and not self.has_slept

    @property
    def is_proven(self) -> bool:
        """Whether it is connected, and has shown its key since the last failed connection."""
        return self.is_connected and self._failures_at_proof == self._failures

    @property
    def has_slept(self) -> bool:
        """Whether the machine was asleep since the last call of `notice_sleep`."""
        return abs(clock_offset() - self._clock_offset) > 1

    def notice_sleep(self) -> bool:
        """Return `has_slept`; if so, the next query first asks for the key."""
        if not self.has_slept:
            return False
        self._clock_offset, self._proven_at = clock_offset(), 0.0
        return True

    def note_failure(self) -> None:
        """Have the server show its key again before it gets the token or a name."""
        self._failures += 1

    async def require_proof(self) -> None:
        """Ask for the key, unless it was shown lately and since all failures. Raises TeamError."""
        if not self.is_proven:
            failures = self._failures
            # Without the token. Whoever cannot sign the answer gets nothing more.
            await self._send(protocol.AskKey())
            self._failures_at_proof = failures

    async def ask(self, query: protocol.Query) -> protocol.Answer:
        """Return the node's verified answer. Raises TeamError."""
        url = self.invitation.url
        try:
            require_online(self.settings, url)
            answer = await self._exchange(query)
            is_refused = isinstance(answer, protocol.TokenRefused)
            if is_refused and await self.renewal.renew_after_refusal():
                answer = await self._exchange(query)
            if isinstance(answer, protocol.TokenRefused):
                raise self._refusal()
        except TeamError as error:
            self.problem = error
            raise
        self.problem, self._proven_at = None, time.time()
        # Not a `problem`: the node has shown its key, and may well answer other queries.
        if isinstance(answer, protocol.CannotAnswer):
            kind = TeamRestored if answer.is_restored else TeamError
            raise kind(f"the team server {url} cannot answer: {answer.message}")
        return answer

    async def await_events(self, query: protocol.AwaitEvents) -> protocol.Answer | None:
        """Return the verified answer, or None if the node does not hold the query.

        A failure is no `problem`: a proxy may have ended a connection that was idle.
        """
        if not self.is_connected:
            return None
        try:
            answer = await self._exchange_once(query)
        except TeamError:
            return None
        # While the query was open, the machine may have slept or another query have failed.
        if self.is_connected:
            self._proven_at = time.time()
        return None if isinstance(answer, protocol.CannotAnswer) else answer

    def files(self, *, public_only: bool = False) -> IndexClient:
        """Return the client for files, which sends the token. Raises TeamError unless connected.

        With `public_only`, the team server sends no private file in spite of the token.
        """
        if not self._files or not self.is_connected:
            raise self.why_not()
        return self._files[public_only]

    def why_not(self) -> TeamError:
        """Return why the team server is not connected."""
        if (problem := self.problem) is not None:
            return type(problem)(problem.message, hint=problem.hint)
        return TeamUnreachable(f"the team server {self.invitation.url} does not answer in time")

    async def aclose(self) -> None:
        """Close all connections."""
        await self._pool.aclose()

    def _refusal(self) -> TeamError:
        """Return what `TokenRefused` means. If an outage has let the token expire, it is one."""
        if not isinstance(failure := self.renewal.failure, SignInUnavailable):
            return self.access_ended()
        return TeamError(
            f"your access to the team cannot be renewed at the moment: {failure.message}",
            hint="check the network or the VPN; dpip tries again by itself",
        )

    def access_ended(self) -> InvitationRefused:
        """Return the error for a token that the team server has refused."""
        url = self.invitation.url
        if not is_from_sign_in(self.invitation):
            return InvitationRefused(
                f"the team server {url} refuses the invitation: it is wrong, has expired or"
                " was revoked, or a restore has lost it; run `dpip join` with a new one",
                hint=f"{InvitationRefused.default_hint}; {_TO_LEAVE}",
            )
        # pip and uv show only the message, so it says what to do. Other users of the machine can
        # get this error, so only `dpip status` has the failure, which may name the person.
        return InvitationRefused(
            "your access to the team has ended; sign in again with `dpip join`",
            hint=f"the full command is `dpip join {url}`; {_TO_LEAVE}",
        )

    async def _exchange(self, query: protocol.Query) -> protocol.Answer:
        """Send a query, and once more if it fails at once."""
        began = time.monotonic()
        try:
            return await self._exchange_once(query)
        except TeamUnreachable:
            # The server may have closed an idle connection, and aiohttp does not repeat a POST.
            # That shows at once. After a slow failure, a second one would only double the wait.
            if time.monotonic() - began > self.settings.timeouts.team_rules_after_silence:
                raise
        return await self._exchange_once(query)

    async def _exchange_once(self, query: protocol.Query) -> protocol.Answer:
        await self.require_proof()
        return await self._send(query)

    async def _send(self, query: protocol.Query) -> protocol.Answer:
        try:
            return await self._verified_answer(query)
        except TeamError:
            self.note_failure()
            raise

    async def _verified_answer(self, query: protocol.Query) -> protocol.Answer:
        base, received = self.invitation.url, bytearray()
        url, headers, limit = base + protocol.PATH, self._credentials, self.settings.page_size_limit
        if isinstance(query, protocol.AskKey):
            # It may go to a stranger.
            headers, limit = {}, MAX_HELLO
        # The signature covers the nonce, so that an earlier answer cannot be replayed.
        request = msgspec.json.encode(protocol.TeamRequest(secrets.token_hex(16), query))
        try:
            transport = await self._open(is_held=isinstance(query, protocol.AwaitEvents))
            async with (
                asyncio.timeout(LONGEST_ANSWER),
                ask(transport, url, headers, data=request) as response,
            ):
                async for piece in body(response, url):
                    received += piece
                    if len(received) > limit:
                        break
        except (DpipError, TimeoutError) as error:
            reason = str(error)
            if isinstance(error, UpstreamUnavailable) and error.cause:
                reason = error.cause
            message = f"the team server {base} cannot be reached: {reason or 'timed out'}"
            if isinstance(error, UpstreamUnavailable) and error.is_untrusted:
                raise TeamCertificateRefused(message, hint=error.hint) from None
            if self._connection and (proxy := self._connection.proxy_for(url)[0]):
                hint = (
                    f"check the proxy {without_credentials(proxy)}, or set NO_PROXY;"
                    " if the proxy works, check that the team server runs"
                )
                raise TeamUnreachable(message, hint=hint) from None
            raise TeamUnreachable(message) from None
        if response.status != 200:
            # The team server sends 421 for a host name that it does not know as its own.
            hint = "add this name to the setting allowed_hosts of the team server"
            raise TeamUnreachable(
                f"{base} answers with the status {response.status}, not as the team server",
                hint=hint if response.status == 421 else None,
            )
        if len(received) > limit:
            raise NotTheTeam(f"the answer from {base} is larger than {limit:,} bytes")
        answer = protocol.verify(request, bytes(received), self.invitation.key)
        if answer is None:
            raise NotTheTeam(f"the answer from {base} is not signed with the team's key")
        return answer

    async def _open(self, *, is_held: bool) -> AsyncTransport:
        """Return a transport for one query."""
        if self._connection is None:
            self._connection = await asyncio.to_thread(connection_settings)
        url = self.invitation.url
        connection = connection_for(self.invitation.token, self._connection)
        if not self._files:
            credentials = FixedCredentials(url, self._credentials["Authorization"])
            headers = {HAS_TEAM_RULES: "1"}
            # A job that has ended cannot tell `dpip rules who-has` where its downloads went.
            if not is_ci_job():
                headers[MEMBER_MACHINE] = quote(machine_name(self.settings))
            for public_only in (False, True):
                transport = _FileTransport(
                    url,
                    connection,
                    pool=self._pool,
                    timeout=self.settings.upstream_timeout,
                    credentials=credentials,
                    headers=headers | ({PUBLIC_ONLY: "1"} if public_only else {}),
                )
                transport.client = self
                self._files[public_only] = IndexClient(
                    url, transport=transport, retry_delay=self.settings.timeouts.index_retry
                )
        timeout = self.settings.timeouts.team_response
        if is_held:
            timeout += protocol.HOLD
        # No credentials, not even one from netrc: the caller decides whether the token is sent.
        credentials = FixedCredentials(url, None)
        return AsyncTransport(
            url, connection, pool=self._pool, timeout=timeout, credentials=credentials
        )


def machine_name(settings: Settings) -> str:
    """Return by what a member is known to its team. Several homes may be on one machine."""
    name = f"{socket.gethostname()} #{sha256(os.fsencode(settings.home)).hexdigest()[:4]}"
    return protocol.JOB_PREFIX + name if is_ci_job() else name
