"""`/upstream/<host>/<path>` for the hosts in the setting `public_hosts`, without a command's proxy.

Image builds, runners and plain uv ask the node in the place of a listed index. A member of a team
asks for a file with `?sha256=`. None of them need be the owner, and yet they choose the URL and
may choose the hash. So they get exactly what anybody could get from the host, less what the rules
withhold:

- Only listed URLs are requested, and only pages and archives. No login, cookie, query or client
  certificate goes with the request, neither the caller's nor the node's.
- A page that the owner has fetched with a login is neither sent nor searched.
- A stored file that is not for everybody is not sent. The host has to send those bytes itself.
- A name that has another source is not requested, unless its route leads to that very index. For
  a caller who is no reader, a decoy is requested in its place (`node/access/decoys.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, replace
from functools import cached_property
from posixpath import commonpath
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote, urljoin

from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.http.pip_config import connection_settings
from dpip.base.http.urls import REDIRECTS, location_of
from dpip.cache.pages.clients import IndexRefusal
from dpip.ipc.relay_protocol import RelayContext
from dpip.ipfs.archive import is_sha256
from dpip.node.access.access_control import CROSS_SITE
from dpip.node.access.decoys import decoy_for, renamed_page, renaming_errors
from dpip.node.relay.files_by_hash import record_at
from dpip.node.relay.host_links import relative_prefix
from dpip.node.relay.pages import PageAddress
from dpip.node.relay.responses import encoded, relayed, with_notes
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.filenames import is_safe_filename
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize, project_from_filename
from dpip.simple.repository import FileNotFound, ProjectNotFound, UpstreamUnavailable
from dpip.store.catalog.deletions import deleted_files
from dpip.store.catalog.file_records import PUBLIC_URLS, to_record

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.node.core import NodeCore
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files import RelayedFiles
    from dpip.node.relay.pages import RelayedPages
    from dpip.simple.page import PageContent
    from dpip.simple.server import ServeFile
    from dpip.store.catalog.file_records import FileRecord

MAX_INDEXES = 1000
"""Indexes whose pages are relayed. Any path on a host may be one, and each takes memory."""
_NOT_RELAYED = "this node relays no such file"


@dataclass(frozen=True)
class AnonymousRequest(ToolRequest):
    """A request of which nothing that may be a login reaches the host."""

    decoy_url: str = ""
    """What the host is asked for, if the client has named a private project."""

    @property
    def url(self) -> str:
        """The URL without its query."""
        return (self.page_url or self.decoy_url or super().url).partition("?")[0]

    @cached_property
    def location(self) -> str:
        """The host and the unquoted path."""
        return unquote(location_of(self.decoy_url)) if self.decoy_url else super().location

    @property
    def accepts_pages(self) -> bool:
        """True: unlike a proxy, the node could not leave the request to the host."""
        return True

    def _for_host(self, name: bytes) -> None:
        del name


class PublicIndexes:
    """Answers for the listed hosts. `serve_own_file` has the files of the node's own index."""

    def __init__(
        self,
        core: NodeCore,
        connections: ToolConnections,
        pages: RelayedPages,
        files: RelayedFiles,
        serve_own_file: ServeFile,
    ) -> None:
        self._index = core.index
        self._catalog = core.stored.catalog
        self._defaults = core.defaults
        self._writes = core.pages.writes
        self._connections = connections
        self._pages = pages
        self._files = files
        self._serve_own_file = serve_own_file
        self._connection: ConnectionSettings | None = None
        self._roots: set[str] = set()

    async def answer(self, http: Request, location: str, *, is_reader: bool) -> Response | None:
        """Return a page or a file of a listed host; None if the node's own index is meant."""
        if http.get(CROSS_SITE) or not location:
            return None
        sha256 = http.query_params.get("sha256", "")
        if sha256:
            await self._defaults.load()
        elif self._defaults.is_at_public_index(location):
            return None
        request = await self._request(http)
        if request is not None and (name := project_from_filename(request.archive_name)):
            answer = self._any_file if is_reader else self._file_for_stranger
            return await answer(request, name, sha256)
        if sha256:
            raise FileNotFound(_NOT_RELAYED)
        address = self._pages.address_in(request) if request else None
        if request is None or address is None or address.root in self._defaults.roots:
            return None
        return await self._page(request, address, is_reader=is_reader)

    async def _request(self, http: Request) -> AnonymousRequest | None:
        """Return the request for the host; None unless that is listed. The list has the scheme."""
        for scheme in ("https", "http"):
            if self._defaults.is_public_url(AnonymousRequest(http, RelayContext(scheme)).url):
                await self._defaults.load()
                if self._connection is None:
                    # A certificate is a login, and what comes unverified is not the host's.
                    found = await asyncio.to_thread(connection_settings)
                    self._connection = found._replace(client_certificate="", trusted_hosts=())
                return AnonymousRequest(http, RelayContext(scheme, self._connection))
        return None

    # Pages

    async def _page(
        self, request: AnonymousRequest, address: PageAddress, *, is_reader: bool
    ) -> Response:
        if request.url != address.url:
            # Each spelling of a name would be a request to the host.
            return Response(None, 301, {"location": self._link(request, address.url)})
        name = address.name
        if self._index.is_private(name) and not is_reader:
            address = PageAddress(address.root, decoy_for(name))
        with renaming_errors(address.name, name):
            return await self._page_of_host(request, address, name)

    async def _page_of_host(
        self, request: AnonymousRequest, address: PageAddress, name: str
    ) -> Response:
        """Return the page at an address as that of the project `name`."""
        unknown = ProjectNotFound(f"the index has no project {name!r}")
        if not await self._index.may_ask(address.name, address.root):
            raise unknown
        self._check_room(address.root)
        asked = request if address.name == name else replace(request, decoy_url=address.url)
        try:
            page = renamed_page(await self._pages.filtered(asked, address), name)
        except IndexRefusal as refusal:
            status, target = refusal.response.status, refusal.response.headers.get("location")
            if status in REDIRECTS and target and not refusal.response.has_login:
                link = self._link(request, urljoin(request.url, target.replace(address.name, name)))
                return Response(None, 307, {"location": link})
            # Indexes on object stores, such as PyTorch's, answer 403 for the names that they lack.
            if status in {403, 404}:
                raise unknown from None
            raise UpstreamUnavailable(f"{address.url} returned {status}") from None
        # Only now, or strangers could use up the limit with paths that they make up.
        self._roots.add(address.root)
        if not (page.is_of_deleted_project or _is_anonymous(page.content)):
            # In an outage, the cache falls back on any stored page.
            raise UpstreamUnavailable(f"{address.url} cannot be fetched")
        response = await asyncio.to_thread(
            encoded, request, page, lambda url: self._link(request, url)
        )
        return with_notes(relayed(request, response, page.name, is_stale=page.is_stale), page)

    def _check_room(self, root: str) -> None:
        """Raise UpstreamUnavailable for one index too many."""
        is_named = root in self._defaults.public_hosts.indexes
        if root not in self._roots and not is_named and len(self._roots) >= MAX_INDEXES:
            hint = "name this one as an index in the setting public_hosts"
            raise UpstreamUnavailable("this node relays too many indexes", hint=hint)

    def _link(self, request: ToolRequest, url: str) -> str:
        """Return a link to this node for a listed URL. Clients fetch all others themselves."""
        if not self._defaults.is_public_url(url):
            return url
        return relative_prefix(request.http) + location_of(url)

    # Files

    async def _file_for_stranger(
        self, request: AnonymousRequest, name: str, sha256: str
    ) -> Response | None:
        """Return what `_any_file` does, and for a private project what an unknown one would get."""
        if not _has_room_for_decoy(request.archive_name, name):
            return None
        if not self._index.is_private(name):
            return await self._any_file(request, name, sha256)
        decoy = decoy_for(name)
        asked = self._with_decoy(request, name)
        with (
            renaming_errors(decoy, name),
            renaming_errors(asked.archive_name, request.archive_name),
        ):
            return await self._any_file(asked, decoy, sha256)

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

    async def _any_file(self, request: AnonymousRequest, name: str, sha256: str) -> Response | None:
        """Return a file by its hash, if one is given; None if the node's own index decides."""
        if sha256:
            return await self._by_hash(request, name, sha256)
        return None if await self._is_own_file(request, name) else await self._file(request, name)

    async def _by_hash(self, request: ToolRequest, name: str, sha256: str) -> Response:
        """Return the file with a hash, as a member of the team asks for it."""
        is_archive = request.filename == request.archive_name
        if not (is_archive and is_sha256(sha256) and await self._index.may_ask(name, "")):
            raise FileNotFound(_NOT_RELAYED)
        # If upstream needs a login, its files must not become a member's public ones.
        if self._defaults.roots_with_files_at(request.location) and not self._index.is_restricted():
            # Upstream may be a mirror, and the node's only way to the public index.
            try:
                return await self._serve_own_file(request.http, sha256, request.filename)
            except FileNotFound:
                if self._defaults.replaces_file(request.location):
                    raise
        return await self._serve(request, record_at(request.url, name, request.filename, sha256))

    async def _is_own_file(self, request: ToolRequest, name: str) -> bool:
        """Return whether the node's own index decides about a file."""
        index, location = self._index, request.location
        if not await index.may_ask(name, ""):
            return True
        if not self._defaults.roots_with_files_at(location):
            return False
        # Upstream is on this host too, perhaps beside other indexes.
        urls = await asyncio.to_thread(self._catalog.file_urls, name)
        is_listed = _is_at(urls.get(request.archive_name, ""), request)
        return is_listed or index.is_restricted() or index.is_composed

    async def _file(self, request: ToolRequest, name: str) -> Response:
        """Return the file at a URL, by its hash if a page has that."""
        listed = await self._find(request, name) or await self._find_deleted(request, name)
        if request.filename != request.archive_name:
            # Metadata is kept for each index apart, because any index can claim any hash.
            if listed is None or not listed.sidecar:
                raise FileNotFound("the index offers no metadata file")
            return await self._serve(request, listed)
        if listed is None or listed.sha256 is None:
            file = record_at(request.url, name, request.filename, "")
            stored = self._catalog.for_index(PUBLIC_URLS).file(file.key, file.filename)
            if stored and self._connections.is_down(request):
                return await self._serve(request, stored)
            # Without a hash, the host may have replaced the file since it was stored.
            return await self._serve(request, file, must_ask_host=True)
        file = listed._replace(index_url=PUBLIC_URLS, url=request.url)
        # Any index can list any URL. The operator has vouched only for those in the setting.
        is_vouched_for = listed.index_url in self._defaults.public_hosts.indexes_of(request.url)
        is_certain = is_vouched_for or self._catalog.was_downloaded(file)
        return await self._serve(request, file, must_ask_host=not is_certain)

    async def _serve(
        self, request: ToolRequest, file: FileRecord, *, must_ask_host: bool = False
    ) -> Response:
        download = must_ask_host or bool(file.sha256 and self._is_hidden(file.sha256))
        return await self._files.serve_public(request, file, download=download)

    def _is_hidden(self, sha256: str) -> bool:
        """Return whether the store may have a file with this hash that is not for everybody."""
        if self._index.private_files.is_private(sha256):
            return True
        # The files of an upstream that needs a login have no marks.
        is_suspect = self._index.is_restricted() and self._catalog.is_stored(sha256)
        return is_suspect and not self._catalog.for_index(PUBLIC_URLS).files_with_key(sha256)

    async def _find(self, request: ToolRequest, name: str) -> FileRecord | None:
        """Return the entry of a file on a listed page. Tools with a lock file request no pages."""
        await self._writes.finish(name)
        named = self._defaults.public_hosts.indexes_of(request.url)
        # The nearest first: an index of CUDA builds hardly lists the files of that for the CPU.
        named.sort(key=lambda root: -len(commonpath([_path(root), _path(request.url)])))
        for root in dict.fromkeys([*named, *self._catalog.indexes(name)]):
            if self._defaults.is_public_url(root + name):
                content = self._catalog.for_index(root).content(name)
                if file := await asyncio.to_thread(_entry, content, root, name, request):
                    return file
        for root in named:
            with contextlib.suppress(DpipError):
                page = await self._pages.look_up(request, PageAddress(root, name))
                if file := await asyncio.to_thread(_entry, page.content, root, name, request):
                    return file
        return None

    async def _find_deleted(self, request: ToolRequest, name: str) -> FileRecord | None:
        """Return a file that its index has deleted, if the node puts it back on the page."""
        for root in self._catalog.indexes(name):
            deleted = deleted_files(self._catalog.for_index(root), name)
            file = next((each.record for each in deleted if _is_at(each.record.url, request)), None)
            if file is not None and self._defaults.is_public_url(root + name):
                address = PageAddress(root, name)
                with contextlib.suppress(DpipError):
                    page = await self._pages.filtered(request.for_page(address.url), address)
                    if any(each.sha256 == file.key for each in (await page.decode()).files):
                        return file._replace(sidecar=False)
        return None


def _has_room_for_decoy(archive: str, name: str) -> bool:
    """Return whether a file name is valid, and would be with a decoy. Only such files are relayed.

    Otherwise a stranger could make up a file name that is valid for an unknown project only.
    """
    return is_valid_name(name) and is_safe_filename(archive + decoy_for(name))


def _is_anonymous(content: PageContent) -> bool:
    return content.response is not None and not content.response.has_login


def _entry(
    content: PageContent | None, root: str, name: str, request: ToolRequest
) -> FileRecord | None:
    """Return the file of a request as a page lists it for anybody. Blocks."""
    if content is None or content.response is None or not _is_anonymous(content):
        return None
    # As it was sent, and without the hashes that the owner's downloads have shown.
    files = content.response.with_files_named(request.archive_name).decode(name).files
    return next((to_record(name, file, root) for file in files if _is_at(file.url, request)), None)


def _is_at(url: str, request: ToolRequest) -> bool:
    """Return whether a URL is that of the archive of a request. Tools quote paths differently."""
    folder = request.location.rpartition("/")[0]
    return unquote(location_of(url)) == f"{folder}/{request.archive_name}"


def _path(url: str) -> str:
    return "/" + location_of(url).partition("/")[2]
