"""The commands about what the node has observed: `dpip rules explain`, `who-has` and `dismiss`.

They start the node if necessary.
"""

from __future__ import annotations

import os
import shlex
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.packages.file_arguments import refuse_file
from dpip.base.secrets.url_secrets import show_in_full
from dpip.base.times import moment
from dpip.cache.upstream_index import is_upstream, own_index_after_setup
from dpip.cli.arguments import PACKAGE_HELP, add_json
from dpip.cli.output import Progress, print_result
from dpip.client.node.link import NodeLink
from dpip.client.node.servers import note_on_member, note_only_here
from dpip.features.guard.answers import DISMISS, EXPLAIN, WHO_HAS
from dpip.features.guard.commands.subjects import typed_subject
from dpip.features.guard.copies.environments import (
    poetry_environments,
    remember_environments,
    used_environments,
)
from dpip.features.guard.rules import Subject, short_line
from dpip.installer.places import cache as launcher_cache
from dpip.ipc.admin import NODE_UPSTREAM
from dpip.simple.names import project_from_filename, version_in
from dpip.simple.repository import FileNotFound
from dpip.tools.uv import uv_tools

if TYPE_CHECKING:
    import argparse

    from dpip.features.guard.answers import HoldingJson
    from dpip.settings import Settings

Result = tuple[object, list[str]]
"""What `--json` prints, and the lines for people."""
PHRASES = {
    "stored": "stored as",
    "installed": "installed in",
    "removed": "gone from",
    "missing": "last seen, before its folder was moved or deleted, in",
    "downloaded": "downloaded by",
    "passed-on": "passed on to the node of",
    "dismissed": "dismissed:",
}
STATES = {
    "installed": "still installed",
    "downloaded": "only seen as a download",
    "dismissed": "dismissed",
    "gone": "gone",
    "stored": "only in the node's store",
}
NOT_SEEN = (
    "environments that only plain pip, uv or other tools have used, those of scripts in uv's cache,"
    " those of CI jobs that have not answered at once, containers, a member's own private names,"
    " and what a member has only from a URL or an extra index, unless the team blocks it;"
    " `dpip doctor` in a project adds its environment"
)


def add_arguments_for(command: str, parser: argparse.ArgumentParser) -> None:
    """Declare the options of one of this module's commands."""
    add = parser.add_argument
    parser.set_defaults(command=command)
    if command == "dismiss":
        add("subjects", metavar="PACKAGE", nargs="*", help="NAME, or NAME==VERSION for one release")
        add("--all", action="store_true", help="Dismiss all alarms, with the downloads they name")
    else:
        add("subject", metavar="PACKAGE", help=PACKAGE_HELP)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises FileNotFound and UsageError."""
    command = {"explain": _explain, "who-has": _who_has, "dismiss": _dismiss}[args.command]
    answer, lines = command(args, settings.load())
    print_result(answer, *lines, as_json=args.json, is_prose=True)
    return 0


def _explain(args: argparse.Namespace, loaded: Settings) -> Result:
    """Say why a release is served or not, with its alarms."""
    refuse_file(args.subject)
    subject, admin = _release_or_subject(args.subject), NodeLink(loaded).admin
    node = admin.node
    # With PIP_INDEX_URL, the name may be one that only a company's index should hear of.
    has_other_index = not is_upstream(loaded, node.url, admin.get(NODE_UPSTREAM))
    has_other_index |= own_index_after_setup(loaded) is not None
    explanation = admin.get(EXPLAIN, subject=subject, other_index="1" if has_other_index else "")
    groups: dict[tuple[str, str, str], list[str]] = {}
    for file in explanation["files"]:
        decision = f"{file['decision']} ({file['step']})" if file["step"] else file["decision"]
        group = groups.setdefault((decision, file["reason"], file["hint"]), [])
        group.append(f"  {file['filename']}")
    lines = [f"blocked: {explanation['blocked']}"] if explanation["blocked"] and not groups else []
    for (decision, reason, hint), files in groups.items():
        lines += [f"{decision}: {reason}", *files]
        if decision == "blocked":
            show_in_full(reason)
            shown = shlex.quote(str(subject))
            lines.append(f"  hint: find installed copies with `dpip rules who-has {shown}`")
        elif hint:
            lines.append(f"  hint: {hint}")
    lines += explanation["quarantines"]
    lines += [f"alarm ({alarm['kind']}): {alarm['message']}" for alarm in explanation["alarms"]]
    sources = [
        f"source: {each['source']}" + (f"; {each['remark']}" if each["remark"] else "")
        for each in explanation["sources"]
    ]
    if not lines:
        message = "\n".join([f"no file of {subject} is known", *sources])
        has_remark = any(each["remark"] for each in explanation["sources"])
        hint = "check the name and the version"
        raise FileNotFound(
            message, hint=f"if that is not the reason, {hint}" if has_remark else hint
        )
    return explanation, [*lines, *sources]


def _release_or_subject(text: str) -> Subject:
    """Take a file name for its release. It would be a valid name of a project too."""
    if name := project_from_filename(text):
        return Subject(name, version_in(text, name))
    return Subject.parse(text)


def _who_has(args: argparse.Namespace, loaded: Settings) -> Result:
    """Find the copies of a package. The node asks the members of its team."""
    subject = typed_subject(args.subject)
    admin = NodeLink(loaded).admin
    packed = Path(launcher_cache()).glob("packs/*")
    # The node lacks this shell's variables, which may name other folders.
    tools = [*uv_tools(os.environ).glob("*/"), *poetry_environments(os.environ)]
    remember_environments(loaded.home, [*used_environments((), os.environ), *packed, *tools])
    with Progress("asking the nodes"):
        holdings = admin.get(WHO_HAS, subject=subject)
    lines = []
    for holder in holdings["nodes"]:
        node = f"{holder['node']} on {holder['machine']} ({holder['url'] or 'this node'})"
        lines.append(f"{short_line(node)}: {STATES[holder['state']]}")
        copies = [copy for copy in holdings["copies"] if copy["url"] == holder["url"]]
        lines += [f"  {_about_copy(copy)}" for copy in copies]
    states = Counter(holder["state"] for holder in holdings["nodes"])
    lines.append(
        f"Found {subject} at {states.total()} of {holdings['answered']} nodes that answered."
    )
    if states:
        lines.append(
            f"Still installed at {states['installed']}, only seen as a download at"
            f" {states['downloaded']}, gone at {states['gone']},"
            f" dismissed at {states['dismissed']},"
            f" no answer from {len(holdings['unanswered'])}."
        )
    if states["installed"] or states["downloaded"]:
        lines.append("In each project that has it, `dpip outdated` says how to replace it.")
    if states["downloaded"]:
        lines.append(
            "dpip cannot see where a download went. Once you have dealt with it, run"
            f" `dpip rules dismiss {shlex.quote(str(subject))}` on the machine that lists it."
        )
    lines += [
        short_line(f"No answer from {at}: {why}") for at, why in holdings["unanswered"].items()
    ]
    lines.append(f"Not seen: {NOT_SEEN}.")
    note_on_member(loaded)
    return {**holdings, "not_seen": NOT_SEEN}, lines


def _about_copy(copy: HoldingJson) -> str:
    where = f"{PHRASES.get(copy['kind'], '')} {copy['where']}"
    return short_line(f"{copy['release']}  since {moment(copy['since'])}  {where}")


def _dismiss(args: argparse.Namespace, loaded: Settings) -> Result:
    """Stop showing alarms, and counting downloads, that the owner has dealt with."""
    if bool(args.subjects) == args.all:
        raise UsageError("name packages, or use --all", hint="`dpip status` lists the alarms")
    subjects = [str(Subject.parse(text)) for text in args.subjects]
    admin = NodeLink(loaded).admin
    dismissed = admin.post(DISMISS, subjects=subjects)
    note_only_here(loaded.home, "the list of alarms")
    lines = [f"Dismissed {alarm['kind']}: {alarm['message']}" for alarm in dismissed["alarms"]]
    lines += [f"Dismissed {_about_copy(copy)}" for copy in dismissed["copies"]]
    return dismissed["alarms"], lines or ["There are no alarms"]
