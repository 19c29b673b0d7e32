"""`dpip block` makes and lifts blocks. `dpip rules allow` exempts a release from the cooldown.

Rules need no node. A running node has applied them when the command returns.
"""

from __future__ import annotations

import shlex
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.invitation import Invitation
from dpip.base.packages.popular_names import PROJECTS
from dpip.base.secrets.url_secrets import show_in_full
from dpip.base.times import moment
from dpip.base.units import parse_duration
from dpip.cli.arguments import PACKAGE_HELP, add_json
from dpip.cli.output import print_result
from dpip.client.node import changes
from dpip.features.guard.answers import IS_PRIVATE
from dpip.features.guard.commands.subjects import typed_subject
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.policy.store import RuleLog, add_ruling
from dpip.features.guard.rules import (
    MAX_REASON,
    Action,
    Notice,
    RuleEntry,
    Subject,
    short_line,
)
from dpip.home import Home
from dpip.ipc.admin import Admin
from dpip.store.databases import Databases
from dpip.store.state import restores

if TYPE_CHECKING:
    import argparse
    from pathlib import Path


WHY_HELP = "The reason, which is logged and shown to clients"


def add_arguments_for(command: str, parser: argparse.ArgumentParser) -> None:
    """Declare the options of one of this module's commands."""
    add = parser.add_argument
    if command == "allow":
        parser.set_defaults(rule_action=Action.ALLOW)
        add("subjects", metavar="NAME==VERSION", nargs=1, help="The release")
        text = "How long the exception lasts, such as 12h (default: 3d); 0 ends it"
        add("--for", dest="duration", metavar="DURATION", default="3d", help=text)
        add("--why", metavar="TEXT", required=True, help=WHY_HELP)
    else:
        parser.set_defaults(rule_action=Action.BLOCK)
        add("subjects", metavar="PACKAGE", nargs="+", help=PACKAGE_HELP)
        add("--why", metavar="TEXT", default="", help=f"{WHY_HELP}; required, except with --undo")
        text = "Lift a block that was made on this node"
        add("--undo", dest="rule_action", action="store_const", const=Action.UNBLOCK, help=text)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Add a rule entry about each subject, after checking all of them. Raises UsageError."""
    loaded = settings.load()
    home = loaded.home
    rule_entries = [_rule_entry(args.rule_action, text, args, home) for text in args.subjects]
    lines = [
        line for entry in rule_entries for line in _add(entry, home, is_member=bool(loaded.team))
    ]
    if loaded.team:
        url = Invitation.parse(loaded.team).url
        note = f"This applies on this machine only. For the whole team, run it on {url}."
        lines.insert(1, note)
    show_in_full(args.why)
    print_result(msgspec.to_builtins(rule_entries), *lines, as_json=args.json, is_prose=True)
    return 0


def _rule_entry(action: Action, text: str, args: argparse.Namespace, home: Path) -> RuleEntry:
    # Any block that exists can be lifted, however it is spelt.
    subject = Subject.parse(text) if action is Action.UNBLOCK else typed_subject(text)
    why, now, until = short_line(args.why), time.time(), None
    if not why and action is not Action.UNBLOCK:
        raise UsageError("a reason is required", hint="add --why TEXT; clients are shown it")
    if len(why) > MAX_REASON:
        raise UsageError(f"--why needs a reason of at most {MAX_REASON} characters")
    if action is Action.ALLOW:
        if not subject.version or subject.is_range:
            hint = "to exempt a whole project, add it to the setting cooldown_exceptions"
            raise UsageError("name one release: NAME==VERSION", hint=hint)
        until = now + parse_duration(args.duration)
    if action is Action.UNBLOCK:
        _check_blocked(subject, home)
    return RuleEntry(action, subject, why, changes.user_name(), now, until)


def _check_blocked(subject: Subject, home: Path) -> None:
    """Raise UsageError unless this home has blocked exactly this subject."""
    own = [each.subject for each in _blocks(home) if not each.issuer]
    if any(each.key == subject.key for each in own):
        return
    if similar := [str(each) for each in own if subject.name and each.name == subject.name]:
        hint = f"name a block as it was made: {', '.join(map(repr, similar))}"
        raise UsageError(f"this node has no block of exactly {subject}", hint=hint)
    hint = "see `dpip rules`; a block or a quarantine can only be lifted where it was made"
    raise UsageError(f"this node has not blocked {subject}", hint=hint)


def _add(entry: RuleEntry, home: Path, *, is_member: bool) -> list[str]:
    action, subject, until = entry.action, entry.subject, entry.until
    changes.change(home, add_ruling, ruling=msgspec.to_builtins(entry))
    lines = [f"{action.capitalize()}ed {subject}" + (f" until {moment(until)}" if until else "")]
    # On a member, a line about members would read as if the team got the rule.
    if action is not Action.ALLOW and not is_member:
        with Databases(home) as databases:
            is_restored = restores.is_waiting(databases.state)
            has_other_servers = databases.state.is_in_postgres
        if is_restored:
            lines.append("This node was restored: members get this only after `dpip team resume`.")
        elif (admin := Admin.find(home)) is None:
            lines.append(
                "This is in the team's database, and applies on all servers that reach it."
                if has_other_servers
                else f"No node is running on {home}: members and peers get this after"
                " `dpip node start`."
            )
        elif action is Action.BLOCK and admin.get(IS_PRIVATE, subject=subject):
            lines.append(
                "Only members and other token holders are told, because the file is not known to be"
                " public."
                if subject.sha256
                else "Only members and other token holders are told, because the package is private"
                " or share_upstream is off."
            )
    if action is Action.BLOCK:
        shown = shlex.quote(str(subject))
        lines.append(
            f"Installed copies are not removed. Find them with `dpip rules who-has {shown}`."
        )
        if subject.name and not _is_known(subject.name, home):
            sys.stderr.write(f"warning: this node has never seen {subject.name}; is it misspelt?\n")
    elif remaining := _remaining_block(subject):
        # A block of the team comes before an exception, and outlasts the end of our own block.
        lines[0] = f"Saved, but this does not make {subject} available"
        lines.append(remaining.message)
    return lines


def _remaining_block(subject: Subject) -> Notice | None:
    """Return why a node would still refuse a subject: a block, a feed or a quarantine."""
    loaded = settings.load()
    with Databases(loaded.home) as databases:
        policy = GuardPolicy(loaded, databases.state)
        guard = Guard(
            policy, databases.catalog, databases.routes().source_of, lambda: loaded.index_url or ""
        )
        return guard.rules(subject.name).block(subject.version, "", subject.sha256)


def _is_known(name: str, home: Path) -> bool:
    """Return whether a home has seen a project. Asking an index could reveal a private name."""
    if name in PROJECTS:
        return True
    with suppress(DpipError), Databases(home) as databases:
        if Home(home).catalog.exists() and (
            databases.catalog.known_files(name) or databases.catalog.indexes_with_files(name)
        ):
            return True
        if name in databases.routes().patterns():
            return True
        return databases.state.is_in_postgres and _may_be_in_bucket(name, databases)
    return False


def _may_be_in_bucket(name: str, databases: Databases) -> bool:
    """Return False if it is certain that no server of the team has stored a project."""
    from dpip.store.page_entries import PageEntries  # noqa: PLC0415 - obstore is optional

    with suppress(DpipError, OSError):
        return bool(PageEntries(settings.load(), databases.state).names(name))
    return True


def _blocks(home: Path) -> list[RuleEntry]:
    with Databases(home) as databases:
        return [each for each in RuleLog(databases.state).latest() if each.action is Action.BLOCK]
