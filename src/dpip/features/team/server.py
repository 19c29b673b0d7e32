"""`/team/`: what members ask their team's node. `features/team/protocol.py` has the messages."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import BadRequest, header, read_body
from dpip.base.handlers.responses import uncached
from dpip.base.http.urls import without_urls
from dpip.features.guard.rules import Action, short_line
from dpip.features.guard.team_rules import TeamRules, encode_rules
from dpip.features.private.packages import PrivatePackages
from dpip.features.team import protocol
from dpip.features.team.protocol import (
    Answer,
    AskPage,
    CannotAnswer,
    Nothing,
    PageAnswer,
    RulesAnswer,
    TokenRefused,
)
from dpip.features.team.stored_rules import Teams
from dpip.node.http.limits import Limits, raise_file_limit
from dpip.simple.model import MEDIA_PREFIX, is_valid_name
from dpip.simple.names import normalize
from dpip.simple.page import Freshness, PageRequest, PageResponse, Purpose
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, project_of
from dpip.simple.upload import token_from_header

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.features.guard.service import GuardService
    from dpip.features.team.members import Members
    from dpip.node.core import NodeCore
    from dpip.simple.routing import Routes
    from koinode.signing import PrivateKey

_STALE = {"warning": '110 - "Response is Stale"'}


class TeamServer:
    """Answers whoever has a token. `key` returns the node's key once it has started."""

    def __init__(
        self,
        core: NodeCore,
        guard: GuardService,
        members: Members,
        key: Callable[[], Awaitable[PrivateKey]],
    ) -> None:
        self._core = core
        self._tokens = PrivatePackages(core.stored.state)
        self._guard = guard
        self._members = members
        self._key = key
        self._max_waiting = raise_file_limit(Limits().connections) // 2
        """Members that wait leave half of the connections to everybody else."""
        self._building = asyncio.Lock()
        self._built: tuple[tuple[Routes, int], RulesAnswer] | None = None

    async def answer(self, request: Request) -> Response:
        """Return the signed answer to a question. Members believe no refusal that is not signed."""
        body = await read_body(request, protocol.MAX_REQUEST)
        try:
            question = msgspec.json.decode(body, type=protocol.TeamRequest).question
        except (ValueError, msgspec.DecodeError, RecursionError) as error:
            raise BadRequest(f"not a question of a member: {error}") from None
        key = await self._key()
        try:
            answer = await self._answer(request, question)
        except ProjectNotFound:
            answer = Nothing()
        except DpipError as error:
            answer = CannotAnswer(without_urls(error.message))
        sign = partial(protocol.sign, body, answer, key)
        # A thread costs more than the signature of a short answer.
        signed = sign() if isinstance(answer, Nothing) else await asyncio.to_thread(sign)
        return uncached(signed, "application/vnd.msgpack")

    async def _answer(self, request: Request, question: protocol.Question) -> Answer:
        if isinstance(question, protocol.AskKey):
            return Nothing()
        secret = token_from_header(header(request, b"authorization") or "")
        if (grant := self._tokens.grant(secret) if secret else None) is None:
            return TokenRefused()
        if isinstance(question, AskPage):
            return await self._page(question)
        members, member = self._members, f"{grant.owner}, {short_line(question.machine)}"
        # A machine that is not listed gets the rules all the same.
        is_listed = bool(question.machine) and members.admit(grant.owner, member)
        if isinstance(question, protocol.CopiesReport):
            members.report(member, question.subject, question.copies)
            return Nothing()
        version = self._version()
        wanted = members.wanted_from(member) if is_listed else []
        rules = await self._rules()
        report = question.report if isinstance(question, protocol.AskRules) else None
        members.note(member, question.known, report)
        if isinstance(question, protocol.AwaitNews):
            if members.waiting >= self._max_waiting:
                return CannotAnswer("too many members are waiting")
            if rules.serial == question.known and version == self._version() and not wanted:
                await members.await_change(self._version)
                # The token may have been revoked in the meantime.
                if secret is None or self._tokens.grant(secret) is None:
                    return TokenRefused()
                rules = await self._rules()
            return Nothing() if rules.serial == question.known else rules
        if rules.serial != question.known:
            return rules
        return protocol.CopiesWanted(wanted) if wanted else Nothing()

    async def _page(self, question: AskPage) -> Answer:
        name = question.name
        if not is_valid_name(project_of(name)) or name != normalize(name):
            return Nothing()
        # A member whose rules are a moment behind must not take one kind of page for the other.
        if self._core.index.is_private(name):
            return Nothing() if question.index else await self._own_page(question)
        return await self._public_page(question) if question.index else Nothing()

    async def _own_page(self, question: AskPage) -> Answer:
        wanted = PageRequest(question.name, Freshness.CONFIRMED, Purpose.INSTALL)
        page = await self._core.pages.rendered.get(await self._core.pages.get(wanted))
        headers = {"content-type": f"{MEDIA_PREFIX}v1+json", "etag": page.etag}
        if page.etag == question.etag:
            return PageAnswer(PageResponse("", 304, headers))
        return PageAnswer(PageResponse("", 200, headers, page.json))

    async def _public_page(self, question: AskPage) -> Answer:
        """Return upstream's own bytes, so that locks are the same. The member applies the rules."""
        name = question.name
        if question.index != self._core.index.upstream.root:
            return Nothing()
        try:
            page = await asyncio.wait_for(
                self._core.pages.upstream.get(PageRequest(name, Freshness.CONFIRMED)),
                self._core.settings.timeouts.team_page,
            )
        except TimeoutError:
            return Nothing()
        record = self._core.stored.catalog.page_record(name)
        stored = await asyncio.to_thread(lambda: page.content.response)
        if record is None or stored is None or stored.url != f"{question.index}{name}/":
            return Nothing()
        if stored.has_login or not stored.accepts_json:
            return Nothing()
        headers = stored.headers | (_STALE if page.is_stale else {})
        if question.etag is not None and question.etag == record.etag:
            stored = PageResponse(stored.url, 304, headers)
        # A client certificate or a VPN may protect the index. The member then shares as little.
        has_login = self._core.index.is_restricted()
        return PageAnswer(msgspec.structs.replace(stored, headers=headers, has_login=has_login))

    async def serial(self) -> int:
        """Return the serial of the rules that members get now."""
        return (await self._rules()).serial

    def _version(self) -> tuple[Routes, int]:
        return self._core.index.routes(), self._guard.policy.version

    async def _rules(self) -> RulesAnswer:
        await self._guard.policy.wait_for_feeds()
        await self._core.index.upstream.prepare()
        async with self._building:
            version = self._version()
            if self._built is None or self._built[0] != version:
                self._built = version, await asyncio.to_thread(self._build, version[0])
            return self._built[1]

    def _build(self, routes: Routes) -> RulesAnswer:
        guard, policy = self._guard.guard, self._guard.policy
        rulings = [
            # Members need not know the user name.
            msgspec.structs.replace(ruling, by="", issuer="")
            for ruling in policy.rulings
            if ruling.action is not Action.UNBLOCK
            and (
                not ruling.subject.name
                or guard.applies(ruling, is_public=guard.is_public(ruling.subject.name))
            )
        ]
        sources = routes.patterns().items()
        rules = TeamRules(
            name=self._core.settings.name,
            routes={key: source if source == DEFAULT_SOURCE else TEAM for key, source in sources},
            rulings=rulings,
            cooldown=policy.cooldown.seconds,
            cooldown_exceptions=policy.cooldown.exceptions_without_logins(),
            malicious=policy.advisories.malicious(),
            public_hosts=self._core.defaults.public_hosts.entries,
        )
        encoded = encode_rules(rules)
        serial = Teams(self._core.stored.state).own_serial(sha256(encoded).hexdigest(), time.time())
        return RulesAnswer(serial, encoded, protocol.index_id(self._core.index.upstream.root))
