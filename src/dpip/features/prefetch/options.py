"""The options of `dpip prefetch` and `dpip snapshot create` that choose parts of a project."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.projects.model import PartSelection
from dpip.simple.names import normalize

if TYPE_CHECKING:
    import argparse


def add_selection(parser: argparse.ArgumentParser) -> None:
    """Declare the options that `selection_of` reads."""
    add = parser.add_argument_group(
        "parts of a project",
        "Without these options, all groups, extras and members go along. With any of them, only"
        " what `uv sync` installs with the same options.",
    ).add_argument
    add("--no-dev", action="store_true", help="Leave out the group dev")
    for option, purpose in (
        ("--group", "Add a dependency group to the default ones"),
        ("--no-group", "Leave out a dependency group"),
        ("--extra", "Add an extra"),
        ("--package", "Take only this member of a workspace"),
    ):
        add(
            option,
            action="append",
            default=[],
            type=normalize,
            metavar="NAME",
            help=f"{purpose}; repeatable",
        )


def selection_of(args: argparse.Namespace) -> PartSelection | None:
    """Return the groups, extras and members that the user has chosen; None for everything."""
    lists = (args.group, args.no_group, args.extra, args.package)
    groups, no_groups, extras, packages = (tuple(sorted(set(names))) for names in lists)
    selection = PartSelection(args.no_dev, groups, no_groups, extras, packages)
    has_any_option = any(selection)  # A `PartSelection` is a tuple of the options' values.
    return selection if has_any_option else None
