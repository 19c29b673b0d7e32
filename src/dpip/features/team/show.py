"""`dpip team`: the members of this node's team, or the team that it has joined; and all rules."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip import settings
from dpip.base.units import format_ago
from dpip.cli.arguments import add_json
from dpip.cli.output import Table, print_result
from dpip.client import control
from dpip.client.ipc.admin import Admin
from dpip.features.team.overview import TeamOverview, about_members
from dpip.features.team.status import team_lines
from dpip.home import Home

if TYPE_CHECKING:
    import argparse

_HEAD = ("invitation", "machine", "last contact", "version", "rules")
_STYLES = {"current": "green", "outdated": "bold yellow", "invitation ended": "dim"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Ask the node, which is started if necessary; returns the exit code."""
    loaded = settings.load()
    if Home(loaded.home).is_guest and control.serves_others(loaded.home):
        Home(loaded.home).require_keeper("the list of members")
    answer = Admin(loaded.home, control.ensure_running(loaded)).get("team_overview")
    if args.json:
        print_result(answer, as_json=True)
        return 0
    team = msgspec.convert(answer, TeamOverview)
    lines = team_lines(team.member_of) if team.member_of else []
    if team.members:
        lines.append(f"members: {about_members(team.members)}")
    elif not team.member_of:
        lines.append("members: none; `dpip invite` prints an invitation")
    lines.append(f"savings{'' if team.members else ' of this machine'}: {team.savings.text}")
    print_result(None, *lines, "", as_json=False, is_prose=True)
    if team.members:
        rows = [
            (one.invitation, one.machine, format_ago(one.last_contact), one.version, one.state)
            for one in team.members
        ]
        table = Table(_HEAD, rows, _STYLES)
        print_result(None, *table.lines(), as_json=False, table=table)
    hosts = f"public hosts: {', '.join(team.public_hosts) or 'none'}"
    gap = [""] if team.members else []
    print_result(None, *gap, *team.rules.lines(), hosts, as_json=False, is_prose=True)
    return 0
