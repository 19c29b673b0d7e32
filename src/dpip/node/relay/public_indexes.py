"""`/upstream/<host>/<path>` for the hosts in the setting `public_hosts`, without a command's proxy.

Image builds, runners and plain uv ask the node in the place of a listed index. A member of a team
asks for a file with `?sha256=`. None of them need be the owner, and yet they choose the URL and
may choose the hash. So they get exactly what anybody could get from the host, less what the rules
withhold:

- Only listed URLs are requested, and only pages and archives. No credentials, cookie, query or
  client certificate goes with the request, neither the caller's nor the node's.
- Forges are only for readers, because anybody can put any bytes there, under any name.
- A page that the owner has fetched with credentials is neither sent nor searched.
- A stored file that is not for everybody is not sent. The host has to send those bytes itself.
- A name that has another source is not requested, unless its route leads to that very index. For
  a caller who is no reader, a decoy is requested in its place (`node/access/decoys.py`).
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote, urljoin

from starlette.responses import Response

from dpip.base.handlers.requests import CROSS_SITE, resources
from dpip.base.http.urls import NOT_FOUND, REDIRECTS, decoded_location, location_of
from dpip.base.pip.config import connection_settings
from dpip.cache.pages.clients import IndexRefusal
from dpip.ipc.relay_protocol import RelayContext
from dpip.node.access.decoys import decoy_for, renamed_page, renaming_errors
from dpip.node.relay.files.decision import NOT_RELAYED
from dpip.node.relay.files.model import RequestKind
from dpip.node.relay.host_request import relative_prefix
from dpip.node.relay.pages import PageAddress, is_anonymous
from dpip.node.relay.responses import encoded, relayed, with_notes
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.filenames import is_safe_filename
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import (
    CredentialsRequired,
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.store.catalog.digest_paths import DigestPath

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.public_hosts import PublicHosts
    from dpip.base.pip.indexes import PublicIndex
    from dpip.cache.pages.writes import PageWrites
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.relay.files.serving import RelayedFiles
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.pages import RelayedPages
    from dpip.node.relay.snapshot_fallback import SnapshotFallback
    from dpip.simple.server import RenderedPages

MAX_INDEXES = 1000
"""Indexes whose pages are relayed. Any path on a host may be one, and each takes memory."""


@dataclass(frozen=True)
class AnonymousRequest(ToolRequest):
    """A request from which nothing that may hold credentials reaches the host."""

    decoy_url: str = ""
    """What the host is asked for, if the client has named a private project."""

    @property
    def url(self) -> str:
        """The URL without its query."""
        return (self.page_url or self.decoy_url or super().url).partition("?")[0]

    @property
    def location(self) -> str:
        """The host and the decoded path that the host is asked for."""
        return decoded_location(self.decoy_url) if self.decoy_url else super().location

    @property
    def accepts_pages(self) -> bool:
        """True: unlike a proxy, the node could not leave the request to the host."""
        return True

    def _for_host(self, name: bytes) -> None:
        del name


@dataclass(frozen=True)
class _RelayLinks:
    """Which URLs the node fetches for a caller. A page is kept for all callers with equal ones."""

    hosts: PublicHosts
    public: PublicIndex | None
    is_reader: bool
    prefix: str

    def may_fetch(self, url: str) -> bool:
        """Return whether the caller may have the node fetch a URL, provided that it is listed."""
        return self.is_reader or not self.hosts.is_on_forge(url)

    def is_relayed(self, url: str) -> bool:
        """Return whether a URL is listed, and the caller may have the node fetch it."""
        return self.hosts.covers(url, self.public) and self.may_fetch(url)

    def __call__(self, url: str) -> str:
        """Return a link to this node for a relayed URL. Clients fetch all others themselves."""
        return self.prefix + location_of(url) if self.is_relayed(url) else url


class PublicIndexes:
    """Answers for the listed hosts."""

    def __init__(
        self,
        index: Index,
        defaults: DefaultIndexes,
        pages: RelayedPages,
        writes: PageWrites,
        *,
        rendered: RenderedPages,
        files: RelayedFiles,
        snapshots: SnapshotFallback,
    ) -> None:
        self._index = index
        self._defaults = defaults
        self._pages = pages
        self._rendered = rendered
        self._writes = writes
        self._files = files
        self._snapshots = snapshots
        self._connection: ConnectionSettings | None = None
        self._roots: set[str] = set()

    async def answer(self, http: Request, location: str, own: HostPaths) -> Response | None:
        """Return a page or a file of a listed host; None if the caller's `own` index is meant."""
        if http.get(CROSS_SITE) or not location:
            return None
        sha256 = http.query_params.get("sha256", "")
        has_digest = DigestPath.of(f"https://{quote(location)}") is not None
        if sha256 or has_digest:
            await self._defaults.load()
        if not sha256 and self._defaults.is_at_public_index(location):
            return await self._file_of_pypi(http, own) if has_digest else None
        request = await self._request(http, sha256)
        if request is not None and not self._links(request, own).may_fetch(request.url):
            raise CredentialsRequired(
                "files from forges such as GitHub need a token here",
                hint="authenticate as `__token__` with a token, or ask that host itself",
            )
        if request is not None and request.project:
            kind = RequestKind.MEMBER if sha256 else RequestKind.LISTED_HOST
            answer = self._files.answer if own.is_reader else self._file_for_stranger
            return await answer(request, kind, own)
        if sha256:
            raise FileNotFound(NOT_RELAYED)
        address = self._pages.address_in(request) if request else None
        if request is None or address is None or address.root in self._defaults.roots:
            return None
        return await self._page(request, address, own)

    async def _request(self, http: Request, sha256: str) -> AnonymousRequest | None:
        """Return the request for the host; None unless that is listed. The list has the scheme."""
        for scheme in ("https", "http"):
            if self._defaults.is_public_url(AnonymousRequest(http, RelayContext(scheme)).url):
                await self._defaults.load()
                if self._connection is None:
                    # A certificate counts as credentials, and what comes unverified is not the
                    # host's.
                    configured = await asyncio.to_thread(connection_settings)
                    self._connection = configured._replace(client_certificate="", trusted_hosts=())
                return AnonymousRequest(http, RelayContext(scheme, self._connection, sha256=sha256))
        return None

    # Pages

    async def _page(
        self, request: AnonymousRequest, address: PageAddress, own: HostPaths
    ) -> Response:
        if request.url != address.url:
            # Each spelling of a name would be a request to the host.
            links = self._links(request, own)
            return Response(None, 301, {"location": links(address.url)})
        name = address.name
        if self._index.is_private(name) and not own.is_reader:
            address = PageAddress(address.root, decoy_for(name))
        with renaming_errors(address.name, name):
            try:
                return await self._page_of_host(request, address, name, own)
            except UpstreamUnavailable:
                if (response := await self._snapshots.page(request, address.name, own)) is None:
                    raise
                return response

    async def _page_of_host(
        self, request: AnonymousRequest, address: PageAddress, name: str, own: HostPaths
    ) -> Response:
        """Return the page at an address as that of the project `name`."""
        unknown = ProjectNotFound(f"the index has no project {name!r}")
        if not await self._index.may_ask(address.name, address.root):
            raise unknown
        self._check_room(address.root)
        asked = request if address.name == name else replace(request, decoy_url=address.url)
        try:
            page = renamed_page(await self._pages.filtered(asked, address, takes_turns=True), name)
        except IndexRefusal as refusal:
            status, target = refusal.response.status, refusal.response.headers.get("location")
            if status in REDIRECTS and target and not refusal.response.has_credentials:
                return self._redirect(request, target.replace(address.name, name), own)
            # Indexes on object stores, such as PyTorch's, answer 403 for the names that they lack.
            if status in {403, *NOT_FOUND}:
                raise unknown from None
            raise UpstreamUnavailable(f"{address.url} returned {status}") from None
        # Only now, or strangers could use up the limit with paths that they make up.
        self._roots.add(address.root)
        if not (page.is_of_deleted_project or is_anonymous(page.content)):
            # In an outage, the cache falls back on any stored page.
            raise UpstreamUnavailable(f"{address.url} cannot be fetched")
        response = await encoded(self._rendered, request, page, self._links(request, own))
        return with_notes(relayed(request, response, page.name, is_stale=page.is_stale), page)

    def _redirect(self, request: AnonymousRequest, target: str, own: HostPaths) -> Response:
        """Pass on the redirect of a page. Raises UpstreamInvalid if it leads past the rules."""
        url, links = urljoin(request.url, target), self._links(request, own)
        # Any rule counts, or the answer would tell a private name from its decoy.
        if self._pages.has_any_rule and not links.is_relayed(url):
            raise UpstreamInvalid(
                "the rules cannot be applied to this index, which redirects to another host",
                hint="add that host to the setting public_hosts",
            )
        return Response(None, 307, {"location": links(url)})

    def _check_room(self, root: str) -> None:
        """Raise UpstreamUnavailable if a new index would exceed the limit for their number."""
        is_named = root in self._defaults.public_hosts.indexes
        if root not in self._roots and not is_named and len(self._roots) >= MAX_INDEXES:
            hint = "name this one as an index in the setting public_hosts"
            raise UpstreamUnavailable(
                f"this node relays {MAX_INDEXES:,} indexes, which is the limit", hint=hint
            )

    def _links(self, request: ToolRequest, own: HostPaths) -> _RelayLinks:
        hosts, public = self._defaults.public_hosts, self._defaults.public
        return _RelayLinks(hosts, public, own.is_reader, relative_prefix(request.http))

    # Files

    async def _file_of_pypi(self, http: Request, own: HostPaths) -> Response | None:
        request = AnonymousRequest(http, RelayContext("https"))
        if not request.project:
            return None
        # Pages are stored when the node is idle, which it is not while it sends a file.
        resources(http).enter_context(self._writes.answering())
        return await self._files.answer(request, RequestKind.PYPI, own)

    async def _file_for_stranger(
        self, request: AnonymousRequest, kind: RequestKind, own: HostPaths
    ) -> Response | None:
        """Return a file. For a private project, the answer is that for an unknown one."""
        name = request.project
        if not _has_room_for_decoy(request.archive_name, name):
            return None
        if not self._index.is_private(name):
            return await self._files.answer(request, kind, own)
        asked = self._with_decoy(request, name)
        with (
            renaming_errors(decoy_for(name), name),
            renaming_errors(asked.archive_name, request.archive_name),
        ):
            return await self._files.answer(asked, kind, own)

    def _with_decoy(self, request: AnonymousRequest, name: str) -> AnonymousRequest:
        """Return the request for a file with a decoy in place of the name of its project."""
        decoy = decoy_for(name)
        is_wheel = request.archive_name.endswith(".whl")
        rest = request.filename.split("-", 1)[1] if is_wheel else request.filename.rsplit("-", 1)[1]
        *folders, _ = request.url.split("/")
        for position, folder in enumerate(folders):
            # Some indexes have a folder for each project. The listed part of the URL has to stay.
            is_below_listed = self._defaults.is_public_url("/".join([*folders[:position], decoy]))
            if position > 2 and is_below_listed and normalize(unquote(folder)) == name:
                folders[position] = decoy
        return replace(request, decoy_url="/".join([*folders, quote(f"{decoy}-{rest}")]))


def _has_room_for_decoy(archive: str, name: str) -> bool:
    """Return whether a file name is valid, and would be with a decoy. Only such files are relayed.

    Otherwise a stranger could make up a file name that is valid for an unknown project only.
    """
    return "-" in archive and is_valid_name(name) and is_safe_filename(archive + decoy_for(name))
