"""Questions to the person at the terminal. A script answers them with an option."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError

if TYPE_CHECKING:
    import argparse


def confirm(note: str, question: str) -> bool:
    """Return whether a person at a terminal agrees. Without a terminal, nothing is printed."""
    if not (sys.stdin and sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    sys.stderr.write(f"note: {note}\n{question} [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def add_yes(parser: argparse.ArgumentParser, when: str) -> None:
    """Add `--yes`, which `require_consent` reads."""
    parser.add_argument("-y", "--yes", action="store_true", help=f"Do not ask {when}")


def require_consent(args: argparse.Namespace, consequence: str, question: str) -> None:
    """Raise UsageError unless the command has `--yes`, or the user agrees."""
    if not (args.yes or confirm(consequence, question)):
        raise UsageError(f"nothing is changed: {consequence}", hint="add --yes if you want that")
