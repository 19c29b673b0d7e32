"""A team in a running node: what the feature adds to the node's routes, tasks and admin API.

A node has two roles here. It may be a member of a team (`as_member.py`), and it is the server of
those whom it has invited (`as_server.py`). This module joins the two.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any

from dpip.base.invitation import Invitation
from dpip.features.guard.policy.summary import RuleSummary
from dpip.features.team import recovery, removals
from dpip.features.team.as_member import (
    MemberRole,
    TeamSource,
    apply_team_rules,
    list_team_packages,
)
from dpip.features.team.as_server import ServerRole
from dpip.features.team.membership import adopt_rules_of_primary
from dpip.features.team.overview import (
    TeamOverview,
    savings_of,
)
from dpip.features.team.stored_rules import Teams, forget_server, leave_team, log_joining
from dpip.node.interfaces.explainer import Explainer
from dpip.node.interfaces.service import Service

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.features.guard.service import GuardService
    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.node.admin.application import Operations
    from dpip.node.core import NodeCore
    from dpip.node.interfaces.explainer import Refusal
    from koinode.signing import PrivateKey


class TeamService(Service, Explainer):
    """Both roles in a team. `key` returns the node's key once it has started.

    On a node that is no member, `index` and `as_member` are None.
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
        self.index = source.index
        self.as_server = ServerRole(core, guard, identity_tokens, key)
        self.as_member: MemberRole | None = None
        self.before_packages: list[Callable[[], Awaitable[None]]] = []
        if source.index is not None:
            self.as_member = MemberRole(core, source.index, guard)
            self.before_packages.append(self.as_member.membership.require_rules)
        self.routes = [self.as_server.route]
        self.queries: Operations = {
            "key": self.as_server.key_id,
            "who_has": self.as_server.who_has,
            "members": self.as_server.about_members,
            "team_attention": self.as_server.attention,
            "team": self.status,
            "team_packages": self._packages,
            "team_overview": self.current_overview,
        }
        self.commands: Operations = {
            **core.changes.operation(recovery.resume_team),
            **core.changes.operation(log_joining),
            **core.changes.operation(leave_team),
            **core.changes.operation(forget_server),
            **core.changes.operation(removals.remove_person),
            **core.changes.operation(removals.readmit_person),
        }

    def start(self, url: str) -> None:
        """Start the background tasks."""
        self.as_server.start()
        if self.as_member is not None:
            self.as_member.start()

    async def aclose(self) -> None:
        """Save who was seen, and close the connection to the team server."""
        await self.as_server.aclose()
        if self.as_member is not None:
            await self.as_member.aclose()

    async def reload(self) -> None:
        """Apply the rules that another machine of a shared home has got from the team."""
        settings = self._core.settings
        may_have_left = not settings.team and self._guard.policy.team_serial
        if not (self._core.stored.home.is_secondary or may_have_left):
            return
        teams = Teams(self._core.stored.state)
        if settings.team:
            invitation = Invitation.parse(settings.team)
            await asyncio.to_thread(teams.choose, invitation.key)
            await asyncio.to_thread(adopt_rules_of_primary, teams, invitation)
        else:
            # The stored rules may be those of a team that the home has left since.
            await asyncio.to_thread(teams.choose, "")
        await apply_team_rules(self._core)
        if self.as_member is not None:
            await self.as_member.membership.reload()

    def improve(self, refusal: Refusal) -> Refusal:
        """Return the refusal of one of the team's names, with what to do about it."""
        if self.as_member is None:
            return refusal
        return self.as_member.improve(refusal)

    async def overview(self) -> TeamOverview:
        """Return all that this node knows of its team. No other node is asked."""
        core = self._core
        members = await self.as_server.listed_members()
        return TeamOverview(
            member_of=await self._member_of(),
            members=members,
            removed=await asyncio.to_thread(self.as_server.removed_people),
            servers=await self.as_server.listed_servers(),
            recovery=await asyncio.to_thread(recovery.pending, core.stored.state),
            savings=savings_of(core.traffic.this_month(time.time()), members),
            rules=RuleSummary.of(self._guard.policy, core.index.routes().patterns()),
            public_hosts=core.defaults.public_hosts.entries,
        )

    async def current_overview(self) -> TeamOverview:
        """Return `overview`; on a member, after it has asked for the rules."""
        await self._ask_for_rules()
        return await self.overview()

    async def status(self) -> dict[str, Any] | None:
        """Ask the team server for the rules, and describe the team; None if this is no member."""
        await self._ask_for_rules()
        return await self._member_of()

    async def _packages(self) -> dict[str, list[Any]]:
        await self._ask_for_rules()
        return await list_team_packages(self._core)

    async def _ask_for_rules(self) -> None:
        if self.as_member is not None:
            await self.as_member.membership.refresh()

    async def _member_of(self) -> dict[str, Any] | None:
        if self.as_member is None:
            return None
        return await self.as_member.describe()
