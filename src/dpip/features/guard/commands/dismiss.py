"""`dpip rules dismiss`: stop showing alarms that the owner has dealt with."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.client import control
from dpip.client.ipc.admin import Admin
from dpip.features.guard.rules import Subject

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add = parser.add_argument
    add("subjects", metavar="PACKAGE", nargs="*", help="NAME, or NAME==VERSION for one release")
    add("--all", action="store_true", help="Dismiss all alarms")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Tell the node; returns the exit code. Raises UsageError."""
    if bool(args.subjects) == args.all:
        raise UsageError("name packages, or use --all", hint="`dpip status` lists the alarms")
    subjects = [str(Subject.parse(text)) for text in args.subjects]
    loaded = settings.load()
    admin = Admin(loaded.home, control.ensure_running(loaded))
    dismissed = admin.post("dismiss_alarms", subjects=subjects)
    lines = [f"Dismissed {alarm['kind']}: {alarm['message']}" for alarm in dismissed]
    print_result(dismissed, *(lines or ["There are no alarms"]), as_json=args.json, is_prose=True)
    return 0
