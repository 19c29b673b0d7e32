"""The JSON API of a host, `/pypi/<name>/[<version>/]json`, for requests through the proxy.

The host's answer has more than the node knows, above all the vulnerabilities of a release, and
pip-audit takes both their absence and a 404 for "none". So the node's own answer
(`simple/server/legacy_json.py`) goes only to tools that write lock files, which want files and
dependencies, and only for a rule or an outage. All other programs get the host's, or an error.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.node.endpoints.as_upstream import NotForPackages
from dpip.node.endpoints.relayed_pages import naming_routed, naming_withheld, send_response
from dpip.node.guarding import WITHHELD
from dpip.simple.client.upstream import TEMPORARY_STATUSES
from dpip.simple.repository import ProjectNotFound, UpstreamInvalid, UpstreamUnavailable
from dpip.simple.server.asgi import send_error
from dpip.simple.server.legacy_json import NoVulnerabilityData
from dpip.simple.server.lock_writers import locks_all_files
from dpip.simple.server.page_responses import naming_outage

if TYPE_CHECKING:
    from dpip.guard.policy import Guard
    from dpip.node.endpoints.as_upstream import UpstreamHosts
    from dpip.node.hosts import Hosts, ToolRequest
    from dpip.node.http.mounts import Application
    from dpip.node.index import Index
    from dpip.simple.response import PageResponse
    from dpip.simple.server.asgi import Message, Receive, Send


class RelayedJson:
    """Decides who answers. `own` is the node's own index in the place of a host."""

    def __init__(
        self,
        index: Index,
        guard: Guard,
        hosts: Hosts,
        upstream_hosts: UpstreamHosts,
        *,
        own: Application,
        offline: bool,
    ) -> None:
        self._index = index
        self._guard = guard
        self._hosts = hosts
        self._upstream_hosts = upstream_hosts
        self._own = own
        self._offline = offline

    async def answer(self, request: ToolRequest, name: str, receive: Receive, send: Send) -> None:
        """Answer a request about a project. Raises NotForPackages to leave it to the host."""
        hosts = self._upstream_hosts
        is_public = hosts.is_public(request.location)
        is_own = hosts.is_json_api(request.location)
        may_answer = is_own and locks_all_files(request.scope)
        if self._index.is_private(name) and (is_own or is_public):
            send = naming_routed(send, name)
            if may_answer:
                await self._own(request.scope, receive, send)
            else:
                await _refuse_private(request, name, send)
        elif not may_answer:
            raise NotForPackages("only the host knows all about a release")
        elif hosts.replaces(hosts.roots[-1 if is_public else 0]):
            await self._own(request.scope, receive, naming_withheld(send, self._guard, name))
        else:
            await self._relay(request, name, receive, send)

    async def _relay(self, request: ToolRequest, name: str, receive: Receive, send: Send) -> None:
        """Send the host's answer, unless it is down or offers what a rule withholds."""
        # The node's own answer is made in any case: that stores what it needs in a later outage.
        response, own = await asyncio.gather(
            self._hosts_answer(request, name), self._own_answer(request, receive)
        )
        has_own = own[0]["status"] == 200
        if response is None or (response.status in TEMPORARY_STATUSES and has_own):
            send = naming_outage(send)
        elif not await self._is_withheld(name, response, has_own=has_own):
            await send_response(request, send, response, name)
            return
        send = naming_withheld(send, self._guard, name)
        for message in own:
            await send(message)

    async def _hosts_answer(self, request: ToolRequest, name: str) -> PageResponse | None:
        if self._offline:
            return None
        try:
            return await self._hosts.page(request, name, None, None, fallback=True)
        except (UpstreamUnavailable, UpstreamInvalid):
            return None

    async def _own_answer(self, request: ToolRequest, receive: Receive) -> list[Message]:
        messages: list[Message] = []

        async def keep(message: Message) -> None:
            messages.append(message)

        try:
            await self._own(request.scope, receive, keep)
        except DpipError as error:
            await send_error(keep, error)
        return messages

    async def _is_withheld(self, name: str, response: PageResponse, *, has_own: bool) -> bool:
        """Return whether the host's answer may name a file that is blocked or in cooldown."""
        if response.status != 200 or not self._guard.rules(name):
            return False
        if not has_own:
            # The whole release is withheld, or the rules could not be applied to it.
            return True
        notices = await asyncio.to_thread(self._guard.decisions, name)
        return any(x.kind in WITHHELD and x.filename.encode() in response.body for x in notices)


async def _refuse_private(request: ToolRequest, name: str, send: Send) -> None:
    """Answer for a name that the host must not be asked for."""
    is_about_release = request.location.split("/")[-3] != "pypi"
    if is_about_release and not locks_all_files(request.scope):
        # After a 404, pip-audit would skip the package and report no vulnerabilities.
        error = NoVulnerabilityData(
            f"{name} has a route, so {request.location.partition('/')[0]} is not asked about it",
            hint="run the program without dpip, or see docs/how-to/bad-releases.md for an audit"
            " that reveals no names",
        )
        await send_error(send, error, status=403)
    else:
        await send_error(send, ProjectNotFound("this project has another source"))
