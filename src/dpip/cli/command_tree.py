"""The tree of commands: its parsers, and the command that a wrong argument was meant to be.

Each module in the table of commands has `add_arguments(parser)` and `run(args) -> int`. Besides the
options, `args.argv` has the arguments as they were given, and `args.command_table` the table. The
modules of `RAW_COMMANDS` have `run_raw(argv, command_table) -> int` instead. A subcommand with a
module of its own is imported only if it is used.

A module that serves several commands has `add_arguments_for(command, parser)` in place of
`add_arguments`. `command` is the last word of the command's name, such as "unpin".
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from dpip.cli.arguments import Parser, subcommands, subparsers, suggestion

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Sequence

    from dpip.cli.additions import CommandTable


def top_level(table: CommandTable) -> list[str]:
    """Return the commands that are a single word: "store", but not "store gc"."""
    return [name for name in table.COMMANDS if " " not in name]


def parser_of(name: str, table: CommandTable, argv: Sequence[str] | None = None) -> Parser:
    """Return the parser of a command in `COMMANDS`. What it parses has the function to `run`.

    With `argv`, it knows the options of only those subcommands that these arguments can name.
    """
    parser = Parser(prog=f"dpip {name}", description=table.COMMANDS[name][1])
    if name not in table.RAW_COMMANDS:
        _declare(parser, name, table)
    for child, (_, summary) in table.COMMANDS.items():
        parent, _, subcommand = child.rpartition(" ")
        if parent == name and (actions := subparsers(parser)):
            added = actions.add_parser(subcommand, help=summary)
            if argv is None or subcommand in argv:
                _declare(added, child, table)
    for command, each in _walk(name, parser):
        each.set_defaults(command_table=table, command_name=command)
        # `dpip resolve` declares the option itself, and a node has `--log-level` instead.
        if each.get_default("verbose") is None and command != "node run":
            text = "Give it twice, as -vv, for a debug log"
            each.add_argument("-v", "--verbose", action="count", default=0, help=text)
        if name not in table.WITHOUT_HOME:
            # The settings take it from the environment, where `main.py` puts it.
            text = "Directory with dpip's data (default: $DPIP_HOME)"
            each.add_argument("--home", metavar="DIR", help=text)
    return parser


def _declare(parser: argparse.ArgumentParser, name: str, table: CommandTable) -> None:
    module = table.import_command(name)
    if hasattr(module, "add_arguments_for"):
        module.add_arguments_for(name.rsplit(maxsplit=1)[-1], parser)
    else:
        module.add_arguments(parser)
    parser.set_defaults(run=getattr(module, "run", None))  # `store` has only subcommands


def all_parsers(table: CommandTable) -> dict[str, argparse.ArgumentParser]:
    """Return every command, such as "rules route set", with its parser. Imports all of them."""
    return dict(pair for name in top_level(table) for pair in _walk(name, parser_of(name, table)))


def _walk(
    name: str, parser: argparse.ArgumentParser
) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    yield name, parser
    for subcommand, child in subcommands(parser).items():
        yield from _walk(f"{name} {subcommand}", child)


def hint_for(argv: Sequence[str], pip_commands: frozenset[str], table: CommandTable) -> str:
    """Return a hint for an unknown command: `dpip mirror` for `mirrr`, `dpip store gc` for `gc`."""
    from dpip.tools import package_tool  # noqa: PLC0415 - only after a mistake

    if package_tool(argv[:1]).is_known:
        # The arguments are not repeated, because one may be a token or a password.
        return f"put `dpip run --` before the whole command: `dpip run -- {shlex.quote(argv[0])} …`"
    for typed in (" ".join(argv[:2]), argv[0]):
        if typed in table.OTHER_NAMES:
            return f"did you mean `dpip {table.OTHER_NAMES[typed]}`?"
    names = list(all_parsers(table))
    for typed in (" ".join(argv[:2]), argv[0]):
        matches = [name for name in names if name.endswith(f" {typed}")]
        # `ipfs` repeats many words, with the meaning that they have in Kubo.
        matches = [name for name in matches if not name.startswith("ipfs ")] or matches
        if matches:
            return f"did you mean {' or '.join(f'`dpip {name}`' for name in matches)}?"
    return suggestion(argv[0], pip_commands.union(top_level(table)), "dpip ") or "see `dpip --help`"
