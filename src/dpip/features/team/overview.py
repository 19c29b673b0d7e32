"""What a node shows of its team, in `dpip team` and on the web page. Pure.

Each byte that the internet has not had to send is counted once. A member counts what it had itself,
or got from a peer. What it got from the team server, that node counts: as saved if it had the file.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec

from dpip import __version__
from dpip.base.units import counted, format_size
from dpip.cache.files.traffic import BytesBySource
from dpip.features.guard.policy.summary import RuleSummary  # noqa: TC001 - msgspec reads the type
from dpip.features.identity.rules import VerifiedIdentity  # noqa: TC001 - msgspec reads the type
from dpip.features.team.answers import TeamStatus  # noqa: TC001 - msgspec reads the type
from dpip.features.team.members import ALL_JOBS
from dpip.features.team.protocol import MemberReport
from dpip.features.team.recovery import Recovery  # noqa: TC001 - msgspec reads the type
from dpip.ipc.admin import AdminQuery
from dpip.store.state.listed_server import ListedServer  # noqa: TC001 - msgspec reads the type

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.team.members import Contact


class Member(msgspec.Struct, frozen=True):
    """A machine as the team server knows it. All but the first three fields are its own word.

    `last_contact` is in seconds since the epoch. `is_invited` is false once its invitation has
    expired or was revoked. For a sign-in, `invitation` is the name of the person or the trust rule.
    `has_current_rules` is None while the node issues no rules after a restore. The bytes are those
    of this month.
    """

    invitation: str
    is_invited: bool
    last_contact: float
    machine: str
    version: str
    has_current_rules: bool | None
    saved_bytes: int
    upstream_bytes: int

    @property
    def is_ci(self) -> bool:
        """Whether this stands for all CI jobs of an invitation or a trust rule."""
        return self.machine == ALL_JOBS

    @property
    def state(self) -> str:
        """Whether the rules reach it, in words."""
        if not self.is_invited:
            return "access ended"
        if self.has_current_rules is None:
            return "using its last rules"
        return "current" if self.has_current_rules else "outdated"


class TeamSavings(msgspec.Struct, frozen=True):
    """Bytes of this month, in UTC. `percent` is None before the first download."""

    saved_bytes: int
    upstream_bytes: int
    percent: int | None
    team_bytes: int = 0
    """What this node has got from its own team server."""

    @property
    def text(self) -> str:
        """The same in words."""
        if self.percent is None:
            return "no downloads this month"
        saved, rest = format_size(self.saved_bytes), format_size(self.upstream_bytes)
        text = f"{saved} saved this month ({self.percent} %); {rest} came from upstream"
        if self.team_bytes:
            text += f", and {format_size(self.team_bytes)} from the team server"
        return text


class TeamOverview(msgspec.Struct, frozen=True):
    """`member_of` is None unless the node is a member. A member may have members as well."""

    member_of: TeamStatus | None
    members: list[Member]
    savings: TeamSavings
    rules: RuleSummary
    public_hosts: tuple[str, ...]
    recovery: Recovery | None = None
    servers: list[ListedServer] = []
    """Empty unless the team has its state in PostgreSQL."""
    removed: list[VerifiedIdentity] = []
    """The people who may not sign in."""


TEAM_OVERVIEW: AdminQuery[TeamOverview] = AdminQuery(
    "team_overview", lambda value: msgspec.convert(value, TeamOverview)
)


def own_report(counters: Mapping[str, int]) -> MemberReport:
    """Return what a node says about itself, given `Traffic.this_month`."""
    own = BytesBySource.of(counters)
    return MemberReport(__version__, own.saved, own.upstream)


def members_of(
    contacts: Mapping[str, Contact],
    serial: int | None,
    invited_since: Mapping[str, float],
    now: float,
) -> list[Member]:
    """Return the members, first those that lack the rules with `serial`, last the uninvited.

    `invited_since` has the names with access, and the time of their oldest valid invitation.
    """
    members = []
    for label, contact in contacts.items():
        invitation, _, machine = label.partition(", ")
        report = contact.report
        # Its counters are those of the month in which it has reported them.
        is_of_this_month = time.gmtime(contact.at)[:2] == time.gmtime(now)[:2]
        # Each job gets the rules when it starts, and counts its bytes from zero.
        is_ci = machine == ALL_JOBS
        has_counters = is_of_this_month and not is_ci
        # A machine that was last seen before a new invitation was made still has the old one.
        is_invited = any(
            label.startswith(f"{name}, ") and contact.at >= since
            for name, since in invited_since.items()
        )
        member = Member(
            invitation=invitation,
            is_invited=is_invited,
            last_contact=contact.at,
            machine=machine,
            version=report.version,
            has_current_rules=None if serial is None else is_ci or contact.serial == serial,
            saved_bytes=report.saved_bytes if has_counters else 0,
            upstream_bytes=report.upstream_bytes if has_counters else 0,
        )
        members.append(member)
    members.sort(key=lambda each: (each.invitation, each.machine))
    return sorted(members, key=lambda each: (not each.is_invited, bool(each.has_current_rules)))


def savings_of(counters: Mapping[str, int], members: Sequence[Member]) -> TeamSavings:
    """Return what a node with these counters has saved, together with its members."""
    own = BytesBySource.of(counters)
    together = own._replace(
        cache=own.cache + sum(member.saved_bytes for member in members),
        upstream=own.upstream + sum(member.upstream_bytes for member in members),
    )
    return TeamSavings(together.saved, together.upstream, together.percent, together.team)


def about_members(members: Sequence[Member]) -> str:
    """Return how many members have the rules, as in "3 machines, 1 without the current rules"."""
    invited = [each for each in members if each.is_invited and not each.is_ci]
    if not invited:
        if any(each.is_invited for each in members):
            return "only CI jobs"
        return "none" if not members else "none with a valid invitation"
    if invited[0].has_current_rules is None:
        return f"{counted(len(invited), 'machine')}, waiting for this node"
    behind = sum(not each.has_current_rules for each in invited)
    rules = f"{behind:,} without" if behind else "with" if len(invited) == 1 else "all with"
    return f"{counted(len(invited), 'machine')}, {rules} the current rules"


def about_servers(servers: Sequence[ListedServer]) -> str:
    """Return how many servers there are, as in "3; not answering: dpip-2:4747"."""
    silent = [server.name for server in servers if server.is_silent]
    return f"{len(servers):,}" + (f"; not answering: {', '.join(silent)}" if silent else "")
