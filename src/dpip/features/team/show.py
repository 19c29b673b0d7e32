"""`dpip team`: the members of this node's team, or the team that it has joined; and all rules.

`dpip team resume` ends the wait of a server that was restored (`recovery.py`). A team with several
servers also lists those, and `dpip team forget` takes one that has crashed off that list.
"""

from __future__ import annotations

import shlex
import sys
from typing import TYPE_CHECKING

import msgspec

from dpip import settings
from dpip.base.units import format_ago, parse_duration
from dpip.cli.arguments import add_json
from dpip.cli.commands import config
from dpip.cli.output import Table, lines_of, print_result
from dpip.cli.text import printable
from dpip.client.node import changes, on_demand
from dpip.client.node.link import NodeLink
from dpip.client.node.servers import note_on_member
from dpip.features.private.commands import pointing_to_server
from dpip.features.team.overview import TEAM_OVERVIEW, Member, about_members
from dpip.features.team.recovery import pending, resume_team
from dpip.features.team.removals import readmit_person, remove_person
from dpip.features.team.status import attention_fields, team_field
from dpip.features.team.stored_rules import forget_server
from dpip.home import Home
from dpip.store.databases import Databases
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

_HEAD = ("name", "machine", "last contact", "version", "rules")
_HEAD_OF_SERVERS = ("server", "version", "age of rules", "rules")
_STYLES = {
    "current": "green",
    "outdated": "bold yellow",
    "not answering": "bold yellow",
    "ahead of the database": "bold yellow",
    "access ended": "dim",
}
_ABOUT_OUTDATED = (
    "note: an outdated machine may be switched off or out of reach, use an earlier invitation, or"
    " have left the team. It stays in this list for at least 30 days. `dpip team remove NAME` ends"
    " the access of all machines that use the invitation NAME"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    actions = parser.add_subparsers(dest="action", metavar="COMMAND")
    remove = actions.add_parser("remove", help="End a person's sign-in, invitations and tokens")
    text = "Such as alice@acme.example; or alice, which includes a token named alice/laptop"
    remove.add_argument("name", help=text)
    text = "Treat NAME as the claim sub at this issuer, even if that has never signed in"
    remove.add_argument("--issuer", default="", metavar="URL", help=text)
    remove.add_argument("--undo", action="store_true", help="Let the person sign in again")
    resume = actions.add_parser(
        "resume", help="After a restore: show what was lost, and send rules to members again"
    )
    forget = actions.add_parser("forget", help="Stop warning about a server that is gone for good")
    forget.add_argument("server", help="Its name in the list of servers, such as dpip-2:4747")
    add_json(parser, remove, resume, forget)


def run(args: argparse.Namespace) -> int:
    """Ask the node, which is started if necessary; returns the exit code."""
    loaded = settings.load()
    if args.action in {"resume", "forget"} or (args.action == "remove" and args.undo):
        note_on_member(loaded)
    if args.action == "remove":
        with pointing_to_server(loaded):
            _remove(loaded.home, args)
        return 0
    if args.action == "resume":
        _resume(loaded, as_json=args.json)
        return 0
    if args.action == "forget":
        changes.change(loaded.home, forget_server, name=args.server)
        print_result({"forgotten": args.server}, f"Forgot {args.server}", as_json=args.json)
        return 0
    if Home(loaded.home).is_secondary and on_demand.serves_others(loaded.home):
        Home(loaded.home).require_primary("the list of members")
    team = NodeLink(loaded).admin.get(TEAM_OVERVIEW)
    if args.json:
        print_result(msgspec.to_builtins(team), as_json=True)
        return 0
    lines = lines_of([team_field(team.member_of)]) if team.member_of else []
    if team.recovery:
        hint = "check this list, and then run `dpip team resume`"
        lines += lines_of(attention_fields({"recovery": team.recovery.as_dict()}, hint))
        lines += [*team.recovery.details(), ""]
    if team.members:
        lines.append(f"members: {about_members(team.members)}")
    elif not team.member_of:
        lines.append("members: none; `dpip invite` prints an invitation")
    if team.removed:
        lines.append(f"removed: {', '.join(person.name for person in team.removed)}")
    lines.append(f"savings{'' if team.members else ' of this machine'}: {team.savings.text}")
    print_result(None, *lines, "", as_json=False, is_prose=True)
    if team.servers:
        servers = [(one.name, one.version, one.age, one.state) for one in team.servers]
        table = Table(_HEAD_OF_SERVERS, servers, _STYLES)
        print_result(None, *table.lines(), as_json=False, table=table)
        print_result(None, "", as_json=False)
    if team.members:
        _print_members(team.members)
    hosts = f"public hosts: {', '.join(team.public_hosts) or 'none'}"
    gap = [""] if team.members else []
    print_result(None, *gap, *team.rules.lines(), hosts, as_json=False, is_prose=True)
    return 0


def _print_members(members: list[Member]) -> None:
    rows = [
        (one.invitation, one.machine, format_ago(one.last_contact), one.version, one.state)
        for one in members
    ]
    table = Table(_HEAD, rows, _STYLES)
    print_result(None, *table.lines(), as_json=False, table=table)
    if any(one.state == "outdated" for one in members):
        print_result(None, _ABOUT_OUTDATED, as_json=False, is_prose=True)


def _remove(home: Path, args: argparse.Namespace) -> None:
    arguments = {"name": args.name, "issuer": args.issuer, "user": changes.user_name()}
    if args.undo:
        result = changes.change(home, readmit_person, **arguments)
        lines = [f"{person['name']} may sign in again" for person in result["readmitted"]]
        print_result(result, *lines, as_json=args.json)
        return
    removed = changes.change(home, remove_person, **arguments)
    lines = [
        f"Removed {person['name']} ({person['subject']} at {person['issuer']})"
        for person in removed["removed"]
    ]
    lines += [f"Revoked {token['name']} ({token['id']})" for token in removed["revoked"]]
    print_result(removed, *map(printable, lines), as_json=args.json)
    if removed["is_unknown_subject"]:
        sys.stderr.write(
            "warning: nobody has signed in with this subject. Check that it is the claim sub, which"
            " at most providers is an ID, and not an address or a user name\n"
        )
    if removed["may_still_sign_in"] and (removed["removed"] or not removed["similar_people"]):
        where = "another of your providers or clients" if removed["removed"] else "your provider"
        sys.stderr.write(
            f"warning: if they have an account at {where}, they can still sign in\n"
            "hint: disable it there, or run `dpip team remove SUB --issuer URL`\n"
        )
    for person in removed["similar_people"]:
        sys.stderr.write(
            f"warning: {person['name']} can still sign in. If that is the same person, run"
            f" `dpip team remove {shlex.quote(person['name'])}`\n"
        )
    for token in removed["similar"]:
        sys.stderr.write(
            f"warning: the token {token['name']} is still valid. If it is theirs too, run"
            f" `dpip private token remove {token['id']}`\n"
        )


def _set_cooldown_again(loaded: settings.Settings, seconds: float) -> None:
    if seconds > parse_duration(settings_in_force(loaded).cooldown):
        config.update(loaded.home, "cooldown", f"{seconds:.0f}s")


def _resume(loaded: settings.Settings, *, as_json: bool) -> None:
    """Show what was lost, and end the wait. It needs neither a running node nor a member."""
    home = loaded.home
    with Databases(home) as databases:
        recovery = pending(databases.state)
    seen = msgspec.to_builtins(recovery)
    if recovery is None:
        changes.change(home, resume_team, seen=None, user=changes.user_name())
        lines = ["Nothing has changed: this node is not waiting after a restore"]
    else:
        Home(home).require_primary("this change")
        # Before the wait ends, so that no member gets rules without the cooldown.
        _set_cooldown_again(loaded, recovery.lost_cooldown)
        changes.change(home, resume_team, seen=seen, user=changes.user_name())
        # A server that had kept its later copy of the database has given up its cooldown only now.
        _set_cooldown_again(loaded, recovery.lost_cooldown)
        lines = [
            *recovery.details(),
            "Resumed: this node sends rules to its members again.",
            "Lost rules are also recovered from members that connect later.",
            "Repeat the lost uploads, yanks, deletions and invitations.",
            "Then check `dpip private token list`.",
        ]
    print_result({"recovery": seen}, *lines, as_json=as_json, is_prose=True)
