"""Adds the team feature to a running node: routes, tasks and admin API.

In a team, one node is the *team server*. The other nodes, its *members*, follow its rules, such as
blocks and the cooldown, and get private packages from it. A node can have both roles: it may be a
member of a team (`as_member.py`), and it is the server of the nodes that it has invited
(`as_server.py`). `TeamService` combines the two roles, and `compose.py` adds it to the node.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from dpip.base.http.invitation import Invitation
from dpip.features.guard.answers import DISMISS, WHO_HAS
from dpip.features.guard.policy.summary import RuleSummary
from dpip.features.private.answers import TEAM_PACKAGES, TeamPackages
from dpip.features.team import recovery, removals
from dpip.features.team.answers import TEAM_KEY, TeamStatus
from dpip.features.team.as_member import (
    MemberRole,
    TeamSource,
    apply_team_rules,
    list_team_packages,
)
from dpip.features.team.as_server import ServerRole
from dpip.features.team.membership import adopt_rules_of_primary
from dpip.features.team.overview import TEAM_OVERVIEW, TeamOverview, savings_of
from dpip.features.team.sources import InvitationMissing
from dpip.features.team.status import MEMBERS, TEAM_ATTENTION, TEAM_STATUS
from dpip.features.team.stored_rules import (
    SETTING_LOST,
    Teams,
    forget_server,
    leave_team,
    log_joining,
)
from dpip.node.interfaces.explainer import Explainer
from dpip.node.interfaces.service import Service

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.features.guard.service import GuardService
    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.features.team.denied import ReadDenied
    from dpip.features.team.members import Members
    from dpip.node.core import NodeCore
    from dpip.node.interfaces.explainer import Refusal
    from dpip.simple.repository import UpstreamUnavailable
    from koinode.signing import PrivateKey


class TeamService(Service, Explainer):
    """Runs this node as a team server and, if it has joined a team, as a member.

    As a `Service`, it is started, reloaded and closed with the node. As an `Explainer`, it adds
    advice to the reason that a user gets for a failed command.

    `guard` holds the blocks and the cooldown. `key` returns the node's signing key once the node
    has started. If the node has not joined a team, `as_member` and `index` (the team server's
    index) are None.
    """

    def __init__(
        self,
        core: NodeCore,
        source: TeamSource,
        guard: GuardService,
        identity_tokens: IdentityTokens,
        key: Callable[[], Awaitable[PrivateKey]],
        *,
        read_denied: ReadDenied,
        members: Members | None = None,
    ) -> None:
        self._core = core
        self._guard = guard
        self.index = source.index
        self.as_server = ServerRole(core, guard, identity_tokens, key, read_denied, members=members)
        self.as_member: MemberRole | None = None
        self.before_packages: list[Callable[[], Awaitable[None]]] = []
        """Checks that the node awaits before it serves any page or file."""
        if source.index is not None:
            self.as_member = MemberRole(core, source.index, guard)
            self.before_packages.append(self.as_member.membership.require_rules)
        core.rule_checks.add_standing(self._require_membership)
        self.routes = [self.as_server.route]
        # The queries and changes that dpip's commands can send to the node. `operation` wraps a
        # function that changes the stored state, and reloads the rules after it.
        self.admin_handlers = [
            TEAM_KEY.handled_by(self.as_server.key_id),
            WHO_HAS.handled_by(self.as_server.who_has),
            DISMISS.handled_by(self.as_server.dismiss),
            MEMBERS.handled_by(self.as_server.about_members),
            TEAM_ATTENTION.handled_by(self.as_server.attention),
            TEAM_STATUS.handled_by(self.status),
            TEAM_PACKAGES.handled_by(self._packages),
            TEAM_OVERVIEW.handled_by(self.current_overview),
            core.changes.operation(recovery.resume_team),
            core.changes.operation(log_joining),
            core.changes.operation(leave_team, self._after_leaving),
            core.changes.operation(forget_server),
            core.changes.operation(removals.remove_person),
            core.changes.operation(removals.readmit_person),
        ]

    def _require_membership(self) -> None:
        """Raise an error if the node has a team's rules, but will get no newer ones."""
        if self.as_member is None:
            if self._guard.policy.team_serial:
                raise InvitationMissing(SETTING_LOST)
        elif (refusal := self.as_member.membership.refusal) is not None:
            raise refusal

    async def _after_leaving(self, _result: None) -> None:
        # A node that was started with DPIP_TEAM stays a member, and must not go on without rules.
        if self.as_member is not None:
            self.as_member.membership.forget_rules()

    def start(self, url: str) -> None:
        """Start the background tasks of the server role and, on a member, of the member role."""
        self.as_server.start()
        if self.as_member is not None:
            self.as_member.start()

    async def aclose(self) -> None:
        """Save when each member was last seen, and close the connection to the team server."""
        await self.as_server.aclose()
        if self.as_member is not None:
            await self.as_member.aclose()

    async def reload(self) -> None:
        """Apply the team's rules after another process has changed the node's stored state.

        Several machines can share one home. Only one of them, the *primary*, opens the home's
        databases. The others, the *secondaries*, take the team's rules over from the primary.
        """
        settings = self._core.settings
        # A reload is needed only on a secondary, or if the node may have left its team: the setting
        # `team` is empty, but a team's rules are still loaded (their serial is not 0).
        may_have_left = not settings.team and bool(self._guard.policy.team_serial)
        if not (self._core.stored.home.is_secondary or may_have_left):
            return
        # The state may have the rules of several teams. `choose` says whose rules apply.
        teams = Teams(self._core.stored.state)
        if settings.team:
            # The setting is the invitation, whose key identifies the team.
            invitation = Invitation.parse(settings.team)
            await asyncio.to_thread(teams.choose, invitation.key)
            await asyncio.to_thread(adopt_rules_of_primary, teams, invitation)
        else:
            # An empty key deactivates the team's rules, but only if `dpip leave` was run. A missing
            # setting is not enough, because the configuration file may just have been lost.
            await asyncio.to_thread(teams.choose, "")
        await apply_team_rules(self._core)
        if self.as_member is not None:
            await self.as_member.membership.reload()

    def improve(self, refusal: Refusal) -> Refusal:
        """Add advice to the reason for a failed request, if it was for a package of the team."""
        if self.as_member is None:
            return refusal
        return self.as_member.improve(refusal)

    def explain_outage(self, error: UpstreamUnavailable) -> UpstreamUnavailable:
        """Return the error for an outage, with a note if the team server is down too."""
        return error if self.as_member is None else self.as_member.explain_outage(error)

    async def overview(self) -> TeamOverview:
        """Return what this node knows about its team, without asking any other node."""
        core = self._core
        members = await self.as_server.listed_members()
        return TeamOverview(
            member_of=await self._membership_status(),
            members=members,
            removed=await asyncio.to_thread(self.as_server.removed_people),
            servers=await self.as_server.listed_servers(),
            recovery=await asyncio.to_thread(recovery.pending, core.stored.state),
            savings=savings_of(core.traffic.this_month(time.time()), members),
            rules=RuleSummary.of(self._guard.policy, core.index.routes().patterns()),
            public_hosts=core.defaults.public_hosts.entries,
        )

    async def current_overview(self) -> TeamOverview:
        """Fetch the team's current rules if this node is a member, and then return the overview."""
        await self._refresh_rules()
        return await self.overview()

    async def status(self) -> TeamStatus | None:
        """Fetch the team's rules and describe the membership; None if the node is not a member."""
        await self._refresh_rules()
        return await self._membership_status()

    async def _packages(self) -> TeamPackages:
        await self._refresh_rules()
        return await list_team_packages(self._core)

    async def _refresh_rules(self) -> None:
        if self.as_member is not None:
            await self.as_member.membership.refresh()

    async def _membership_status(self) -> TeamStatus | None:
        if self.as_member is None:
            return None
        return await self.as_member.describe()
