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
from dpip.features.guard.answers import PRIVATE_SUBJECTS
from dpip.features.guard.commands.subjects import typed_subject
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.policy.store import RuleLog, add_rulings
from dpip.features.guard.rules import (
    MAX_REASON,
    Action,
    Notice,
    RuleEntry,
    Subject,
    short_line,
)
from dpip.ipc.admin import ask_if_running
from dpip.store.databases import Databases
from dpip.store.state import restores
from dpip.store.state.shared_database import driver

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence
    from pathlib import Path

    from dpip.settings import Settings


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
    action: Action = args.rule_action
    typed = (_rule_entry(action, text, args) for text in args.subjects)
    rule_entries = list({entry.subject.key: entry for entry in typed}.values())
    subjects = [entry.subject for entry in rule_entries]
    if action is Action.UNBLOCK:
        _check_blocked(subjects, home)
    changes.change(home, add_rulings, rulings=msgspec.to_builtins(rule_entries))
    with Databases(home) as databases:
        # On a member, a line about members would read as if the team got the rule.
        is_spread = action is not Action.ALLOW and not loaded.team
        reach = _reach(action, subjects, databases) if is_spread else {}
        if action is Action.BLOCK:
            _warn_of_unknown(subjects, databases)
        remaining = {} if action is Action.BLOCK else _remaining_blocks(subjects, loaded, databases)
    # What holds for all subjects is said once, because a list can have thousands.
    notes = list(set(reach.values()))
    is_common = len(notes) == 1 and len(reach) == len(subjects)
    own_reach = {} if is_common else reach
    lines = [
        line
        for entry in rule_entries
        for line in _lines(entry, own_reach.get(entry.subject), remaining.get(entry.subject))
    ]
    if is_common:
        lines += notes
    if action is Action.BLOCK:
        shown = shlex.quote(str(subjects[0])) if len(subjects) == 1 else "PACKAGE"
        lines.append(
            f"Installed copies are not removed. Find them with `dpip rules who-has {shown}`."
        )
    if loaded.team:
        url = Invitation.parse(loaded.team).url
        note = f"This applies on this machine only. For the whole team, run it on {url}."
        lines.insert(1, note)
    show_in_full(args.why)
    print_result(msgspec.to_builtins(rule_entries), *lines, as_json=args.json, is_prose=True)
    return 0


def _rule_entry(action: Action, text: str, args: argparse.Namespace) -> RuleEntry:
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
    return RuleEntry(action, subject, why, changes.user_name(), now, until)


def _check_blocked(subjects: Sequence[Subject], home: Path) -> None:
    """Raise UsageError unless this home has blocked exactly these subjects."""
    own = [each.subject for each in _blocks(subjects, home) if not each.issuer]
    keys = {each.key for each in own}
    subject = next((each for each in subjects if each.key not in keys), None)
    if subject is None:
        return
    if similar := [str(each) for each in own if subject.name and each.name == subject.name]:
        hint = f"name a block as it was made: {', '.join(map(repr, similar))}"
        raise UsageError(f"this node has no block of exactly {subject}", hint=hint)
    hint = "see `dpip rules`; a block or a quarantine can only be lifted where it was made"
    raise UsageError(f"this node has not blocked {subject}", hint=hint)


def _lines(entry: RuleEntry, reach: str | None, remaining: Notice | None) -> list[str]:
    action, subject, until = entry.action, entry.subject, entry.until
    lines = [f"{action.capitalize()}ed {subject}" + (f" until {moment(until)}" if until else "")]
    if reach:
        lines.append(reach)
    if remaining:
        # A block of the team comes before an exception, and outlasts the end of our own block.
        lines[0] = f"Saved, but this does not make {subject} available"
        lines.append(remaining.message)
    return lines


def _reach(action: Action, subjects: Sequence[Subject], databases: Databases) -> dict[Subject, str]:
    """Return a sentence for each subject whose rule does not reach members and peers as usual."""
    home = databases.home.root
    if restores.is_waiting(databases.state):
        line = "This node was restored: members get this only after `dpip team resume`."
        return dict.fromkeys(subjects, line)
    blocked = list(map(str, subjects)) if action is Action.BLOCK else []
    private = ask_if_running(home, lambda admin: admin.post(PRIVATE_SUBJECTS, subjects=blocked))
    if private is None:
        line = (
            "This is in the team's database, and applies on all servers that reach it."
            if databases.state.is_in_postgres
            else f"No node is running on {home}: members and peers get this after"
            " `dpip node start`."
        )
        return dict.fromkeys(subjects, line)
    only = "Only members and other token holders are told, because"
    private_subjects = set(private)
    return {
        subject: f"{only} the file is not known to be public."
        if subject.sha256
        else f"{only} the package is private or share_upstream is off."
        for subject in subjects
        if str(subject) in private_subjects
    }


def _remaining_blocks(
    subjects: Sequence[Subject], loaded: Settings, databases: Databases
) -> dict[Subject, Notice | None]:
    """Return why a node would still refuse each subject: a block, a feed or a quarantine."""
    policy = GuardPolicy(loaded, databases.state, names={each.name for each in subjects})
    guard = Guard(
        policy, databases.catalog, databases.routes().source_of, lambda: loaded.index_url or ""
    )
    return {each: guard.rules(each.name).block(each.version, "", each.sha256) for each in subjects}


def _warn_of_unknown(subjects: Sequence[Subject], databases: Databases) -> None:
    """Warn of projects that the home has never seen. Asking an index could reveal a private one."""
    routed: set[str] = set()
    with suppress(DpipError):
        routed = set(databases.routes().patterns())
    names = dict.fromkeys(each.name for each in subjects if each.name)
    if unknown := [x for x in names if x not in routed and not _is_known(x, databases)]:
        question = "is it misspelt?" if len(unknown) == 1 else "are they misspelt?"
        sys.stderr.write(f"warning: this node does not know {', '.join(unknown)}; {question}\n")


def _is_known(name: str, databases: Databases) -> bool:
    if name in PROJECTS:
        return True
    with suppress(DpipError):
        if databases.home.catalog.exists() and (
            databases.catalog.known_files(name) or databases.catalog.indexes_with_files(name)
        ):
            return True
        if databases.state.is_in_postgres:
            return driver().may_have_project(databases.home.root, name)
    return False


def _blocks(subjects: Sequence[Subject], home: Path) -> list[RuleEntry]:
    with Databases(home) as databases:
        entries = RuleLog(databases.state).latest({each.name for each in subjects})
    return [each for each in entries if each.action is Action.BLOCK]
