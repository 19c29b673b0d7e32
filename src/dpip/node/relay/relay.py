"""The relay: requests of a package tool behind the proxy, sent on to the host that the tool named.

Through dpip a command must give the same result as without it. So the node sends the tool's own
request (target, Accept, User-Agent, credentials), connects as the tool would, and returns the
host's status and bytes. On the way it keeps pages and files, for outages and for the next time.
This module decides who answers:

    a page     `pages.py`; one of --find-links also `link_pages.py`
    a file     `files/`
    JSON API   `json_api.py`
    the rest   gets the status PASS_THROUGH: the proxy asks the host itself. Blocked files never do.

The node's own index answers (`host_paths.py`) only where a rule of the user's demands it: for a
name that has another source, and for the public index if the user has put something in its place.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip.base.handlers.requests import header, resources
from dpip.base.handlers.responses import uncached_json
from dpip.base.http.async_transport import noting_asked_servers
from dpip.base.http.urls import origin
from dpip.ipc.relay_protocol import ASKED_SERVERS, OWN_SOURCE, RELAY, RelayContext
from dpip.node.access.sessions import has_token
from dpip.node.index.default_indexes import project_in_json_api
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.index.private_index import PrivateIndex, require_credentials
from dpip.node.relay.errors import NotForPackages, OtherSource
from dpip.node.relay.files.model import WayIn
from dpip.node.relay.responses import naming_routed, relayed_page, unchanged_response
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.names import normalize
from dpip.simple.page import LOCKED_FILES
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.server import agent_of, page_request
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.url_contents import LINKS

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.http.async_transport import AskedServers
    from dpip.ipc.owner import Owner
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index, NamedSource
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.command_start import CommandStart
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.direct_urls import DirectUrls
    from dpip.node.relay.files.serving import RelayedFiles
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.json_api import RelayedJson
    from dpip.node.relay.pages import PageAddress, RelayedPages
    from dpip.node.relay.public_indexes import PublicIndexes
    from dpip.node.relay.snapshot_fallback import SnapshotFallback


@dataclass(frozen=True, slots=True, kw_only=True)
class Relay:
    """Answers `/upstream/<host>/<path>`; only the owner's proxy may name any host."""

    owner: Owner
    index: Index
    defaults: DefaultIndexes
    rules: ReleaseRules
    own: HostPaths
    """The node's own index in the place of a host, as readers see it."""
    own_pages: Pages
    connections: ToolConnections
    pages: RelayedPages
    files: RelayedFiles
    direct_urls: DirectUrls
    json: RelayedJson
    snapshots: SnapshotFallback
    public: PublicIndexes
    start: CommandStart

    async def answer(self, http: Request, location: str) -> Response:
        """Answer a request for a location. Raises NotForPackages to leave it to the host."""
        context = header(http, RELAY.encode())
        if context is None and not location and has_token(self.owner, http):
            # The URL of upstream may have a token in its path.
            return uncached_json(await self.defaults.describe(self.own_pages.upstream))
        if context is None or not has_token(self.owner, http):
            return await self.answer_without_proxy(self.own, http, location)
        request = None
        try:
            # The node may have been restarted while a tool runs.
            await self.defaults.load()
            request = ToolRequest(http, msgspec.json.decode(context, type=RelayContext))
            if not location:
                # A command asks for `/upstream/` itself before it starts its proxy.
                return uncached_json(await self.start.prepare(request.context.indexes))
            # Only the owner's commands may name hashes: peers are asked for them.
            http.scope[LOCKED_FILES] = request.locked
            # Pages are stored when the node is idle, which it is not while it sends a file.
            resources(http).enter_context(self.own_pages.writes.answering())
            request = await self.pages.links.as_direct_request(request)
            with noting_asked_servers() as asked:
                response = await self._answer(request)
            if header(http, ASKED_SERVERS.encode()):
                response.headers[ASKED_SERVERS] = self._describe_servers(asked)
            return await self._with_cache_control(request, response)
        except (NotForPackages, msgspec.DecodeError) as error:
            await self.rules.wait_until_loaded()
            filename = location.rstrip("/").rpartition("/")[2]
            url, indexes = (request.url, request.context.indexes) if request else ("", ())
            await self.rules.check_filename(filename, url, indexes)
            raise NotForPackages(str(error)) from None

    async def answer_without_proxy(self, own: HostPaths, http: Request, location: str) -> Response:
        """Answer for a listed host, or else from the node's `own` index as the caller sees it."""
        for source in self.index.named_sources.values():
            if path := source.path_at(location):
                if not own.is_reader:
                    return await require_credentials(http)
                return await self._for_named_source(http, source, path)
        response = await self.public.answer(http, location, own)
        return response or await own.answer(http, location)

    async def aclose(self) -> None:
        """Close all connections."""
        await self.connections.aclose()

    def _describe_servers(self, asked: AskedServers) -> str:
        """Return the value of the header ASKED_SERVERS, for the debug log of a command."""
        sources = self.index.named_sources.values()
        names = {origin(source.url): source.name for source in sources if source.url}
        parts = []
        for server, route in asked.items():
            label = f"the {names[server]} server " if server in names else ""
            parts.append("{}{}://{}:{} {}".format(label, *server, route))
        # A header cannot have all the characters that a host of a link may have.
        return quote(", ".join(parts), safe=" ,:/[]")

    async def _with_cache_control(self, request: ToolRequest, response: Response) -> Response:
        """Set Cache-Control when only a lock file gives the hash, which may be wrong."""
        context = request.context
        # The public index never replaces a file, and the digest in its URL refutes a wrong hash.
        is_checked = not context.sha256 or DigestPath.of(request.url) is not None
        if context.is_direct and not (
            is_checked and self.defaults.is_at_public_index(request.location)
        ):
            await self.direct_urls.limit_caching(request, response)
        elif context.sha256 and not context.read_from:
            response.headers["cache-control"] = "no-cache"
        return response

    async def _for_named_source(self, http: Request, source: NamedSource, path: str) -> Response:
        """Answer for a source such as the team server: this one has the token and stored files."""
        if path.startswith("/files/"):
            key, _, filename = path.removeprefix("/files/").partition("/")
            return await self.own.serve_file(http, key, filename)
        own, routes = self.own_pages, self.index.routes
        _, index, name = path.split("/", 2)
        is_private = index == "private"
        if not self.index.is_private(normalize(name.removesuffix("/"))):
            # The name may have become private since the token was revoked.
            source.check_access()
        pages = PrivateIndex(own, routes, source.name) if is_private else ExtendedPages(own, routes)
        response = await own.rendered.answer(pages, http, name, with_placeholders=is_private)
        response.headers[OWN_SOURCE] = source.name
        return response

    async def _answer(self, request: ToolRequest) -> Response:
        for source in self.index.named_sources.values():
            if path := source.path_of(f"{request.context.scheme}://{request.location}"):
                return await self._for_named_source(request.http, source, path)
        if request.context.is_direct:
            return await self.files.answer(request, WayIn.DIRECT_URL, self.own)
        if request.project:
            return await self.files.answer(request, WayIn.INDEX, self.own)
        if (address := self.pages.address_in(request)) is not None:
            return await self._page_or_snapshot(request, address)
        if project := project_in_json_api(request.location):
            return await self.json.answer(request, project)
        raise NotForPackages(f"{request.location[:200]!r} is neither a page nor a package")

    async def _page_or_snapshot(self, request: ToolRequest, address: PageAddress) -> Response:
        try:
            if address.name == LINKS:
                return await self.pages.answer(request, address)
            is_private = self.index.is_private(address.name)
            if is_private and not await self.pages.may_ask(request, address):
                # The page is not from the index that the tool has asked, so its user is told.
                return await naming_routed(self._page(request, address), address.name)
            return await self._page(request, address)
        except OtherSource:
            # A kind of ProjectNotFound, but the result of a rule, and not of an outage.
            raise
        except (NotForPackages, UpstreamUnavailable, ProjectNotFound):
            if (response := await self.snapshots.page(request, address.name, self.own)) is None:
                raise
            return response

    async def _page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return a page from the one source that its name has."""
        is_default = address.root in self.defaults.roots
        if is_default and self.defaults.replaces(address.root):
            return await self._own_page(request, address)
        if address.root == self.index.upstream.root and self.own.has_uploads_for(
            request.http, request.location, address.name
        ):
            return await self.own.answer(request.http, request.location)
        if await self.pages.may_ask(request, address):
            return await self.pages.answer(request, address)
        takes_any_source = agent_of(request.http).takes_any_source
        if is_default or request.context.is_own_command or takes_any_source:
            # The name has another source, so the node's own index answers. `host_links.py` refuses
            # tools such as `uv lock`, which would write down the wrong index for it.
            return await self.own.answer(request.http, self.own.location_of_page(address.name))
        # A lock file would name this index, where a stranger may own the name if it is public.
        is_public_host = self.defaults.is_public_url(address.url)
        may_be_source = self.index.is_private(address.name) and not is_public_host
        if may_be_source and (
            response := await self.snapshots.private_page(request, address.name, self.own)
        ):
            return response
        raise OtherSource(f"{address.name!r} has another source than {address.root}")

    async def _own_page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return the page of the node's own index, which the user has put in the tool's place."""
        http = request.http
        has_uploads = self.own.has_uploads_for(http, request.location, address.name)
        if request.url != address.url or self.index.is_private(address.name) or has_uploads:
            return await self.own.answer(http, request.location)
        page = await self.own_pages.get(page_request(http, address.name, request.context.started))
        is_listed_elsewhere = partial(self.pages.is_on_extra_index, request, page)
        for layer in self.index.layers if request.context.extra_indexes else ():
            page = await layer.yield_to(page, is_listed_elsewhere)
        if (response := unchanged_response(request, page)) is not None:
            return relayed_page(request, page, response)
        return await self.own.respond(self.own.request(http, request.location), page)
