"""Where the blocks and heads of other people's indexes come from: gateways and the IPFS daemon.

Gateways are reached as upstream is: with pip's proxies and certificates, credentials, redirects,
and another try after a temporary error.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import origin_of, without_credentials
from dpip.base.pip.config import connection_settings
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.features.identity.protocol import connection_for
from dpip.features.published import kubo
from dpip.ipc.relay_protocol import PUBLIC_ONLY
from dpip.ipfs import unixfs
from dpip.ipfs.errors import IpfsError, Unavailable
from dpip.ipfs.kubo import KuboBlockstore
from dpip.ipfs.remote import Answer, GatewayClient, Paths, RateLimits

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.published.indexes import Subscription
    from dpip.features.team.client import TeamClient
    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.remote import HttpRequest, Remote
    from dpip.settings import Settings

TEAM_TIMEOUT = 20.0
"""Shorter than `Timeouts.gateway`, because a team server does not search."""
ATTEMPTS = 2
"""Fewer than for upstream, because another source may have the same content."""


class GatewayHttp:
    """`Http` with the connection settings of the user's pip, read at the first request.

    The query of `url` is a key. It goes with each request, and is not in the attribute `url`.
    """

    attempts = ATTEMPTS

    def __init__(self, url: str, timeout: float) -> None:
        self._given, _, self._key = url.partition("?")
        self.url = without_credentials(self._given)
        self._timeout = timeout
        self._transport: Transport | None = None
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def open(self, request: HttpRequest) -> Iterator[Answer]:
        """Yield the response after redirects. Raises Unavailable."""
        url = self.url + request.target + (self._key and f"&{self._key}")
        # Any index can link to the blocks of a private file, which would then be public here.
        headers = {**request.headers, PUBLIC_ONLY: "1"}

        def check_redirect(_response: object, target: str) -> None:
            if not _is_at_the_gateway(target, url, request.target):
                raise Unavailable(
                    f"{self.url} redirects to an address that is not this gateway's, on"
                    f" {origin_of(target).host}; if that is a gateway, name it after the @"
                )

        with self._as_unavailable(url):
            response = self._opened().send(Request(url, headers, request.method, check_redirect))

        def chunks() -> Iterator[bytes]:
            # A gateway must not make us repeat the errors of a server in our own network. And
            # its own error may quote the key.
            is_own = origin_of(response.url) == origin_of(url)
            if response.status == 200 or (is_own and not self._key):
                with self._as_unavailable(url):
                    yield from response.chunks(at_once=True)

        with response:
            yield Answer(response.status, response.headers, chunks())

    @contextlib.contextmanager
    def _as_unavailable(self, url: str) -> Iterator[None]:
        try:
            yield
        except DpipError as error:
            raise Unavailable(error.message.replace(hide_secrets(url), self.url)) from None

    def close(self) -> None:
        """Close idle connections."""
        if self._transport is not None:
            self._transport.close()

    def _opened(self) -> Transport:
        with self._lock:
            if self._transport is None:
                self._transport = Transport(
                    [self._given],
                    self._connection(),
                    timeout=self._timeout,
                    attempts=self.attempts,
                    # During a pause, other gateways are asked first: see `RateLimits`.
                    longest_wait=0,
                )
            return self._transport

    def _connection(self) -> ConnectionSettings:
        return connection_settings()


def _is_at_the_gateway(new_url: str, url: str, target: str) -> bool:
    """Return whether a redirect stays at a server, or repeats the request on its host or below.

    A gateway is not trusted. It could send us to any address in our own network, with our
    credentials. And the CID of a raw block is its SHA-256, which lock files have: a private file
    from there would pass as a block of the index, and this node would serve it.
    """
    there, here = origin_of(new_url), origin_of(url)
    new, asked, bare = urlsplit(new_url), urlsplit(url), urlsplit(target)
    paths = {asked.path, bare.path}
    if there.host.endswith(f".{here.host}"):
        # A gateway with subdomains has the CID in the name of its host.
        paths.add("/" + "/".join(bare.path.split("/")[3:]))
    elif there.host != here.host:
        return False
    queries = parse_qs(asked.query), parse_qs(bare.query)  # with and without its key
    return there == here or (new.path in paths and parse_qs(new.query) in queries)


class TeamGatewayHttp(GatewayHttp):
    """The gateway of the team server, which is asked only while it has shown its key."""

    attempts = 1
    """After a failed connection, a second attempt would send the token without a new proof."""

    def __init__(self, team: TeamClient) -> None:
        invitation = team.invitation
        url = invitation.url.replace("://", f"://__token__:{invitation.token}@", 1)
        super().__init__(url, TEAM_TIMEOUT)
        self._team = team

    @contextlib.contextmanager
    def open(self, request: HttpRequest) -> Iterator[Answer]:
        """Yield the response after redirects. Raises Unavailable."""
        if not self._team.is_proven:
            raise Unavailable(self._team.why_not().message)
        is_refusal = False
        try:
            with super().open(request) as answer:
                is_refusal = answer.status != 200
                yield answer
        except Unavailable:
            # The caller also raises this for a status such as 503, which is no failed connection.
            if not is_refusal:
                self._team.note_failure()
            raise

    def _connection(self) -> ConnectionSettings:
        return connection_for(self._team.invitation.token, super()._connection())


def rate_limits_of_command(settings: Settings) -> RateLimits:
    """Return the pauses of a command that asks gateways itself, and says when it waits."""
    return RateLimits(
        settings.timeouts.rate_limit, lambda notice: sys.stderr.write(f"dpip: {notice}\n")
    )


def open_remotes(
    settings: Settings,
    indexes: Sequence[Subscription],
    rate_limits: RateLimits,
    *more: Remote,
    local: Blockstore | None = None,
) -> list[Remote]:
    """Return the gateways of some indexes, `more` remotes, and the daemon; none when offline.

    The caller closes them. The paths of blocks are looked up in `local`, if a gateway needs them.
    """
    if settings.offline:
        return []
    daemon = bool(settings.kubo)
    paths = None if local is None else Paths(local)
    gateways = [
        GatewayClient(
            GatewayHttp(url, settings.timeouts.gateway),
            # A URL has its credentials, each set of which has a limit of its own.
            rate_limits.pauses.of(url),
            paths,
            partial(_roots_at, url, indexes, settings.home),
        )
        for url in dict.fromkeys(url for index in indexes for url in index.urls)
    ]
    return [
        *gateways,
        *more,
        *([KuboBlockstore(kubo.client(settings), offline=False)] if daemon else []),
    ]


def _roots_at(url: str, indexes: Sequence[Subscription], home: Path) -> dict[CID, str]:
    """Return the path on a gateway of each index that names it. It learns nothing of the others."""
    roots = {}
    for index in indexes:
        if url in index.urls and (path := index.path(home)):
            with contextlib.suppress(IpfsError):
                root = unixfs.split(path)[0]
                roots[root] = "" if origin_of(url).host == index.domain else f"/ipfs/{root}"
    return roots
