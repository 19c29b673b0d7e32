"""What commands say about the team of a home.

The facts are a `TeamStatus`, which the member's node makes from `Membership.describe`. The
commands `status` and `doctor` print all of it with `--json`, and else a `team_field`.
"""

from __future__ import annotations

__lazy_modules__ = ["dpip.features.team.stored_rules"]

import os
import sys
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.times import moment
from dpip.cli.additions import DoctorReport, StatusReport
from dpip.cli.output import Field, lines_of
from dpip.client.node.link import NodeLink
from dpip.features.team.stored_rules import SETTING_LOST, SETTING_LOST_HINT
from dpip.home import Home
from dpip.ipc.admin import Admin, AdminQuery
from dpip.store.state.restores import RESUME_HINT, WAITING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.team.answers import TeamAttention, TeamContact, TeamFacts, TeamStatus
    from dpip.settings import Settings

VARIABLE = "DPIP_TEAM"
MAX_NAMED = 10
OLD_RULES = 1800.0
"""Seconds after which each install mentions that the team server cannot be reached."""

TEAM_STATUS: AdminQuery[TeamStatus | None] = AdminQuery("team")
MEMBERS: AdminQuery[str | None] = AdminQuery("members")
TEAM_ATTENTION: AdminQuery[TeamAttention] = AdminQuery("team_attention")


class NoTeamRules(DpipError):
    """The node belongs to a team, but has never received its rules."""

    slug = "no-team-rules"
    exit_code = 6


def ensure_current(settings: Settings) -> NodeLink:
    """Return a link to the node of `ensure_running`; on a member, after it has asked for rules.

    Raises the errors of `ensure_running` and `require_rules`.
    """
    link = NodeLink(settings)
    require_rules(settings, link)
    return link


def require_rules(settings: Settings, link: NodeLink) -> None:
    """Have the node of a member ask for the team's rules, and warn if they cannot be had.

    Raises NoTeamRules if it has never received any, InvitationRefused and InvitationMissing.
    """
    admin = link.admin
    if not settings.team:
        if admin.get(TEAM_ATTENTION).get("lacks_team_setting"):
            from dpip.features.team.sources import InvitationMissing  # noqa: PLC0415 - slow

            raise InvitationMissing(SETTING_LOST)
        return
    team = admin.get(TEAM_STATUS)
    if team is None or (problem := team["problem"]) is None:
        return
    if _is_refused(team):
        from dpip.features.team.client import InvitationRefused  # noqa: PLC0415 - slow

        raise InvitationRefused(problem["message"], hint=problem["hint"])
    if team["age"] is None:
        message = f"the rules of the team are not known yet: {problem['message']}"
        raise NoTeamRules(message, hint=problem["hint"])
    # A laptop is often away for a moment. A CI runner is not, and its log is all that anybody sees.
    is_runner = bool(os.environ.get(VARIABLE))
    if is_runner or problem["error"] != "team-unreachable" or team["age"] > OLD_RULES:
        sys.stderr.write(f"dpip: warning: {problem['message']}; {rules_age(team)}\n")


def _is_refused(team: TeamContact) -> bool:
    return team["problem"] is not None and team["problem"]["error"] == "invitation-refused"


def team_status(admin: Admin) -> StatusReport:
    """Ask a node about its team, for `dpip status`. `team` and `members` may be None."""
    facts: TeamFacts = {"team": admin.get(TEAM_STATUS), "members": admin.get(MEMBERS)}
    facts = {**facts, **admin.get(TEAM_ATTENTION)}
    status = ""
    if _is_waiting(facts):
        # For `/readyz` it is only degraded: a load balancer must let members return their rules.
        status = "waiting"
    return StatusReport(facts, status_fields(facts), status, has_team=bool(facts["team"]))


def _is_waiting(facts: TeamAttention) -> bool:
    recovery = facts.get("recovery")
    return recovery is not None and recovery["is_waiting"]


def status_fields(facts: TeamFacts) -> list[Field]:
    """Return the fields of `dpip status` about the team."""
    fields = [team_field(facts["team"])] if facts["team"] else []
    # A server that waits is among the known problems, which both commands show anyway.
    fields += attention_fields(facts | {"recovery": None} if _is_waiting(facts) else facts)
    servers: str | None = facts.get("servers")
    if servers:
        fields.append(Field("servers", f"{servers} (see `dpip team`)"))
    members: str | None = facts.get("members")
    if members:
        fields.append(Field("members", f"{members} (see `dpip team`)"))
    return fields


def examine_team(settings: Settings) -> DoctorReport:
    """Return the state of the team for `dpip doctor`. Starts the node, which asks the team's."""
    from dpip.features.team.recovery import attention  # noqa: PLC0415 - installs do not need it
    from dpip.store.databases import Databases  # noqa: PLC0415 - the same

    team = None
    if settings.team:
        team = NodeLink(settings).admin.get(TEAM_STATUS)
    facts: TeamFacts = {"team": team}
    if Home(settings.home).has_state():
        with Databases(settings.home) as databases:
            facts = {**facts, **attention(databases.state, settings)}
    has_failed = bool(attention_fields(facts))
    if team and (team["problem"] or team["unloaded_feeds"]):
        has_failed = True
    return DoctorReport(dict(facts), lines_of(status_fields(facts)), failed=has_failed)


def attention_fields(facts: TeamAttention, resume_hint: str = RESUME_HINT) -> list[Field]:
    """Return the fields about the facts of `recovery.attention`; none if nothing was lost."""
    fields = []
    lacks_setting: bool = facts.get("lacks_team_setting", False)
    if lacks_setting:
        fields.append(Field("team", SETTING_LOST, [f"hint: {SETTING_LOST_HINT}"]))
    if recovery := facts.get("recovery"):
        message = WAITING if recovery["is_waiting"] else "a member has returned more lost rules"
        fields.append(Field("restored", message, [f"hint: {resume_hint}"]))
    return fields


def team_field(team: TeamStatus) -> Field:
    """Return the team server, the age of its rules and any problem, for `status` and `doctor`."""
    details = []
    problem = team["problem"]
    if (person := team["signed_in"]) and not _is_refused(team):
        until = moment(person["expires"])
        details.append(f"signed in as {person['name']}; without a renewal, until {until}")
    if problem:
        details += [problem["message"], f"  hint: {problem['hint']}"]
    if team["unloaded_feeds"]:
        details += [
            "the server has not loaded its malware feed, so that feed blocks nothing",
            "  hint: ask its owner to run `dpip status` there",
        ]
    details += overridden_lines(team["overridden"])
    return Field("team", f"{team['url']} ({rules_age(team)})", details)


def overridden_lines(names: Sequence[str]) -> list[str]:
    """Return a line about own uploads and routes that the team's names replace, if any."""
    if not names:
        return []
    shown = ", ".join(names[:MAX_NAMED]) + (", …" if len(names) > MAX_NAMED else "")
    return [f"{shown}: these come from the team, not from this node's own uploads or routes"]


def rules_age(team: TeamContact) -> str:
    """Return how old a member's rules are, in words."""
    if _is_refused(team):
        return "it refuses this machine, so nothing is installed"
    if (age := team["age"]) is None:
        return "its rules are not known, so nothing is installed"
    if team["problem"] is None:
        return "its rules are current"
    return still_holding(age)


def still_holding(age: float) -> str:
    """Return in words that rules hold which were last confirmed some seconds ago."""
    units = (("day", 86400), ("hour", 3600), ("minute", 60))
    unit, seconds = next((each for each in units if age >= each[1]), ("second", 1))
    count = int(age // seconds)
    return f"its rules of {count} {unit}{'' if count == 1 else 's'} ago still apply"
