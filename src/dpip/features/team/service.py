"""A team in a running node: as a member, and as the node that members ask."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, DpipError
from dpip.base.handlers.requests import POST
from dpip.base.invitation import Invitation
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.features.guard.answers import WHO_HAS, TeamHoldings
from dpip.features.guard.policy.summary import RuleSummary
from dpip.features.guard.rules import Subject, short_line
from dpip.features.identity.client.renewal import CHECK_INTERVAL
from dpip.features.identity.protocol import is_from_sign_in
from dpip.features.identity.server.trust import People
from dpip.features.private.answers import TEAM_PACKAGES, PrivateFileRow, TeamPackages
from dpip.features.private.packages import PrivatePackages, file_row, format_time
from dpip.features.team import protocol, recovery, removals
from dpip.features.team.answers import TEAM_KEY, TeamAttention, TeamStatus
from dpip.features.team.client import TeamClient
from dpip.features.team.issuer import RulesIssuer
from dpip.features.team.members import SAVE_INTERVAL, Members
from dpip.features.team.membership import Membership, adopt_rules_of_primary
from dpip.features.team.overview import (
    TEAM_OVERVIEW,
    Member,
    TeamOverview,
    about_members,
    about_servers,
    members_of,
    own_report,
    savings_of,
)
from dpip.features.team.server import TeamServer
from dpip.features.team.shared_members import EXCHANGE_INTERVAL, SharedMembers
from dpip.features.team.sources import NoInvitation, TeamIndex
from dpip.features.team.status import MEMBERS, TEAM_ATTENTION, TEAM_STATUS
from dpip.features.team.stored_rules import Teams, forget_server, leave_team, log_joining
from dpip.home import Home
from dpip.node.access.policy import Access, Route
from dpip.node.index.index import NamedSource
from dpip.node.interfaces.explainer import Explainer
from dpip.node.interfaces.service import Service
from dpip.simple.page import PageRequest
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import TEAM, project_of
from dpip.store import team_config
from dpip.store.catalog.senders import TEAM_SENDER, forget_senders
from dpip.store.state.postgres.model import DatabaseUnavailable, WrongDatabase
from koinode.errors import UnreadableKey
from koinode.signing import PrivateKey, key_id

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.features.guard.service import GuardService
    from dpip.features.guard.watch import Holding
    from dpip.features.identity.rules import VerifiedIdentity
    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.node.access.policy import Endpoint, View
    from dpip.node.core import NodeCore
    from dpip.node.foundation import Foundation
    from dpip.node.interfaces.explainer import Refusal
    from dpip.settings import Settings
    from dpip.store.databases import Databases
    from dpip.store.state.postgres.servers import ListedServer

PAGE_POLICY = FreshnessPolicy(max_age=1.0, max_absent_age=0, first_delay=0, max_delay=0)
"""For the team's names. While its node is away, asking for them fails at once."""
PARALLEL_PAGES = 8
"""Pages that `dpip private list` requests from the team server at once."""


def choose_team(settings: Settings, databases: Databases) -> None:
    """Let only the team in the settings count: its stored rules, and the pages that it has sent.

    Call it before the routing table is read.
    """
    key = Invitation.parse(settings.team).key if settings.team else ""
    teams = Teams(databases.state)
    if key and teams.has_left():
        # The setting is back without `dpip join`. If it is lost later, the earlier `dpip leave`
        # must not end the new rules.
        with contextlib.suppress(DiskFull):
            log_joining(databases, Invitation.parse(settings.team).url, "the setting team")
    teams.choose(key)

    def is_trusted(sender: str) -> bool:
        return not sender.startswith(TEAM_SENDER) or sender == TEAM_SENDER + key

    # A full disk must not stop the node.
    forget_senders(databases.catalog, is_trusted).exception()


class TeamSource:
    """The team server as a source. On a node that is no member, `index` is None."""

    def __init__(self, foundation: Foundation) -> None:
        settings = foundation.settings
        self.index: TeamIndex | None = None
        if settings.team:
            client = TeamClient(Invitation.parse(settings.team), settings)
            self.index = index = TeamIndex(client, foundation.is_private)
            self.named = NamedSource(
                TEAM,
                index,
                PAGE_POLICY,
                files=index,
                url=index.url,
                check_access=index.check_access,
            )
        else:
            missing = NoInvitation()
            self.named = NamedSource(TEAM, missing, PAGE_POLICY, files=missing)

    @property
    def copies(self) -> list[TeamIndex]:
        """Who has copies of public pages and files."""
        return [] if self.index is None else [self.index]


class TeamService(Service, Explainer):
    """Both sides of a team. `key` returns the node's key once it has started.

    On a node that is no member, `index` and `membership` are None.
    """

    def __init__(
        self,
        core: NodeCore,
        source: TeamSource,
        guard: GuardService,
        identity_tokens: IdentityTokens,
        key: Callable[[], Awaitable[PrivateKey]],
    ) -> None:
        self._core = core
        self._guard = guard
        self._state = core.stored.state
        self._identity_tokens = identity_tokens
        self._node_key = key
        self._team_key: PrivateKey | None = None
        self.members = (
            SharedMembers(core.stored, core.stop)
            if self._state.is_in_postgres
            else Members(core.stored.catalog, core.stop)
        )
        self._issuer = RulesIssuer(core, guard)
        self._server = TeamServer(core, identity_tokens, self._issuer, self.members, self._key)
        # Members believe only what the team server has signed, so it signs refusals too.
        self.routes = [
            Route(
                protocol.PATH,
                POST,
                Access.OWN_CREDENTIALS,
                self._endpoint,
                refuses_credentials=True,
            )
        ]
        self.admin_handlers = [
            TEAM_KEY.handled_by(self.key_id),
            TEAM_STATUS.handled_by(self.status),
            WHO_HAS.handled_by(self.who_has),
            MEMBERS.handled_by(self.about_members),
            TEAM_ATTENTION.handled_by(self._attention),
            TEAM_PACKAGES.handled_by(self._packages),
            TEAM_OVERVIEW.handled_by(self.current_overview),
            core.changes.operation(recovery.resume_team),
            core.changes.operation(log_joining),
            core.changes.operation(leave_team),
            core.changes.operation(forget_server),
            core.changes.operation(removals.remove_person),
            core.changes.operation(removals.readmit_person),
        ]
        self.index = source.index
        self.membership: Membership | None = None
        self.before_packages: list[Callable[[], Awaitable[None]]] = []
        if self.index is not None:
            self.membership = Membership(
                self.index.client,
                Teams(core.stored.state),
                self._apply_rules,
                self.holdings_for_team,
                lambda: own_report(core.traffic.this_month(time.time())),
            )
            self.before_packages.append(self.membership.require_rules)

    async def _apply_rules(self) -> None:
        await asyncio.to_thread(self._core.defaults.reload_public_hosts)
        await self._core.changes.reload_rules()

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

    async def reload(self) -> None:
        """Apply the rules that another machine of a shared home has got from the team."""
        settings = self._core.settings
        may_have_left = not settings.team and self._guard.policy.team_serial
        if not (self._core.stored.home.is_secondary or may_have_left):
            return
        # They may be those of a team that the home has left since.
        invitation = Invitation.parse(settings.team) if settings.team else None
        teams = Teams(self._core.stored.state)
        await asyncio.to_thread(teams.choose, invitation.key if invitation else "")
        if invitation is not None:
            await asyncio.to_thread(adopt_rules_of_primary, teams, invitation)
        await self._apply_rules()
        if self.membership is not None:
            await self.membership.reload()

    def start(self, url: str) -> None:
        """Start the background tasks."""
        supervisor = self._core.supervisor
        supervisor.start(
            "members of the team", self._save_members_and_retry_rules, every=SAVE_INTERVAL
        )
        if self._state.is_in_postgres:
            supervisor.start(
                "servers of the team", self._work_with_other_servers, every=EXCHANGE_INTERVAL
            )
        if self.membership is not None:
            supervisor.start("rules of the team", self.membership.follow)
        if self.index is not None and is_from_sign_in(self.index.client.invitation):
            renew = partial(self._renew_access, self.index.client)
            supervisor.start("renewal of access", renew, every=CHECK_INTERVAL)

    async def _renew_access(self, client: TeamClient) -> None:
        await client.renewal.renew_if_due()
        problem = client.renewal.problem(reaches_server=client.is_connected)
        self._core.problems.note("renewal of access", problem)

    async def aclose(self) -> None:
        """Save who was seen, and close the connection to the team server."""
        await self.members.save()
        if self.membership is not None:
            await self.membership.aclose()
        if self.index is not None:
            await self.index.client.aclose()

    async def status(self) -> TeamStatus | None:
        """Ask the team server for the rules, and return what `_member_of` does."""
        if self.membership is not None:
            await self.membership.refresh()
        return await self._member_of()

    async def _packages(self) -> TeamPackages:
        """Return the team's `files` as rows, and the projects whose pages are `unavailable`."""
        if self.membership is not None:
            await self.membership.refresh()
        sources = self._core.index.routes().names
        names = sorted(name for name in sources if sources[name] == TEAM)
        slots = asyncio.Semaphore(PARALLEL_PAGES)
        unavailable = []

        async def rows_of(name: str) -> list[PrivateFileRow]:
            try:
                async with slots:
                    page = await self._core.pages.of_source(TEAM).get(PageRequest(name))
                    return [
                        file_row(name, file, "the team") for file in (await page.decode()).files
                    ]
            except ProjectNotFound:
                return []  # The name is only reserved.
            except DpipError:
                unavailable.append(project_of(name))
                return []

        files = [row for rows in await asyncio.gather(*map(rows_of, names)) for row in rows]
        return {"files": files, "unavailable": sorted(unavailable)}

    async def _attention(self) -> TeamAttention:
        core = self._core
        facts = await asyncio.to_thread(recovery.attention, core.stored.state, core.settings)
        if servers := await self._listed_servers():
            facts["servers"] = about_servers(servers)
        return facts

    async def _listed_servers(self) -> list[ListedServer]:
        with contextlib.suppress(DatabaseUnavailable):  # That is a known problem.
            return await asyncio.to_thread(self._state.listed_servers)
        return []

    async def _member_of(self) -> TeamStatus | None:
        """Return what commands say about the team (`status.py`); None if this is no member."""
        if self.membership is None or self.index is None:
            return None
        overridden = await asyncio.to_thread(self._core.stored.state.overridden)
        name = short_line(self._guard.policy.team.name)
        signed_in = await asyncio.to_thread(self.index.client.renewal.describe)
        return {
            **self.membership.describe(),
            "name": name,
            "overridden": overridden,
            "signed_in": signed_in,
        }

    def _removed_people(self) -> list[VerifiedIdentity]:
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
        valid = {token.name for token in tokens if token.expires is None or token.expires > now}
        valid |= await self._identity_tokens.names_with_access()
        return members_of(contacts, await self._issuer.serial(), valid, time.time())

    async def about_members(self) -> str | None:
        """Return the members in one line, for `dpip status`; None without any."""
        members = await self.listed_members()
        return about_members(members) if members else None

    async def overview(self) -> TeamOverview:
        """Return all that this node knows of its team. No other node is asked."""
        core, members = self._core, await self.listed_members()
        return TeamOverview(
            member_of=await self._member_of(),
            members=members,
            removed=await asyncio.to_thread(self._removed_people),
            servers=await self._listed_servers(),
            recovery=await asyncio.to_thread(recovery.pending, core.stored.state),
            savings=savings_of(core.traffic.this_month(time.time()), members),
            rules=RuleSummary.of(self._guard.policy, core.index.routes().patterns()),
            public_hosts=core.defaults.public_hosts.entries,
        )

    async def current_overview(self) -> TeamOverview:
        """Return `overview`; on a member, after it has asked for the rules."""
        if self.membership is not None:
            await self.membership.refresh()
        return await self.overview()

    async def holdings_for_team(self, subject: Subject) -> list[Holding]:
        """Return the copies that the team may know of: not those of this home's own names."""
        is_of_team = subject.name and self._guard.guard.source_of(subject.name) == TEAM
        if not is_of_team and await asyncio.to_thread(self._guard.is_private, subject):
            return []
        return await self._guard.holdings(subject)

    async def who_has(self, subject: str) -> TeamHoldings:
        """Return the copies here and at the members of this node's team, and who did not answer."""
        wanted = Subject.parse(subject)
        of_members = await self.members.who_has(
            str(wanted), self._core.settings.timeouts.running_jobs
        )
        answers = {f"member {name}": answer for name, answer in of_members.items()}
        unanswered = {who: answer for who, answer in answers.items() if isinstance(answer, str)}
        answers = {"": await self._guard.holdings(wanted), **dict(sorted(answers.items()))}
        copies = [
            holding.as_dict(who)
            for who, answer in answers.items()
            if not isinstance(answer, str)
            for holding in answer
        ]
        return {
            "copies": copies,
            "answered": len(answers) - len(unanswered),
            "unanswered": unanswered,
        }

    def improve(self, refusal: Refusal) -> Refusal:
        """Return the refusal of one of the team's names, with what to do about it."""
        name, index = refusal.project, self.index
        if index is None or self._core.index.routes().source_of(name) != TEAM:
            return refusal
        if not index.client.is_connected:
            message = f"{name} comes only from the team server, but {refusal.message}"
            return replace(refusal, message=message)
        return refusal

    def _endpoint(self, _: View) -> Endpoint:
        return self._server.answer
