"""`dpip rules explain`: why a release is served or not, with its alarms."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import PACKAGE_HELP, add_json
from dpip.cli.output import print_result
from dpip.client import control
from dpip.client.ipc.admin import Admin
from dpip.features.guard.rules import Subject
from dpip.simple.repository import FileNotFound

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("subject", metavar="PACKAGE", help=PACKAGE_HELP)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Ask the node; returns the exit code. Raises FileNotFound."""
    loaded = settings.load()
    subject = Subject.parse(args.subject)
    found = Admin(loaded.home, control.ensure_running(loaded)).get("explain", subject=subject)
    groups: dict[tuple[str, str, str], list[str]] = {}
    for file in found["files"]:
        group = groups.setdefault((file["decision"], file["reason"], file["hint"]), [])
        group.append(f"  {file['filename']}")
    lines = [f"blocked: {found['blocked']}"] if found["blocked"] and not groups else []
    for (decision, reason, hint), files in groups.items():
        lines += [f"{decision}: {reason}", *files]
        if decision == "blocked":
            lines.append(f"  hint: find installed copies with `dpip rules who-has {subject}`")
        elif hint:
            lines.append(f"  hint: {hint}")
    lines += [f"alarm ({alarm['kind']}): {alarm['message']}" for alarm in found["alarms"]]
    if not lines:
        raise FileNotFound(f"no file of {subject} is known", hint="check the name and the version")
    print_result(found, *lines, as_json=args.json, is_prose=True)
    return 0
