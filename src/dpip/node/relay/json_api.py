"""The JSON API of a host, `/pypi/<name>/[<version>/]json`, for requests through the proxy.

The host's answer has more than the node knows, above all the vulnerabilities of a release, and
pip-audit takes both their absence and a 404 for "none". So the node's own answer
(`simple/server/legacy_json.py`) goes only to tools that write lock files, which want files and
dependencies, and only for a rule, an outage or a deleted release, or if the page is from a team
server. All other programs get the host's, or an error.

See https://github.com/pypa/pip-audit/blob/main/pip_audit/_service/pypi.py
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.pages.clients import IndexFailure
from dpip.node.relay.errors import NotForPackages, OtherSource
from dpip.node.relay.responses import relayed, with_routed_header
from dpip.simple.client import TEMPORARY_STATUSES
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable
from dpip.simple.server import NoVulnerabilityData, agent_of, naming_outage
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.catalog.tombstones import YANK_REASON

if TYPE_CHECKING:
    from starlette.responses import Response

    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.page import PageResponse


class RelayedJson:
    """Decides who answers. `own` is the node's own index in the place of a host."""

    def __init__(
        self,
        index: Index,
        defaults: DefaultIndexes,
        rules: ReleaseRules,
        connections: ToolConnections,
        *,
        pages: Pages,
        own: HostPaths,
    ) -> None:
        self._index = index
        self._rules = rules
        self._defaults = defaults
        self._connections = connections
        self._pages = pages
        self._own = own

    async def answer(self, request: ToolRequest, name: str) -> Response:
        """Answer a request about a project. Raises NotForPackages to leave it to the host."""
        hosts = self._defaults
        is_public = hosts.is_at_public_index(request.location)
        is_own = hosts.is_json_api(request.location)
        may_answer = is_own and agent_of(request.http).locks_all_files
        if self._index.is_private(name) and (is_own or is_public):
            return await with_routed_header(
                self._private(request, name, may_answer=may_answer), name
            )
        if not may_answer:
            raise NotForPackages("only the host knows all about a release")
        # The first root is that of upstream, and the last that of the public index.
        root = hosts.roots[-1] if is_public else hosts.roots[0]
        if hosts.replaces(root) or await self._is_page_from_team(name):
            return await self._own.answer(request.http, request.location)
        return await self._relay(request, name)

    async def _is_page_from_team(self, name: str) -> bool:
        """Have a team server confirm a page, if there is one; return whether it has answered."""
        if not self._pages.nearest.has_copies:
            return False
        # The stored page may be older than the release in a lock file.
        with contextlib.suppress(DpipError):
            await self._pages.update(PageRequest(name, Freshness.CONFIRMED))
        return self._pages.nearest.is_index_replaced

    async def _private(self, request: ToolRequest, name: str, *, may_answer: bool) -> Response:
        """Answer for a name that the host must not be asked for."""
        if may_answer:
            return await self._own.answer(request.http, request.location)
        is_about_release = request.location.split("/")[-3] != "pypi"
        if is_about_release and not agent_of(request.http).locks_all_files:
            # After a 404, pip-audit would skip the package and report no vulnerabilities.
            host = request.location.partition("/")[0]
            raise NoVulnerabilityData(
                f"{name} has a route, so {host} is not asked about it",
                hint="run the program without dpip, or see docs/manual/rules.md for an audit"
                " that reveals no names",
            )
        raise OtherSource("this project has another source")

    async def _relay(self, request: ToolRequest, name: str) -> Response:
        """Return the host's answer, unless it is down or offers what a rule withholds."""
        # The node's own answer is made in any case: that stores what it needs in a later outage.
        response, own = await asyncio.gather(self._hosts_answer(request), self._own_answer(request))
        if response is not None and (kept := await self._with_deleted(request, name, response)):
            return kept
        has_own = not isinstance(own, DpipError)
        if response is None or (response.status in TEMPORARY_STATUSES and has_own):
            is_outage = True
        elif await self._is_withheld(name, response, has_own=has_own):
            is_outage = False
        else:
            return relayed(request, response, name, is_stale=response.is_stale)
        if isinstance(own, DpipError):
            raise own
        return naming_outage(own) if is_outage else own

    async def _with_deleted(
        self, request: ToolRequest, name: str, response: PageResponse
    ) -> Response | None:
        """Return the node's answer if it has put back files that the host's `response` lacks."""
        lacks_locked = any(each.encode() not in response.body for each in request.locked.hashes)
        if not (response.status in {404, 410} or (response.status == 200 and lacks_locked)):
            return None
        # The stored page may still list the files, and only a new one shows that they are deleted.
        with contextlib.suppress(DpipError):
            await self._pages.update(PageRequest(name, Freshness.CONFIRMED))
        own = await self._own_answer(request)
        if isinstance(own, DpipError) or YANK_REASON.encode() not in bytes(own.body):
            return None
        return own

    async def _hosts_answer(self, request: ToolRequest) -> PageResponse | None:
        """Return the host's response; None if it is down."""
        health = self._connections.health(request)
        if self._index.upstream.is_offline or health.is_unresponsive(patient=True):
            return None
        asking = asyncio.create_task(self._connections.page(request))
        try:
            await health.wait_for(asking, None)
            return asking.result() if asking.done() else None
        except IndexFailure as failure:
            return failure.response
        except (UpstreamUnavailable, UpstreamInvalid):
            return None
        finally:
            asking.cancel()

    async def _own_answer(self, request: ToolRequest) -> Response | DpipError:
        try:
            return await self._own.answer(request.http, request.location)
        except DpipError as error:
            return error

    async def _is_withheld(self, name: str, response: PageResponse, *, has_own: bool) -> bool:
        """Return whether the host's answer may name a file that is blocked or in cooldown."""
        if response.status != 200 or not self._rules.concern(OWN_INDEX, name):
            return False
        if not has_own:
            # The whole release is withheld, or the rules could not be applied to it.
            return True
        withheld = await self._rules.withheld_files(name)
        return any(filename.encode() in response.body for filename in withheld)
