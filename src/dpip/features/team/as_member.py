"""A node as a member of a team: it follows the team's rules, and gets packages from its server."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, DpipError
from dpip.base.http.invitation import Invitation
from dpip.cache.files.fetchers import PlainHttpFiles
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.features.guard.rules import TEAM_ISSUER, Subject, short_line
from dpip.features.identity.client.renewal import CHECK_INTERVAL
from dpip.features.identity.protocol import is_from_sign_in
from dpip.features.private.packages import file_row
from dpip.features.team.client import InvitationRefused, TeamClient
from dpip.features.team.membership import Membership
from dpip.features.team.overview import (
    own_report,
)
from dpip.features.team.sources import NoInvitation, TeamIndex
from dpip.features.team.stored_rules import Teams, log_joining
from dpip.node.index.index import NamedSource
from dpip.node.interfaces.explainer import UNAVAILABLE
from dpip.simple.page import PageRequest
from dpip.simple.repository import NoResponse, ProjectNotFound
from dpip.simple.routing import TEAM, project_of
from dpip.store.catalog.senders import TEAM_SENDER, forget_senders
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from dpip.features.guard.inventory import Holding
    from dpip.features.guard.service import GuardService
    from dpip.features.private.answers import PrivateFileRow, TeamPackages
    from dpip.features.team.answers import TeamStatus
    from dpip.features.team.client import TeamError
    from dpip.node.core import NodeCore
    from dpip.node.foundation import Foundation
    from dpip.node.interfaces.explainer import Refusal
    from dpip.settings import Settings
    from dpip.simple.repository import UpstreamUnavailable
    from dpip.store.databases import Databases

PAGE_POLICY = FreshnessPolicy(max_age=1.0, max_absent_age=0, first_delay=0, max_delay=0)
"""For the team's names. While its node is away, asking for them fails at once."""
PARALLEL_PAGES = 8
"""Pages that `dpip private list` requests from the team server at once."""


def choose_team(settings: Settings, databases: Databases) -> None:
    """Let only the team in the settings count: its stored rules, and the pages that it has sent.

    Call it before the routing table is read.
    """
    key = ""
    if settings.team:
        key = Invitation.parse(settings.team).key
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
                files=index if index.url.startswith("https:") else PlainHttpFiles(index),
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


async def apply_team_rules(core: NodeCore) -> None:
    """Apply the team's rules as `state.db` now has them."""
    await asyncio.to_thread(core.defaults.reload_public_hosts)
    await core.changes.reload_rules()


class MemberRole:
    """What a node does and knows as a member. Only a node that has joined a team has one."""

    def __init__(self, core: NodeCore, index: TeamIndex, guard: GuardService) -> None:
        self._core = core
        self._client = index.client
        self._guard = guard
        self.membership = Membership(
            index.client,
            Teams(core.stored.state),
            partial(apply_team_rules, core),
            self._holdings_for_team,
            lambda: own_report(core.traffic.this_month(time.time())),
        )
        core.problems.include(self._refused_invitation)
        core.index.upstream.health.may_be_firewalled = lambda: index.client.problem is not None

    def start(self) -> None:
        """Start the background tasks."""
        supervisor = self._core.supervisor
        supervisor.start("rules of the team", self.membership.follow)
        if is_from_sign_in(self._client.invitation):
            supervisor.start("renewal of access", self._renew_access, every=CHECK_INTERVAL)

    def _refused_invitation(self) -> Problem | None:
        if not isinstance(
            refusal := self.membership.refusal or self._client.problem, InvitationRefused
        ):
            return None
        if self._client.renewal.failure is not None:
            return None  # `_renew_access` reports the cause.
        message = "The team server refuses this machine, so it serves no packages."
        return Problem("team", message, refusal.hint, refusal.message, is_degraded=True)

    async def aclose(self) -> None:
        """Close the connection to the team server."""
        await self.membership.aclose()
        await self._client.aclose()

    async def describe(self) -> TeamStatus:
        """Return what commands say about the team (`status.py`). The team server is not asked."""
        overridden = await asyncio.to_thread(self._core.stored.state.overridden)
        name = short_line(self._guard.policy.team.name)
        signed_in = await asyncio.to_thread(self._client.renewal.describe)
        return {
            **self.membership.describe(),
            "name": name,
            "overridden": overridden,
            "signed_in": signed_in,
            "unloaded_feeds": self._guard.policy.team.unloaded_feeds,
        }

    def improve(self, refusal: Refusal) -> Refusal:
        """Add to a refusal that the team server is down, if that explains it."""
        name = refusal.project
        if self._client.is_connected:
            return refusal
        problem = self._client.why_not()
        if self._core.index.routes().source_of(name) == TEAM:
            if refusal.is_missing:
                refusal = replace(refusal, message=problem.message, hint=problem.hint)
            message = f"{name} comes only from the team server, but {refusal.message}"
            return replace(refusal, message=message)
        is_outage = refusal.error in UNAVAILABLE and not self._core.settings.offline
        if is_outage and problem.message not in refusal.message:
            return replace(refusal, message=_with_problem(refusal.message, problem))
        return refusal

    def explain_outage(self, error: UpstreamUnavailable) -> UpstreamUnavailable:
        """Add to an error that the team server is down. A member may have no other source."""
        if error.is_of_team_server or self._client.is_connected or self._core.settings.offline:
            return error
        if not (isinstance(error, NoResponse) or self._core.index.upstream.health.is_down):
            return error  # An index has answered, and the tool may have to ask it again.
        explained = error.with_headers({})
        explained.message = _with_problem(error.message, self._client.why_not())
        explained.is_of_team_server = True
        return explained

    async def _renew_access(self) -> None:
        await self._client.renewal.renew_if_due()
        problem = self._client.renewal.problem(reaches_server=self._client.is_connected)
        self._core.problems.note("renewal of access", problem)

    async def _holdings_for_team(self, subject: Subject) -> list[Holding]:
        """Return the copies that the team may know of: not those of this home's own names."""
        holdings = await self._guard.holdings(subject)
        return await asyncio.to_thread(
            lambda: [holding for holding in holdings if self._concerns_team(holding, subject)]
        )

    def _concerns_team(self, holding: Holding, asked: Subject) -> bool:
        name, guard = holding.project, self._guard.guard
        if guard.source_of(name) == TEAM:
            return True
        if guard.is_public(name) and self._guard.guards.is_only_on_extra_index(name):
            # This may be the member's own package. But malware comes this way too, and the team
            # must be able to find what it has blocked.
            blocked = (each.subject for each in guard.policy.blocks if each.issuer == TEAM_ISSUER)
            return any(each.name == name or each == asked for each in blocked)
        return not self._guard.is_private_release(Subject(name, holding.version))


def _with_problem(message: str, problem: TeamError) -> str:
    # First, because tools may show only the beginning of a message.
    return f"{problem.message}; without it: {message}"


async def list_team_packages(core: NodeCore) -> TeamPackages:
    """Return the team's `files` as rows, and the projects whose pages are `unavailable`."""
    sources = core.index.routes().names
    names = sorted(name for name in sources if sources[name] == TEAM)
    slots = asyncio.Semaphore(PARALLEL_PAGES)
    unavailable = []

    async def rows_of(name: str) -> list[PrivateFileRow]:
        try:
            async with slots:
                page = await core.pages.of_source(TEAM).get(PageRequest(name))
                project = await page.decode()
        except ProjectNotFound:
            return []  # The name is only reserved.
        except DpipError:
            unavailable.append(project_of(name))
            return []
        return [file_row(name, file, "the team") for file in project.files]

    files = []
    for rows in await asyncio.gather(*map(rows_of, names)):
        files += rows
    return {"files": files, "unavailable": sorted(unavailable)}
