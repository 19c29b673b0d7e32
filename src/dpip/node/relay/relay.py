"""The relay answers a package tool's request on behalf of the host to which it was addressed.

dpip runs pip or uv behind a local proxy. When the tool requests `https://index.example/simple/a/`,
the proxy sends that to the node as `/upstream/index.example/simple/a/`. The part after `/upstream/`
is called the *location*. A header says how the tool would have connected.

Through dpip a command must give the same result as without it. So the node sends the tool's own
request (target, Accept, User-Agent, credentials), connects as the tool would, and returns the
host's status and bytes. Meanwhile it stores pages and files, for outages and for the next time.
This module only decides which handler gets a request:

    a project page   `pages.py`; for a page of --find-links also `link_pages.py`
    a file           `files/`
    the JSON API     `json_api.py`
    anything else    `pass_through.py`, which usually tells the proxy to ask the host itself

The node also has an index of its own, in which each project name has exactly one *source*: private
uploads, a team server, an index that the user has routed the name to, or else *upstream*, which is
usually PyPI. This *own index* (`host_paths.py`) answers in a host's place only if the user has
asked for that: for a name whose source is not upstream, and for all names if the user has replaced
the public index, for example with a mirror or with a *snapshot* (an offline bundle of packages).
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
from dpip.base.http.own_urls import INDEX_FOR_LOCKS, path_on_server, server_base
from dpip.base.http.urls import origin_of
from dpip.base.secrets.url_secrets import hide_urls
from dpip.ipc.relay_protocol import ASKED_SERVERS, OWN_SOURCE, RELAY, RelayContext
from dpip.node.access.sessions import has_token
from dpip.node.index.default_indexes import project_in_json_api
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.index.private_index import PrivateIndex, require_credentials
from dpip.node.relay.errors import NotForPackages, OtherSource, UnreadableCommand
from dpip.node.relay.files.model import RequestKind
from dpip.node.relay.responses import relayed_page, unchanged_response, with_routed_header
from dpip.node.relay.tool_request import ToolRequest
from dpip.node.relay.verification import require_verified
from dpip.simple.names import normalize
from dpip.simple.page import LOCKED_FILES
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.routing import PRIVATE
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
    from dpip.node.relay.command_start import CommandStart
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.direct_urls import DirectUrls
    from dpip.node.relay.files.serving import RelayedFiles
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.json_api import RelayedJson
    from dpip.node.relay.pages import PageAddress, RelayedPages
    from dpip.node.relay.pass_through import PassThrough
    from dpip.node.relay.public_indexes import PublicIndexes
    from dpip.node.relay.snapshot_fallback import SnapshotFallback


@dataclass(frozen=True, slots=True, kw_only=True)
class Relay:
    """Answers `/upstream/<host>/<path>`. Only the proxy of the node's owner may name any host."""

    owner: Owner
    index: Index
    """The sources of packages, and which of them is the source of each name."""
    defaults: DefaultIndexes
    """The indexes that tools use by default: upstream, and the public index."""
    own_index: HostPaths
    """Serves the node's own index, including private packages, at the URLs of another host."""
    own_pages: Pages
    """The project pages of the own index."""
    connections: ToolConnections
    pages: RelayedPages
    files: RelayedFiles
    direct_urls: DirectUrls
    """Handles the files that a command names by their URL, as in `lamp @ URL`."""
    json_api: RelayedJson
    snapshots: SnapshotFallback
    pass_through: PassThrough
    public_hosts: PublicIndexes
    """Answers clients without a proxy for the hosts in the setting `public_hosts`."""
    command_start: CommandStart
    """Tells a command what its proxy has to know before the tool starts."""
    public_url: str
    """The URL by which other machines know this node; "" if it has none."""

    async def answer(self, http: Request, location: str) -> Response:
        """Answer a request for `/upstream/<location>`, from a proxy or from any other client.

        Raises NotForPackages to make the proxy ask the host itself.
        """
        # Only dpip's commands and their proxies send this header. It has a `RelayContext`, which
        # describes the tool and its command.
        context_header = header(http, RELAY.encode())
        if context_header is None and not location and has_token(self.owner, http):
            # `/upstream/` itself describes the default indexes. Only the owner may see that,
            # because the URL of upstream may have a token in its path.
            return uncached_json(await self.defaults.describe(self.own_pages.upstream))
        if context_header is None or not has_token(self.owner, http):
            return await self.answer_without_proxy(self.own_index, http, location)
        try:
            request = ToolRequest(http, msgspec.json.decode(context_header, type=RelayContext))
        except msgspec.DecodeError as error:
            raise UnreadableCommand(
                f"the node cannot read this command's request: {error}"
            ) from None
        # The default indexes are loaded when a command starts, but the node may have been
        # restarted since.
        await self.defaults.load()
        if not location:
            # A command asks for `/upstream/` itself before it starts its proxy.
            return uncached_json(await self.command_start.prepare(request.context.indexes))
        # Pass on the hashes from the command's lock file. The node asks its peers for these
        # hashes, so it accepts them only from the owner's proxy, and never from other clients.
        http.scope[LOCKED_FILES] = request.locked
        # New pages are written to disk when the node is idle. This marks it as busy until the
        # whole response has been sent.
        resources(http).enter_context(self.own_pages.writes.answering())
        try:
            # A file that a page of --find-links lists is treated as if the command named its URL.
            request = await self.pages.links.as_direct_request(request)
            # For its debug log, a command can ask which servers the node has contacted.
            with noting_asked_servers() as asked:
                response = await self._answer(request)
        except NotForPackages as error:
            return await self.pass_through.answer(request, hide_urls(error.message))
        if header(http, ASKED_SERVERS.encode()):
            response.headers[ASKED_SERVERS] = self._describe_servers(asked)
        return await self._with_cache_control(request, response)

    async def answer_without_proxy(
        self, own_index: HostPaths, http: Request, location: str
    ) -> Response:
        """Answer a client that asks the node directly, as uv does after `dpip setup`.

        Such a client may name only a source of the node, or a host in the setting `public_hosts`.
        For upstream and PyPI, `own_index` answers: the node's own index as this client may see it.
        """
        for source in self.index.named_sources.values():
            if path := source.path_at(location):
                if not own_index.is_reader:
                    return await require_credentials(http)
                return await self._for_server(http, source, path)
        if response := await self.public_hosts.answer(http, location, own_index):
            return response
        if not f"/upstream/{location}".startswith(INDEX_FOR_LOCKS):
            await self.defaults.load()
            # Do not answer from upstream: its project of the same name may be a stranger's.
            if self.defaults.is_page_of_other_index(location):
                raise ProjectNotFound(
                    f"this node does not relay the index of {location[:200]!r}",
                    hint="add it to the setting public_hosts, or ask that index itself",
                )
        return await own_index.answer(http, location)

    async def aclose(self) -> None:
        """Close the connections that the relay has opened on behalf of tools."""
        await self.connections.aclose()

    def _describe_servers(self, asked: AskedServers) -> str:
        """Return the value of the header ASKED_SERVERS, for the debug log of a command."""
        sources = self.index.named_sources.values()
        names = {origin_of(source.url): source.name for source in sources if source.url}
        parts = []
        for server, route in asked.items():
            label = f"the {names[server]} server " if server in names else ""
            parts.append(f"{label}{server.scheme}://{server.host}:{server.port} {route}")
        # The host name in a link may contain characters that are not allowed in a header.
        return quote(", ".join(parts), safe=" ,:/[]")

    async def _with_cache_control(self, request: ToolRequest, response: Response) -> Response:
        """Keep a tool from caching a file under a URL that may really have other content.

        The node finds a file by the hash that the command gives, and that hash may be wrong.
        """
        context = request.context
        # The command has named the URL itself, as in `lamp @ URL`, or its lock file has.
        is_named_by_command = context.is_direct or bool(context.sha256)
        if is_named_by_command and not self._has_fixed_content(request):
            # A dpip server finds a file by the hash in its URL.
            has_hash_in_url = self._on_server(request) is not None
            await self.direct_urls.limit_caching(request, response, has_hash_in_url=has_hash_in_url)
        return response

    def _has_fixed_content(self, request: ToolRequest) -> bool:
        """Return whether a URL's file never changes, and a wrong hash cannot select another."""
        if not self.defaults.is_at_public_index(request.location):
            # Only the public index is known never to replace a file.
            return False
        # The command's hash may be wrong, and only a digest in the URL would reveal that.
        return not request.context.sha256 or DigestPath.of(request.url) is not None

    def _on_server(self, request: ToolRequest) -> tuple[NamedSource | None, str] | None:
        """Return the source and the path for `_for_server`; None for the URL of any other host."""
        url = f"{request.context.scheme}://{request.location}"
        for source in self.index.named_sources.values():
            if path := source.path_of(url):
                return source, path
        # The team's projects name this node by `public_url`, and its owner works on them too.
        path = path_on_server(url, server_base(self.public_url))
        return (None, path) if path else None

    async def _for_server(self, http: Request, source: NamedSource | None, path: str) -> Response:
        """Answer a request for the URL of a source such as the team server, or else `public_url`.

        The node answers in its place, because it has the token for it and may have stored files.
        `path` is `/files/KEY/FILENAME`, `/simple/NAME/` or `/private/NAME/`.
        """
        if path.startswith("/files/"):
            key, _, filename = path.removeprefix("/files/").partition("/")
            return await self.own_index.serve_file(http, key, filename)
        _, index_name, name = path.split("/", 2)
        is_private_index = index_name == "private"
        if source and not self.index.is_private(normalize(name.removesuffix("/"))):
            # If the source has revoked the node's token, the node no longer learns which names are
            # private. This name may have become private since, so `check_access` then raises.
            source.check_access()
        pages: PrivateIndex | ExtendedPages
        if is_private_index:
            pages = PrivateIndex(self.own_pages, self.index.routes, source.name if source else "")
        else:
            pages = ExtendedPages(self.own_pages, self.index.routes)
        # A placeholder is a made-up wheel by which a page tells a tool why a release is withheld.
        response = await self.own_pages.rendered.answer(
            pages, http, name, with_placeholders=is_private_index
        )
        response.headers[OWN_SOURCE] = source.name if source else PRIVATE
        return response

    async def _answer(self, request: ToolRequest) -> Response:
        """Pass a request from the owner's proxy to the handler for its kind of URL."""
        if on_server := self._on_server(request):
            return await self._for_server(request.http, *on_server)
        if request.context.is_direct:
            # The URL is a requirement, as in `lamp @ URL`, or is from a page of --find-links.
            return await self.files.answer(request, RequestKind.DIRECT_URL, self.own_index)
        if request.project:
            # The URL ends in the name of a wheel or an sdist.
            return await self.files.answer(request, RequestKind.INDEX, self.own_index)
        if (address := self.pages.address_in(request)) is not None:
            return await self._page_or_snapshot(request, address)
        if project := project_in_json_api(request.location):
            return await self.json_api.answer(request, project)
        raise NotForPackages(f"{request.location[:200]!r} is neither a page nor a package")

    async def _page_or_snapshot(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return a project's page. If its host cannot give it, a snapshot may have the project."""
        try:
            if address.name == LINKS:
                # A page of --find-links belongs to no project, and so has no source to check.
                return await self.pages.answer(request, address)
            is_private = self.index.is_private(address.name)
            if is_private and not await self.pages.may_ask(request, address):
                # The page will not be from the index that the tool has asked. A header says so, and
                # the command tells its user.
                return await with_routed_header(self._page(request, address), address.name)
            return await self._page(request, address)
        except OtherSource:
            # This subclass of ProjectNotFound is the result of a rule and not of an outage, so no
            # snapshot may answer instead.
            raise
        except (NotForPackages, UpstreamUnavailable, ProjectNotFound):
            response = await self.snapshots.page(request, address.name, self.own_index)
            if response is None:
                raise
            return response

    async def _page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return a project's page from the source of its name. Raises OtherSource.

        `address.root` is the URL of the index that the tool has asked.
        """
        is_default_index = address.root in self.defaults.roots
        if is_default_index and self.defaults.replaces(address.root):
            # The user has put a mirror, a snapshot or the like in the place of this index.
            return await self._own_page(request, address)
        is_upstream = address.root == self.index.upstream.root
        if is_upstream and self.own_index.has_uploads_for(
            request.http, request.location, address.name
        ):
            # Files were uploaded to this public project, and only the own index lists them.
            return await self.own_index.answer(request.http, request.location)
        if await self.pages.may_ask(request, address):
            # The usual case: the index that the tool has asked answers.
            return await self.pages.answer(request, address)

        # This project belongs to another source, so asking this index would risk dependency
        # confusion. The right source's page is served instead, unless the tool would then record
        # the wrong index in its lock file. dpip's own commands record the real source.
        keeps_no_lock_file = agent_of(request.http).keeps_no_lock_file
        if is_default_index or request.context.is_own_command or keeps_no_lock_file:
            # The node's own index answers from the right source. `host_links.py` refuses tools such
            # as `uv lock`, which would write down the wrong index for the name.
            location = self.own_index.location_of_page(address.name)
            return await self.own_index.answer(request.http, location)
        # The tool has asked an extra index, and may record it in a lock file. A snapshot's page is
        # served only if that index could really host this private project. A public host cannot: a
        # stranger may own the name there.
        is_public_host = self.defaults.is_public_url(address.url)
        may_be_source = self.index.is_private(address.name) and not is_public_host
        if may_be_source:
            response = await self.snapshots.private_page(request, address.name, self.own_index)
            if response:
                return response
        raise OtherSource(f"{address.name!r} has another source than {address.root}")

    async def _own_page(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return the own index's page in place of a default index that the user has replaced."""
        http = request.http
        has_uploads = self.own_index.has_uploads_for(http, request.location, address.name)
        is_canonical_url = request.url == address.url
        if not is_canonical_url or self.index.is_private(address.name) or has_uploads:
            # The host's bytes cannot be passed on for another spelling of the URL, a private
            # project, or a project with uploads. So the own index renders the page.
            return await self.own_index.answer(http, request.location)
        await require_verified(self.index, address.name, http, request.context, is_reader=True)
        page = await self.own_pages.get(page_request(http, address.name, request.context.started))
        is_listed_elsewhere = partial(self.pages.is_on_extra_index, request, page)
        if request.context.extra_indexes:
            # If an extra index has this project too, the files that a snapshot has added to the
            # page are marked as yanked. The tool then prefers the releases of that index.
            for layer in self.index.layers:
                page = await layer.defer_to_extra_indexes(page, is_listed_elsewhere)
        if (response := unchanged_response(request, page)) is not None:
            # Nothing has changed the page, so the tool gets the host's own bytes.
            return relayed_page(request, page, response)
        return await self.own_index.respond(self.own_index.request(http, request.location), page)
