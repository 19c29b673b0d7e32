"""The tree of commands: its parsers, and the command that a wrong word was meant to be.

Each module in `COMMANDS` has `add_arguments(parser)` and `run(args) -> int`, where `args.words` are
the arguments as they were given; those in `RAW_COMMANDS` have `run_raw(argv) -> int` instead. A
subcommand with a module of its own is imported only if it is used.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from dpip.cli.arguments import Parser, subcommands, subparsers, suggestion
from dpip.command_table import COMMANDS, OTHER_NAMES, RAW_COMMANDS, WITHOUT_HOME

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Sequence

TOP_LEVEL = tuple(name for name in COMMANDS if " " not in name)


def parser_of(name: str, words: Sequence[str] | None = None) -> Parser:
    """Return the parser of a command in `COMMANDS`. What it parses has the function to `run`.

    With `words`, it knows the options of only those subcommands that these arguments can name.
    """
    parser = Parser(prog=f"dpip {name}", description=COMMANDS[name][1])
    if name not in RAW_COMMANDS:
        _declare(parser, name)
    for child, (_, summary) in COMMANDS.items():
        parent, _, word = child.rpartition(" ")
        if parent == name and (actions := subparsers(parser)):
            added = actions.add_parser(word, help=summary)
            if words is None or word in words:
                _declare(added, child)
    if name not in WITHOUT_HOME:
        for _, each in _walk(name, parser):
            # The settings take it from the environment, where `main` puts it.
            text = "Directory with dpip's data (default: $DPIP_HOME)"
            each.add_argument("--home", metavar="DIR", help=text)
    return parser


def _declare(parser: argparse.ArgumentParser, name: str) -> None:
    module = importlib.import_module(f"dpip.{COMMANDS[name][0]}")
    module.add_arguments(parser)
    parser.set_defaults(run=getattr(module, "run", None))  # `store` has only subcommands


def all_parsers() -> dict[str, argparse.ArgumentParser]:
    """Return every command, such as "rules route set", with its parser. Imports all of them."""
    return dict(pair for name in TOP_LEVEL for pair in _walk(name, parser_of(name)))


def _walk(
    name: str, parser: argparse.ArgumentParser
) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    yield name, parser
    for word, child in subcommands(parser).items():
        yield from _walk(f"{name} {word}", child)


def hint_for(words: Sequence[str], pip_commands: frozenset[str]) -> str:
    """Return a hint for an unknown command: `dpip mirror` for `mirrr`, `dpip store gc` for `gc`."""
    for typed in (" ".join(words[:2]), words[0]):
        if typed in OTHER_NAMES:
            return f"did you mean `dpip {OTHER_NAMES[typed]}`?"
    names = list(all_parsers())
    for typed in (" ".join(words[:2]), words[0]):
        found = [name for name in names if name.endswith(f" {typed}")]
        # `ipfs` repeats many words, with the meaning that they have in Kubo.
        found = [name for name in found if not name.startswith("ipfs ")] or found
        if found:
            return f"did you mean {' or '.join(f'`dpip {name}`' for name in found)}?"
    return suggestion(words[0], pip_commands.union(TOP_LEVEL), "dpip ") or "see `dpip --help`"
