"""A node as the server of a team: its key, its members, and the rules that it issues to them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import POST
from dpip.base.times import parse_time
from dpip.features.guard.inventory import state_of
from dpip.features.guard.rules import Subject
from dpip.features.identity.server.trust import People
from dpip.features.private.packages import PrivatePackages, format_time
from dpip.features.team import protocol, recovery
from dpip.features.team.issuer import RulesIssuer
from dpip.features.team.members import SAVE_INTERVAL, Members
from dpip.features.team.overview import (
    Member,
    about_members,
    about_servers,
    members_of,
)
from dpip.features.team.server import TeamServer
from dpip.home import Home
from dpip.node.access.policy import Access, Route
from dpip.store import team_config
from dpip.store.state.restores import RESUME_HINT
from dpip.store.state.shared_database import DatabaseUnavailable, WrongDatabase
from koinode.errors import UnreadableKey
from koinode.signing import PrivateKey, key_id

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from dpip.features.guard.answers import (
        Dismissal,
        HolderJson,
        TeamHoldings,
    )
    from dpip.features.guard.inventory import Holding
    from dpip.features.guard.service import GuardService
    from dpip.features.identity.rules import VerifiedIdentity
    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.features.team.answers import TeamAttention
    from dpip.features.team.denied import ReadDenied
    from dpip.node.core import NodeCore
    from dpip.store.state.listed_server import ListedServer


EXCHANGE_INTERVAL = 0.5
"""Seconds between exchanges with the team's other servers."""


class ServerWaiting(DpipError):
    """The server was restored, and serves only its members until `dpip team resume` (HTTP 503)."""

    slug = "server-waiting"
    exit_code = 6
    http_status = 503
    default_hint = RESUME_HINT


class ServerRole:
    """What a node does and knows as a team's server. Any node becomes one by inviting somebody.

    `node_key` returns the node's key once it has started. Several servers pass the `members` that
    they share.
    """

    def __init__(
        self,
        core: NodeCore,
        guard: GuardService,
        identity_tokens: IdentityTokens,
        node_key: Callable[[], Awaitable[PrivateKey]],
        read_denied: ReadDenied,
        *,
        members: Members | None,
    ) -> None:
        self._core = core
        self._guard = guard
        self._state = core.stored.state
        self._identity_tokens = identity_tokens
        self._node_key = node_key
        self._team_key: PrivateKey | None = None
        self.members = members or Members(core.stored.catalog, core.stop)
        self._issuer = RulesIssuer(core, guard, read_denied)
        core.rule_checks.add_for_restores(self._require_resumed)
        server = TeamServer(core, identity_tokens, self._issuer, self.members, self._key)
        # Members believe only what the team server has signed, so it signs refusals too.
        self.route = Route(
            protocol.PATH,
            POST,
            Access.OWN_CREDENTIALS,
            lambda _: server.answer,
            refuses_credentials=True,
        )

    async def _require_resumed(self) -> None:
        has_forgotten_nothing = self._state.database is not None and self._state.database.is_behind
        if not has_forgotten_nothing and await self._issuer.is_waiting():
            # Tools show only the message.
            raise ServerWaiting(
                "this server was restored, and may lack blocks and private names: it serves no"
                " packages until its owner runs `dpip team resume`"
            )

    async def _key(self) -> PrivateKey:
        """Return the key by which members know the team. A single server uses its node's."""
        if not self._state.is_in_postgres:
            return await self._node_key()
        if self._team_key is None:
            if not self._state.database_id():
                await asyncio.to_thread(self._state.require_database)
            pem = team_config.read_file(self._state, Home.node_key)
            try:
                self._team_key = PrivateKey.from_pem(pem or b"", name="the team's key")
            except UnreadableKey as error:
                raise WrongDatabase(str(error), hint="see `dpip status` on the server") from None
        return self._team_key

    async def key_id(self) -> str:
        """Return the hash of the team's key, as invitations have it."""
        return key_id((await self._key()).public_text)

    # Background tasks

    def start(self) -> None:
        """Start the background tasks."""
        supervisor = self._core.supervisor
        supervisor.start(
            "members of the team", self._save_members_and_retry_rules, every=SAVE_INTERVAL
        )
        if self._state.is_in_postgres:
            supervisor.start(
                "servers of the team", self._work_with_other_servers, every=EXCHANGE_INTERVAL
            )

    async def aclose(self) -> None:
        """Save who was seen."""
        await self.members.save()

    async def _work_with_other_servers(self) -> None:
        await self.members.exchange()
        # Rules get their serial before anybody asks, because that is impossible during an outage.
        with contextlib.suppress(DpipError):  # The issuer lists it as a problem.
            database = self._state.database
            if database is not None and database.failure is None and self._state.admits_members():
                await self._issuer.serial()

    async def _save_members_and_retry_rules(self) -> None:
        await self.members.save()
        # Otherwise the problem would stay listed until a member asks again.
        if self._issuer.has_failed:
            with contextlib.suppress(DpipError):
                await self._issuer.serial()

    # Answers for the owner

    async def attention(self) -> TeamAttention:
        """Return what `dpip status` says about a recovery, and about the team's servers."""
        core = self._core
        facts = await asyncio.to_thread(recovery.attention, core.stored.state, core.settings)
        if servers := await self.listed_servers():
            facts["servers"] = about_servers(servers)
        return facts

    async def listed_servers(self) -> list[ListedServer]:
        """Return the servers in the team's database; none during an outage."""
        with contextlib.suppress(DatabaseUnavailable):  # That is a known problem.
            return await asyncio.to_thread(self._state.listed_servers)
        return []

    def removed_people(self) -> list[VerifiedIdentity]:
        """Return the people who may no longer sign in; none during an outage. Blocks."""
        people = People(self._state)
        with contextlib.suppress(DatabaseUnavailable):  # That is a known problem.
            return [person for person in people.known() if people.removals(person).in_force]
        return []

    async def listed_members(self) -> list[Member]:
        """Return the machines that have asked this node for the rules."""
        await self.members.refresh()
        contacts = self.members.contacts()
        # A secondary has a copy of the primary's list, but not the serial to compare it with.
        if not contacts or self._core.stored.home.is_secondary:
            return []
        tokens = await asyncio.to_thread(PrivatePackages(self._core.stored.state).tokens)
        now = format_time(datetime.now(UTC))
        since = dict.fromkeys(await self._identity_tokens.names_with_access(), 0.0)
        for token in tokens:
            if token.expires is None or token.expires > now:
                created = parse_time(token.created) or 0.0
                since[token.name] = min(created, since.get(token.name, created))
        return members_of(contacts, await self._issuer.serial(), since, time.time())

    async def about_members(self) -> str | None:
        """Return the members in one line, for `dpip status`; None without any."""
        members = await self.listed_members()
        return about_members(members) if members else None

    async def who_has(self, subject: str) -> TeamHoldings:
        """Return the copies here and at the members of this node's team, and who did not answer."""
        wanted = Subject.parse(subject)
        of_members = await self.members.who_has(
            str(wanted), self._core.settings.timeouts.running_jobs
        )
        answers = {"": _with_members(await self._guard.holdings(wanted), of_members)}
        unanswered = {}
        for name, answer in of_members.items():
            if isinstance(answer, str):
                unanswered[f"member {name}"] = answer  # the reason
            else:
                answers[f"member {name}"] = answer
        copies = []
        nodes: list[HolderJson] = []
        for who, held in sorted(answers.items()):
            copies += [holding.as_dict(who) for holding in held]
            if held:
                node, machine = held[0].node, held[0].machine
                nodes.append(
                    {"node": node, "machine": machine, "url": who, "state": state_of(held)}
                )
        return {
            "copies": copies,
            "nodes": nodes,
            "answered": len(answers),
            "unanswered": unanswered,
        }

    async def dismiss(self, subjects: list[str]) -> Dismissal:
        """Dismiss this node's alarms and downloads, but none that a member answers for."""

        async def holdings(subject: Subject) -> list[Holding]:
            own = await self._guard.holdings(subject)
            if not any(copy.member for copy in own):
                return own
            return _with_members(own, await self.members.who_has(str(subject)))

        return await self._guard.dismiss(list(map(Subject.parse, subjects)), holdings)


def _with_members(
    own: list[Holding], of_members: Mapping[str, list[Holding] | str]
) -> list[Holding]:
    """Return a server's copies, with the kind "passed-on" where a member is listed for a download.

    That member has reported the release, or is named as not answering. The download of a member
    that is no longer listed, or that knows nothing of it, counts like that of any other client.
    """

    def is_listed(copy: Holding) -> bool:
        answers = [of_members[name] for name in of_members if name.endswith(f", {copy.member}")]
        return any(
            isinstance(answer, str) or any(held.release == copy.release for held in answer)
            for answer in answers
        )

    return [
        msgspec.structs.replace(copy, kind="passed-on") if copy.member and is_listed(copy) else copy
        for copy in own
    ]
