"""The pages of the index that a tool has named, asked for with that tool's own request.

This module chooses the cache and the credentials, and says when a request is left to the host.
`cache/pages/cache.py` gets the page, as for any other client.

A response is stored under the URL of its index, for the owner alone. That of upstream goes into the
node's own index instead, if the node itself would have made the same request.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import unquote, urljoin, urlsplit

from dpip.base.http.caching import FRESH_FOR
from dpip.base.http.urls import (
    ANSWERED_BY,
    BY_INDEX,
    HIDDEN_PROJECT,
    NOT_FOUND,
    REDIRECTS,
    index_root,
)
from dpip.cache.pages.clients import IndexFailure, IndexRefusal, PageClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.stored_pages import stored_page
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.link_pages import LinkPages, is_storable
from dpip.node.relay.responses import (
    encoded,
    headers_for_tool,
    is_known_to_tool,
    relayed,
    relayed_page,
    unchanged_response,
)
from dpip.simple.answers import IndexAnswer, Stored, names_archive
from dpip.simple.client import judge_response, received
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import HostBusy, ProjectNotFound, UpstreamInvalid, UpstreamUnavailable
from dpip.simple.server import page_request
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED
from dpip.store.catalog.url_contents import LINKS

if TYPE_CHECKING:
    from collections.abc import Hashable

    from starlette.responses import Response

    from dpip.cache.pages.nearest import NearestPages
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.settings import Settings
    from dpip.simple.client import Fetched
    from dpip.simple.page import Page, PageContent, PageResponse, Validators
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord


@dataclass(frozen=True, slots=True)
class PageAddress:
    """The page of a project, whose `name` is normalized, on the index at `root`.

    A page of `--find-links` has the name LINKS. It is the only page of an index, whose `root` is
    its URL.
    """

    root: str
    name: str

    @property
    def url(self) -> str:
        """The URL that PEP 503 gives the page, or that the command has named."""
        return self.root if self.name == LINKS else f"{self.root}{self.name}/"


class ToolClient(PageClient):
    """Sends the request of a tool. It goes through `nearest` if it equals the node's own.

    `catalog` is that in which the page is stored.
    """

    is_tool = True

    def __init__(
        self,
        settings: Settings,
        defaults: DefaultIndexes,
        connections: ToolConnections,
        request: ToolRequest,
        address: PageAddress,
        *,
        nearest: NearestPages | None,
        catalog: Catalog,
    ) -> None:
        has_credentials = connections.sends_credentials(request)
        max_age = settings.page_max_age if request.would_cache_pages else 0.0
        policy = FreshnessPolicy.for_tool(
            max_age, has_credentials=has_credentials, offline=settings.offline
        )
        super().__init__(policy, connections.health(request), address.root)
        self.request, self.address = request, address
        self._connections = connections
        self._nearest = nearest
        self._is_known_index = address.root in _known_indexes(defaults, request)
        self._is_usual_url = request.url == address.url
        # Upstream's host does not count, because other clients read its pages.
        self._is_public_host = nearest is None and defaults.public_hosts.lists(address.url)
        self._defaults = defaults
        self._catalog = catalog

    @property
    def key(self) -> Hashable:
        """All that is sent to the host and may change its answer."""
        request = self.request
        credentials = request.authorization, request.cookie, request.context.connection
        return request.url, request.accept, credentials

    async def fetch(self, name: str, known: Validators | None) -> Fetched:
        """Return a page that is not decoded. Raises IndexRefusal and IndexFailure, too."""
        if self._nearest is None:
            return await self._ask(name, known)
        takes_copy = self._is_usual_url and self.request.accepts_json
        return await self._nearest.fetch_with(self._ask, name, known, takes_copy=takes_copy)

    async def _ask(self, name: str, known: Validators | None) -> Fetched:
        began, root = time.monotonic(), self.address.root
        response = await self._connections.page(self.request, known)
        if response.status == 200 and (name == LINKS or not self._is_usual_url):
            # Any web page may serve for --find-links, and one at an unusual URL is not stored.
            return received(response, known, root)
        stored = stored_page(
            self._catalog, root, name, is_pypi=self._defaults.is_public_index(root)
        )
        answer = judge_response(
            name,
            self.address.url,
            response,
            stored,
            is_conditional=known is not None,
            is_public_host=self._is_public_host,
        )
        if answer is IndexAnswer.PAGE:
            if root == self._defaults.roots[0]:
                # Also with a login that only the tool has, after a first request without it.
                self.health.note_page(name)
            return received(response, known, root)
        failure = IndexFailure(response)
        if answer is not IndexAnswer.NO_PROJECT and self._nearest is not None:
            # The tool has asked upstream as the node would have.
            self.health.note_doubt(failure, name)
        if answer is not IndexAnswer.UNUSABLE:
            raise IndexRefusal(name, response, answer)
        self.health.note_portal()
        # Without a stored page, the URL may just as well belong to no index at all.
        failure.is_host_failure = stored is not Stored.NO_PAGE
        if failure.is_host_failure:
            self.health.note_failure(failure, began)
        raise failure

    def can_use(self, stored: PageContent) -> bool:
        """Return whether a page came in the same format, and with or without credentials alike."""
        request, response = self.request, stored.head
        if response is None or not self._is_usual_url or response.url != request.url:
            return False
        is_same_format = response.accepts_json == request.accepts_json
        return is_same_format and response.has_credentials == self._connections.sends_credentials(
            request
        )

    def may_store(self, response: PageResponse) -> bool:
        """Return whether a response is from the usual URL, and has no password in its links."""
        if self.address.name == LINKS and not is_storable(response):
            return False
        return self._is_usual_url and not self.request.has_password_in(response)

    def is_page(self, fetched: Fetched) -> bool:
        """Return whether a response is from a known index, or looks like a project page."""
        has_files = fetched.project is not None and bool(fetched.project.files)
        is_json = fetched.response is not None and fetched.response.is_json
        return self._is_known_index or has_files or is_json


class RelayedPages:
    """Gets pages for tools."""

    def __init__(
        self,
        settings: Settings,
        *,
        index: Index,
        defaults: DefaultIndexes,
        rules: ReleaseRules,
        pages: Pages,
        connections: ToolConnections,
    ) -> None:
        self._settings = settings
        self._index = index
        self._defaults = defaults
        self._rules = rules
        self._pages = pages
        self._catalog = pages.upstream.catalog
        self._connections = connections
        self.links = LinkPages(rules, self._catalog, pages.writes)

    def address_in(self, request: ToolRequest) -> PageAddress | None:
        """Return the page that a request is for. An index is whatever has pages below it."""
        path = request.url.partition("?")[0]
        parent, _, last = path.removesuffix("/").rpartition("/")
        root, name = index_root(parent), unquote(last)
        known = _known_indexes(self._defaults, request)
        # `--find-links` may also name a page of an index, which the rules of its project apply to.
        if request.url in request.context.link_pages and root not in known:
            is_guarded = parent.endswith("/simple") and self._rules.has_any
            if not is_guarded and index_root(path) not in self._defaults.roots:
                return PageAddress(request.url, LINKS)
        if root is None or not is_valid_name(name):
            return None
        if index_root(path) in known:
            # https://host/simple/ is the list of projects, not the page of a project "simple".
            return None
        # A script may run pip with an `--index-url` that the command's proxy has never heard of.
        looks_like_page = path.endswith("/") and request.accepts_pages
        if root in known or looks_like_page:
            return PageAddress(root, normalize(name))
        return None

    @property
    def has_any_rule(self) -> bool:
        """Whether a rule may hide a file of some project."""
        return self._rules.has_any

    async def may_ask(self, request: ToolRequest, address: PageAddress) -> bool:
        """Return whether an index may be asked for a name. This prevents dependency confusion."""
        root = address.root
        is_explicit = root in self._defaults.explicit_indexes(request.context.explicit)
        return is_explicit or await self._index.may_ask(address.name, root)

    async def answer(self, request: ToolRequest, address: PageAddress) -> Response:
        """Return what the index answers, under the rules. Raises NotForPackages."""
        await self._rules.wait_until_loaded()
        if request.http.method != "GET":
            raise NotForPackages("only complete pages are cached")
        has_rules, client = self._has_rules(request, address), self._client(request, address)
        try:
            page = await self._filtered(client)
        except IndexRefusal as refusal:
            return _relayed_refusal(request, refusal, address.name, has_rules=has_rules)
        except IndexFailure as failure:
            if has_rules and names_archive(failure.response.body):
                raise  # The tool may read it all the same, and would see the blocked releases.
            return relayed(request, failure.response, address.name)
        except (UpstreamInvalid, UpstreamUnavailable) as error:
            if has_rules:
                # If the proxy asked the host itself, the tool would see the blocked releases.
                raise
            if isinstance(error, HostBusy) and request.context.is_own_command:
                raise  # It waits, and asks the node again.
            if isinstance(error, UpstreamUnavailable) and not await _is_reachable(client):
                # The proxy would only wait for the same host again.
                raise
            # The tool may be more patient than the node, or understand more.
            raise NotForPackages(error.message) from None
        response = _response_of_host(client, page, has_rules=has_rules)
        if response is None:
            response = await encoded(self._pages.rendered, request, page)
        answer = relayed_page(request, page, response)
        # The rules of a team or of other servers are due for each command.
        has_shared_rules = self._settings.team or self._settings.database_url
        if request.context.is_own_command and not (has_shared_rules or page.is_stale):
            answer.headers[FRESH_FOR] = str(max(0, int(page.fresh_for)))
        if request.context.started is not None and _is_from_index(request, page):
            answer.headers[ANSWERED_BY] = BY_INDEX
        return answer

    async def filtered(
        self, request: ToolRequest, address: PageAddress, *, takes_turns: bool = False
    ) -> Page:
        """Return a page as anybody may see it. Raises IndexRefusal and as `PageCache` does.

        With `takes_turns`, filters work in the client's turns, and end if it has gone.
        """
        await self._rules.wait_until_loaded()
        return await self._filtered(
            self._client(request, address), is_anonymous=True, takes_turns=takes_turns
        )

    async def look_up(
        self, request: ToolRequest, address: PageAddress, freshness: Freshness = Freshness.CONFIRMED
    ) -> Page:
        """Return a current page for the request of a file, before any filter.

        A first page may not be in the catalog yet: see `cache/pages/writes.py`.
        """
        request = request.for_page(address.url)
        client = self._client(request, address)
        client.may_postpone = await self._may_postpone(request, address)
        freshness = Freshness.STORED if request.wants_stored else freshness
        wanted = PageRequest(address.name, freshness, confirmed_since=request.context.started)
        async with self._connections.turn_for_lookup(request):
            return await self._get(client, wanted)

    async def is_on_extra_index(self, request: ToolRequest, page: Page) -> bool:
        """Return whether a reachable extra index of a command has a project, or may have it."""
        for root in request.context.extra_indexes:
            address = PageAddress(root, page.name)
            if root in self._defaults.roots or not await self.may_ask(request, address):
                continue
            try:
                other = await self.look_up(request, address)
                if not other.is_outage and (await other.decode()).files:
                    return True
            except IndexRefusal as refusal:
                # Only the tool has the credentials for that index. In a closed network, where every
                # public package comes from a snapshot, its refusal is no reason for doubt.
                is_known = self._catalog.for_index(root).revision(page.name) is not None
                is_hidden = refusal.status not in NOT_FOUND and not page.is_outage
                if (is_known or is_hidden) and not refusal.is_stale:
                    return True
            except (ProjectNotFound, UpstreamInvalid, UpstreamUnavailable):
                continue
        return False

    def lists(self, request: ToolRequest, address: PageAddress, *, if_current: bool) -> bool:
        """Return whether a stored page has the hash that a command gives for a file."""
        index_url = self._index_url(request.for_page(address.url), address)
        catalog = self._catalog.for_index(index_url)
        age = time.time() - catalog.confirmed_at(address.name)
        if if_current and age >= self._settings.page_max_age:
            return False
        return catalog.lists(address.name, request.context.sha256)

    async def note_unlisted(
        self, request: ToolRequest, address: PageAddress, *, may_share: bool
    ) -> FileRecord | None:
        """Note that the page of a requested file lacks it; see `UnlistedFiles.note`."""
        locked, sha256 = request.locked, request.context.sha256
        index_url = self._index_url(request, address)
        # Upstream's files are shared. Its host may also have those of the command's secret index.
        may_be_secret = index_url == OWN_INDEX and not (may_share or locked.are_public)
        is_locked = sha256 in locked.hashes and not may_be_secret
        return await self._pages.unlisted.note(
            index_url, address.name, request.archive_name, sha256, is_locked=is_locked
        )

    async def _may_postpone(self, request: ToolRequest, address: PageAddress) -> bool:
        """Return whether a file can be served before its page is in the catalog."""
        if self._index_url(request, address) != OWN_INDEX:
            # `files/listings.py` takes the files of a postponed page for those of upstream.
            return False
        if await self._pages.has_peers():
            # Peers get only the files that a stored page lists.
            return False
        # Rules judge a file by its page, or by how that has changed.
        return not self._has_rules(request, address)

    async def _filtered(
        self, client: ToolClient, *, is_anonymous: bool = False, takes_turns: bool = False
    ) -> Page:
        request, address = client.request, client.address
        wanted = page_request(request.http, address.name, request.context.started)
        wanted = replace(wanted, is_anonymous=is_anonymous)
        if takes_turns:
            wanted = self._pages.workers.with_turns(request.http, wanted)
        getting = self._get(client, wanted)
        if address.name == LINKS:
            return await self.links.apply(await getting, wanted)
        return await self._pages.filter(getting, self._index_url(request, address), wanted)

    async def _get(self, client: ToolClient, wanted: PageRequest) -> Page:
        request, address = client.request, client.address
        others = []
        if address.root == self._index.upstream.root:
            # Upstream has a cache for tools with other credentials, and one for the node's own.
            others = [self._pages.of_index(address.root)]
            # With `trusted-host` in pip.conf, anybody may have written the node's own pages. They
            # are no fallback for a tool that checks the certificate.
            if not (request.verify_tls and self._index.upstream.is_unverified):
                others.append(self._pages.upstream)
        cache = self._pages.of_index(self._index_url(request, address))
        return await cache.get(wanted, client, others)

    def _client(self, request: ToolRequest, address: PageAddress) -> ToolClient:
        index_url = self._index_url(request, address)
        return ToolClient(
            self._settings,
            self._defaults,
            self._connections,
            request,
            address,
            nearest=self._pages.nearest if index_url == OWN_INDEX else None,
            catalog=self._catalog.for_index(index_url),
        )

    def _index_url(self, request: ToolRequest, address: PageAddress) -> str:
        """Return under which index of the catalog a page is stored."""
        upstream, root = self._index.upstream, address.root
        is_same = root == upstream.root and upstream.identity() == request.identity(root)
        if is_same and not self._connections.has_session(request):
            return OWN_INDEX
        return root if request.identity(root).verify_tls else root + UNVERIFIED

    def _has_rules(self, request: ToolRequest, address: PageAddress) -> bool:
        if address.name == LINKS:
            return False
        return self._rules.concern(self._index_url(request, address), address.name)


async def _is_reachable(client: ToolClient) -> bool:
    """Return whether a host accepts connections. Raises at once if it is known to be absent."""
    if client.health.is_down and client.health.last_connect_failed:
        # The request that has just failed has tried that.
        return False
    await client.health.fail_if_absent()
    return await client.health.accepts_connections()


def _response_of_host(client: ToolClient, page: Page, *, has_rules: bool) -> PageResponse | None:
    """Return the host's own response, if the tool can have it for a page. Raises NotForPackages."""
    request = client.request
    if page.is_stale or page.is_filtered:
        # A stale page may have come for another tool: as JSON, where this one reads only HTML.
        return unchanged_response(request, page)
    head = page.content.head
    if head is not None and is_known_to_tool(request, head.status, headers_for_tool(request, head)):
        # The rules have left the page as the tool has it, so its body is not even decompressed.
        return head
    response = page.content.response
    if response is not None and not (has_rules or client.may_store(response)):
        # Its links have a password, or its URL is unusual, such as /simple/Flask/?x=1.
        raise NotForPackages("this page is not cached")
    return response


def _is_from_index(request: ToolRequest, page: Page) -> bool:
    """Return whether an index has itself sent a page, to this request or to an anonymous one."""
    head = page.content.head
    if head is None or head.sender or head.url != request.url:
        return False
    return is_anonymous(page.content) or not page.is_stale


def is_anonymous(content: PageContent) -> bool:
    """Return whether a page is known to have come without credentials."""
    return content.head is not None and not content.head.has_credentials


def _known_indexes(defaults: DefaultIndexes, request: ToolRequest) -> set[str]:
    return {*request.context.indexes, *defaults.roots}


def _relayed_refusal(
    request: ToolRequest, refusal: IndexRefusal, name: str, *, has_rules: bool
) -> Response:
    """Pass on an index's refusal. Raises NotForPackages and UpstreamInvalid."""
    if request.has_password_in(refusal.response):
        raise NotForPackages("a redirect with a password is not cached") from None
    if has_rules:
        _require_page_as_target(request, refusal.response, name)
    answer = relayed(request, refusal.response, name, is_stale=refusal.is_stale, error=refusal)
    if refusal.is_hidden and request.context.is_own_command:
        answer.headers[HIDDEN_PROJECT] = "1"
    if request.context.started is not None and not refusal.response.sender:
        answer.headers[ANSWERED_BY] = BY_INDEX
    return answer


def _require_page_as_target(request: ToolRequest, response: PageResponse, name: str) -> None:
    """Raise UpstreamInvalid for a redirect to a URL that `address_in` would not take for a page.

    The tool would follow it, and see the releases that the rules withhold.
    """
    if response.status not in REDIRECTS:
        return
    path = urlsplit(urljoin(request.url, response.headers.get("location", ""))).path
    # Without the name, it is a page for all projects, such as a login form.
    if not path.endswith("/") and name in normalize(path):
        raise UpstreamInvalid(
            "the rules cannot be applied to this page, because it redirects to a URL that does not"
            " end in a slash",
            retry_after=0,
        )
