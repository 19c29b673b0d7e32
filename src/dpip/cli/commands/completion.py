"""`dpip completion`: complete dpip's and pip's commands and options in a shell.

The scripts contain no lists of words. They call `dpip completion --line` at each Tab, so they stay
right when dpip or pip is upgraded. If that prints nothing, the shell completes file names.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import parser_of, top_level
from dpip.client.command import pip_commands
from dpip.client.environments.target_environment import target_python
from dpip.client.run.without_node import NO_NODE

if TYPE_CHECKING:
    from dpip.cli.additions import CommandTable

SCRIPTS = {
    "bash": """\
_dpip() {
    local IFS=$' \\n'
    COMPREPLY=($(dpip completion --line="${COMP_WORDS[*]:0:COMP_CWORD+1}" 2>/dev/null))
}
complete -o default -F _dpip dpip
""",
    "zsh": """\
#compdef dpip
_dpip() {
    local -a matches
    matches=(${(f)"$(dpip completion --line="${words[1,CURRENT-1]} $PREFIX" 2>/dev/null)"})
    if (( $#matches )); then compadd -a matches; else _files; fi
}
if [[ $funcstack[1] == _dpip ]]; then _dpip "$@"; else compdef _dpip dpip; fi
""",
    "fish": """\
function __dpip_complete
    set -l line (commandline --current-process --cut-at-cursor)
    dpip completion --line="$line" 2>/dev/null | string match '*'
    or __fish_complete_path (commandline --current-token)
end
complete --command dpip --no-files --arguments '(__dpip_complete)'
""",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("shell", nargs="?", choices=SCRIPTS, help="Shell to print the script for")
    for shell in SCRIPTS:
        # As `pip completion` spells it.
        parser.add_argument(
            f"--{shell}", dest="flag", action="store_const", const=shell, help=argparse.SUPPRESS
        )
    parser.add_argument("--line", help=argparse.SUPPRESS)


def run(args: argparse.Namespace) -> int:
    """Print a script, or the completions of a line. Raises UsageError."""
    if args.line is not None:
        sys.stdout.writelines(
            f"{candidate}\n" for candidate in complete(args.line, args.command_table)
        )
    elif shell := args.shell or args.flag:
        sys.stdout.write(SCRIPTS[shell])
    else:
        raise UsageError("no shell given", hint="use `dpip completion bash`, `zsh` or `fish`")
    return 0


def complete(line: str, command_table: CommandTable) -> list[str]:
    """Return the completions of the last argument of a command line."""
    argv = line.split()[1:]
    current = argv.pop() if argv and not line.endswith(" ") else ""
    return sorted(
        {
            candidate
            for candidate in _candidates(argv, current, command_table)
            if candidate.startswith(current)
        }
    )


def _candidates(argv: list[str], current: str, command_table: CommandTable) -> list[str]:
    commands = top_level(command_table)
    is_option = current.startswith("-")
    if argv in ([], ["help"]):
        return (
            ["--help", "--version"]
            if is_option
            else [*commands, *pip_commands.LOCAL, *pip_commands.REMOTE]
        )
    if argv[0] == "run":
        return ["--help", NO_NODE] if is_option and len(argv) == 1 else []
    if argv[0] not in commands or argv[:2] == ["index", "versions"]:
        if argv[0] in {"show", "uninstall"} and not is_option and argv[-1] != "-r":
            return _installed()
        if is_option:
            return [*_from_pip(argv, current), NO_NODE]
        return _from_pip(argv, current) if argv == ["cache"] else []
    if argv[0] == "config" and argv[-1] in {"get", "set", "unset"} and not is_option:
        return list(settings.names())
    parser = parser_of(argv[0], command_table, argv)
    shared = {"config": ["debug", "edit"], "index": ["versions"]}.get(" ".join(argv), [])
    return [*_from_parser(parser, argv[1:], is_option=is_option), *shared]


def _from_parser(parser: argparse.ArgumentParser, argv: list[str], *, is_option: bool) -> list[str]:
    for position, arg in enumerate(argv):
        if child := subcommands(parser).get(arg):
            return _from_parser(child, argv[position + 1 :], is_option=is_option)
    actions = [each for each in parser._actions if each.help != argparse.SUPPRESS]  # noqa: SLF001
    if is_option:
        return [option for action in actions for option in action.option_strings]
    waiting = [
        each for each in actions if each.nargs != 0 and {*argv[-1:]} & {*each.option_strings}
    ]
    positional = [each for each in actions if not each.option_strings]
    return [str(choice) for action in waiting or positional for choice in action.choices or ()]


def _from_pip(argv: list[str], current: str) -> list[str]:
    """Ask dpip's own pip, with -P: pressing Tab must not run code of the current folder."""
    question = {
        "PIP_AUTO_COMPLETE": "1",
        "COMP_WORDS": " ".join(["pip", *argv, current]),
        "COMP_CWORD": str(len(argv) + 1),
    }
    done = subprocess.run(
        [sys.executable, "-P", "-m", "pip"],
        env=os.environ | question,
        capture_output=True,
        text=True,
        check=False,
    )
    return [candidate.rstrip("=") for candidate in done.stdout.split()]


def _installed() -> list[str]:
    python = target_python(os.environ)
    folders = python.parents[1].glob("lib/python*/site-packages/*.dist-info") if python else ()
    names = (path.name.partition("-")[0].lower().replace("_", "-") for path in folders)
    # bash inserts a completion without quoting it.
    return [name for name in names if name.replace("-", "").replace(".", "").isalnum()]
