"""The relay: requests of a package tool behind the proxy, sent on to the host that the tool named.

Through dpip a command must give the same result as without it. So the node sends the tool's own
request (target, Accept, User-Agent, login), connects as the tool would, and returns the host's
status and bytes. On the way it keeps pages and files, for outages and for the next time. This
module decides who answers:

    a page     `pages.py`; one of --find-links also `link_pages.py`
    a file     `files.py`; one that the command names by its URL also `direct_urls.py`
    JSON API   `json_api.py`
    the rest   gets the status PASS_THROUGH: the proxy asks the host itself. Blocked files never do.

The node's own index answers (`host_paths.py`) only where a rule of the user's demands it: for a
name that has another source, and for the public index if the user has put something in its place.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import header, resources
from dpip.base.handlers.responses import uncached_json
from dpip.base.http.urls import index_root, location_of, origin
from dpip.ipc.certificates import keep_certificate
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.node.access.sessions import has_token
from dpip.node.default_indexes import SAMPLE, origins_of_files, project_in_json_api
from dpip.node.extended_pages import ExtendedPages
from dpip.node.private_index import PrivateIndex, require_login
from dpip.node.relay.connections import ToolConnections
from dpip.node.relay.errors import KnownFileFailed, NotForPackages, OtherSource
from dpip.node.relay.files import RelayedFiles
from dpip.node.relay.host_links import FOLLOWED_FILES, writes_no_lock
from dpip.node.relay.json_api import RelayedJson
from dpip.node.relay.link_pages import page_of_snapshots
from dpip.node.relay.pages import RelayedPages
from dpip.node.relay.public_indexes import PublicIndexes
from dpip.node.relay.responses import naming_routed, relayed_page, unchanged_response
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.names import normalize, project_from_filename
from dpip.simple.page import LOCKED_FILES
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.server import naming_outage, page_request
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import UNVERIFIED
from dpip.store.catalog.url_contents import LINKS, release_name

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.core import NodeCore
    from dpip.node.index import NamedSource, StandInFiles
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.pages import PageAddress

MAX_FILE_HOSTS = 8


class Relay:
    """Answers `/upstream/<host>/<path>`; only the owner's proxy may name any host."""

    def __init__(self, core: NodeCore, own: HostPaths) -> None:
        self._core = core
        self._index = core.index
        self._own_pages = core.pages
        self._own = own
        self._connections = connections = ToolConnections(core.settings, core.index.upstream.health)
        self._pages = RelayedPages(core, connections)
        self._files = RelayedFiles(core, connections, self._pages)
        self._public = PublicIndexes(core, connections, self._pages, self._files, own.serve_file)
        self._json = RelayedJson(core, connections, own)

    async def answer(self, http: Request, location: str) -> Response:
        """Answer a request for a location. Raises NotForPackages to leave it to the host."""
        context = header(http, RELAY.encode())
        if context is None and not location and has_token(self._core.owner, http):
            # The URL of upstream may have a token in its path.
            return uncached_json(await self._core.defaults.describe(self._own_pages.upstream))
        if context is None or not has_token(self._core.owner, http):
            return await self.answer_without_proxy(self._own, http, location)
        request = None
        try:
            # The node may have been restarted while a tool runs.
            await self._core.defaults.load()
            request = ToolRequest(http, msgspec.json.decode(context, type=RelayContext))
            if not location:
                # A command asks for `/upstream/` itself before it starts its proxy.
                return uncached_json(await self._plan(request.context))
            # Only the owner's commands may name hashes: peers are asked for them.
            http.scope[LOCKED_FILES] = request.locked
            # Pages are stored when the node is idle, which it is not while it sends a file.
            resources(http).enter_context(self._own_pages.writes.answering())
            request = await self._pages.links.with_listing(request)
            return await self._for_tools_cache(request, await self._answer_or_stand_in(request))
        except (NotForPackages, msgspec.DecodeError) as error:
            await self._core.rules.wait_until_loaded()
            filename = location.rstrip("/").rpartition("/")[2]
            url, indexes = (request.url, request.context.indexes) if request else ("", ())
            await self._core.rules.check_filename(filename, url, indexes)
            raise NotForPackages(str(error)) from None

    async def answer_without_proxy(self, own: HostPaths, http: Request, location: str) -> Response:
        """Answer for a listed host, or else from the node's `own` index as the caller sees it."""
        for source in self._index.named_sources.values():
            if path := source.path_at(location):
                if not own.is_reader:
                    return await require_login(http)
                return await self._for_named_source(http, source, path)
        response = await self._public.answer(http, location, is_reader=own.is_reader)
        return response or await own.answer(http, location)

    async def aclose(self) -> None:
        """Close all connections."""
        await self._connections.aclose()

    async def _plan(self, context: RelayContext) -> dict[str, Any]:
        """Return what the proxy of a command with some extra indexes needs to know beforehand."""

        def file_origins(url: str) -> list[str]:
            found: set[str] = set()
            for key in (url, url + UNVERIFIED):
                catalog = self._core.stored.catalog.for_index(key)
                names = [name for name, _, _ in catalog.page_names()[:SAMPLE]]
                found |= origins_of_files(catalog, names)
            return sorted(found)[:MAX_FILE_HOSTS]

        await self._own_pages.writes.finish_all()
        # As in `dpip run -- sh -c 'uv sync && dpip prefetch'`, whose outer command has not ended.
        await self._core.files.store_now()
        # With an older login than the tool's, the node would not take its pages for upstream's.
        await self._index.upstream.read_login_again()
        found = await self._core.defaults.describe(self._own_pages.upstream)
        # Each uv.lock names upstream too, whose hosts are in `found` already.
        extra = (url for url in context.indexes if url != self._index.upstream.root)
        origins = {url: await asyncio.to_thread(file_origins, url) for url in extra}
        # Most commands need a certificate for just these hosts. This process has the library for
        # that loaded, which a command would have to import first.
        keep_certificate({origin(url)[1] for url in found["origins"]}, self._core.stored.home.tools)
        is_guarded = self._core.rules.has_any or self._index.is_composed
        return found | {
            "file_origins": origins,
            "has_rules": found["has_routes"] or is_guarded,
            "has_snapshots": self._index.has_snapshots(),
        }

    async def _for_tools_cache(self, request: ToolRequest, response: Response) -> Response:
        """Say how a tool may keep a file of which only its command has said that the URL has it."""
        context = request.context
        # The public index never replaces a file, and the digest in its URL refutes a wrong hash.
        is_checked = not context.sha256 or DigestPath.of(request.url) is not None
        if context.is_direct and not (
            is_checked and self._core.defaults.is_at_public_index(request.location)
        ):
            await self._files.direct_urls.limit_caching(request, response)
        elif context.sha256 and not context.read_from:
            response.headers["cache-control"] = "no-cache"
        return response

    async def _answer_or_stand_in(self, request: ToolRequest) -> Response:
        """Answer a request; from a snapshot if nothing else can."""
        for source in self._index.named_sources.values():
            if path := source.path_of(unquote(request.url)):
                return await self._for_named_source(request.http, source, path.partition("?")[0])
        try:
            return await self._answer(request)
        except KnownFileFailed as failure:
            raise failure.error from None
        except OtherSource:
            # A kind of ProjectNotFound, but the result of a rule, and not of an outage.
            raise
        except (NotForPackages, UpstreamUnavailable, ProjectNotFound):
            if (response := await self._stand_in(request)) is None:
                raise
            return response

    async def _stand_in_files(self, name: str) -> StandInFiles:
        files: StandInFiles = frozenset()
        for layer in self._index.layers:
            # A page of --find-links may list any project.
            for each in await layer.stand_in_names() if name == LINKS else [name]:
                files |= await layer.stand_in_files(each)
        return files

    async def _stand_in(self, request: ToolRequest) -> Response | None:
        """Return a page or a file of the snapshots, if they have it and its host is down."""
        location, archive = request.location, request.archive_name
        if request.context.is_direct:
            archive = release_name(request.url)
            location = f"{location.rpartition('/')[0]}/{archive}"
        if name := project_from_filename(archive):
            files = await self._stand_in_files(name)
            is_in_snapshot = any(filename == archive for filename, _ in files)
        elif address := self._pages.address_in(request):
            name, location = address.name, self._location_at_upstream(address)
            files = await self._stand_in_files(name)
            is_in_snapshot = bool(files)
        else:
            return None
        if not is_in_snapshot:
            return None
        health = self._connections.health(request)
        if not self._connections.is_down(request) and await health.accepts_connections():
            # The host is there, so its own answer counts, even if that is 404.
            return None
        if name == LINKS:
            return naming_outage(page_of_snapshots(await self._without_displacing(request, files)))
        return naming_outage(await self._own.answer(request.http, location, files))

    async def _without_displacing(self, request: ToolRequest, files: StandInFiles) -> StandInFiles:
        """Return those files of snapshots that their project's page offers without a warning.

        Tools choose among the files of `--find-links` and of their index together.
        """

        async def offered(name: str) -> StandInFiles:
            try:
                page = await self._own_pages.get(page_request(request.http, name))
            except DpipError:
                return frozenset()
            listed = (await page.decode()).files
            usable = (file for file in listed if file.yanked is None or page.is_outage)
            return files.intersection((file.filename, file.sha256) for file in usable)

        names = {project_from_filename(filename) for filename, _ in files}
        return frozenset().union(*await asyncio.gather(*map(offered, filter(None, names))))

    async def _for_named_source(self, http: Request, source: NamedSource, path: str) -> Response:
        """Answer for a source such as the team's node: this one has the token and stored files."""
        if path.startswith("/files/"):
            key, _, filename = path.removeprefix("/files/").partition("/")
            return await self._own.serve_file(http, key, filename)
        own, routes = self._own_pages, self._index.routes
        _, index, name = path.split("/", 2)
        is_private = index == "private"
        if not self._index.is_private(normalize(name.removesuffix("/"))):
            # The name may have become private since the token was revoked.
            source.check_access()
        pages = PrivateIndex(own, routes, source.name) if is_private else ExtendedPages(own, routes)
        return await own.rendered.answer(pages, http, name, with_placeholders=is_private)

    async def _answer(self, request: ToolRequest) -> Response:
        name = project_from_filename(request.archive_name)
        if name is not None and self._is_own_file(request, name):
            return await self._own_file(request)
        # The files of the public index are judged by their pages, however a command names them.
        if request.context.is_direct and not (
            name and self._core.defaults.is_at_public_index(request.location)
        ):
            return await self._files.answer_direct(request, name or "")
        if name is not None:
            return await self._files.answer(request, name)
        if (address := self._pages.address_in(request)) is not None:
            if address.name == LINKS:
                return await self._pages.answer(request, address)
            is_private = self._index.is_private(address.name)
            if is_private and not await self._pages.may_ask(request, address):
                # The page is not from the index that the tool has asked, so its user is told.
                return await naming_routed(self._page(request, address), address.name)
            return await self._page(request, address)
        if project := project_in_json_api(request.location):
            return await self._json.answer(request, project)
        raise NotForPackages(f"{request.location[:200]!r} is neither a page nor a package")

    async def _page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return a page from the one source that its name has."""
        is_default = address.root in self._core.defaults.roots
        if is_default and self._core.defaults.replaces(address.root):
            return await self._own_page(request, address)
        if address.root == self._index.upstream.root and self._own.has_uploads_for(
            request.http, request.location, address.name
        ):
            return await self._own.answer(request.http, request.location)
        if await self._pages.may_ask(request, address):
            return await self._pages.answer(request, address)
        if is_default or request.context.is_own_command or writes_no_lock(request.http):
            # The name has another source, so the node's own index answers. `host_links.py` refuses
            # tools such as `uv lock`, which would write down the wrong index for it.
            return await self._own.answer(request.http, self._location_at_upstream(address))
        raise OtherSource(f"{address.name!r} has another source than {address.root}")

    async def _own_page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return the page of the node's own index, which the user has put in the tool's place."""
        http = request.http
        has_uploads = self._own.has_uploads_for(http, request.location, address.name)
        if request.url != address.url or self._index.is_private(address.name) or has_uploads:
            return await self._own.answer(http, request.location)
        page = await self._own_pages.get(page_request(http, address.name, request.context.started))
        is_listed_elsewhere = partial(self._pages.is_on_extra_index, request, page)
        for layer in self._index.layers if request.context.extra_indexes else ():
            page = await layer.yield_to(page, is_listed_elsewhere)
        if (response := unchanged_response(request, page)) is not None:
            return relayed_page(request, page, response)
        return await self._own.respond(self._own.request(http, request.location), page)

    def _location_at_upstream(self, address: PageAddress) -> str:
        """Return where upstream has the page of the same project."""
        return f"{location_of(self._index.upstream.root)}{address.name}/"

    def _is_own_file(self, request: ToolRequest, name: str) -> bool:
        """Return whether the page that lists a file has come from the node's own index."""
        indexes, is_private = request.context.indexes, self._index.is_private(name)
        if FOLLOWED_FILES in request.location:
            # Only the node makes such links.
            return True
        if is_private and not indexes:
            # The command has no extra index that could be the source of the name.
            return True
        if is_private and request.context.is_own_command:
            # It has, unless the command uses the source of the project itself.
            return index_root(self._index.routes().source_of(name)) not in indexes
        # Other indexes may have their files on the same host.
        is_theirs = any(request.url.startswith(url) for url in indexes)
        return not is_theirs and self._core.defaults.replaces_file(request.location)

    async def _own_file(self, request: ToolRequest) -> Response:
        key = await self._own.key_of(self._own.request(request.http, request.location))
        try:
            return await self._own.serve_file(request.http, key, request.filename)
        except DpipError as error:
            raise KnownFileFailed(error) from None
