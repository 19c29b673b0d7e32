"""The argument parser of all commands, and the options that many of them share."""

from __future__ import annotations

import argparse
import re
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.packages.file_arguments import refuse_file
from dpip.base.packages.python_versions import NamedPython
from dpip.base.units import parse_duration, parse_size

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.cli.additions import CommandTable

PACKAGE_HELP = "A project, releases or a file: NAME, NAME==VERSION, 'NAME>=A,<B' or SHA256"

_SYNONYMS = {
    **dict.fromkeys(("rm", "delete", "drop", "revoke"), "remove"),
    **dict.fromkeys(("export", "save", "make"), "create"),
    **dict.fromkeys(("import", "load"), "use"),
    "remove": "rm",
    "ls": "list",
    "fsck": "verify",
}
_Value = TypeVar("_Value")
_INVALID_CHOICE = re.compile(r"invalid choice: '([^']*)' \(choose from (.*)\)")
_UNKNOWN_OPTION = re.compile(r"unrecognized arguments: (--[\w-]+)")


class Parser(argparse.ArgumentParser):
    """An ArgumentParser that suggests the nearest command or option for a misspelt one.

    It accepts no abbreviations: a new option would change what they mean.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{**kwargs, "add_help": False, "allow_abbrev": False})
        self.color = False  # Python 3.14 would write escape codes, which `streams.py` replaces
        self.suggest_on_error = False  # `error` does that, on every Python
        self.register("action", "parsers", _Commands)
        self.add_argument("-h", "--help", action="help", help="Show this help and exit")

    def error(self, message: str) -> NoReturn:
        """Print the usage and the error, and exit with 2."""
        meant = ""
        if match := _INVALID_CHOICE.search(message):
            word, choices = match[1], re.findall(r"[\w:.-]+", match[2])
            if subparsers(self):
                meant = _instead_of(word, choices, self.get_default("command_table"))
            else:
                meant = suggestion(word, choices)
        elif match := _UNKNOWN_OPTION.match(message):
            options = [name for action in self._actions for name in action.option_strings]
            longer = [name for name in options if name.startswith(match[1])]
            meant = suggestion(match[1], longer or options)
        super().error(f"{message}\nhint: {meant}" if meant else message)


class _Commands(argparse._SubParsersAction):  # type: ignore[type-arg] # noqa: SLF001 - no other name
    def add_parser(self, name: str, **kwargs: Any) -> Any:
        """Add a command; its line in the list of commands also describes it in its own help."""
        return super().add_parser(name, **{"description": kwargs.get("help"), **kwargs})

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option_string: str | None = None,
    ) -> None:
        """Parse the arguments of a command. Options that stand before it are not reset by it."""
        before = {name: value for name, value in vars(namespace).items() if value}
        super().__call__(parser, namespace, values, option_string)
        for name, value in before.items():
            if not getattr(namespace, name):
                setattr(namespace, name, value)


def suggestion(word: str, known: Iterable[str], prefix: str = "") -> str:
    """Return "did you mean `prefix + nearest`?"; empty if no known word is similar."""
    nearest = get_close_matches(word.lower(), sorted(known), 1)
    return f"did you mean `{prefix}{nearest[0]}`?" if nearest else ""


def _instead_of(word: str, choices: list[str], table: CommandTable) -> str:
    """Return a hint for a subcommand that is none of the choices; empty if there is none."""
    if _SYNONYMS.get(word) in choices:
        return f"did you mean `{_SYNONYMS[word]}`?"
    if word.startswith("un") and word[2:] in choices:
        # The most similar word would do the opposite.
        return f"to take `{word[2:]}` back, see whether it has --undo"
    for name in table.COMMANDS:
        if name.rpartition(" ")[2] == word:
            return f"did you mean `dpip {name}`?"
    return suggestion(word, choices)


def subparsers(parser: argparse.ArgumentParser) -> _Commands | None:
    """Return what `add_subparsers` has returned; None if the parser has no commands."""
    return next((each for each in parser._actions if isinstance(each, _Commands)), None)  # noqa: SLF001


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Return a parser's commands, each with its own parser."""
    actions = subparsers(parser)
    return dict(actions.choices) if actions else {}


def add_json(*parsers: argparse.ArgumentParser) -> None:
    """Add `--json`."""
    for parser in parsers:
        parser.add_argument("--json", action="store_true", help="Print JSON")


def add_targets(add: Callable[..., object]) -> None:
    """Add `--python` and `--platform` with the `add_argument` of a parser or group."""
    add(
        "--python",
        metavar="VERSION",
        type=python_version,
        action="append",
        default=[],
        help="Python version to install with (default: that of each project); repeatable",
    )
    add(
        "--platform",
        metavar="NAME",
        action="append",
        default=[],
        help="linux, macos, windows, a target triple or a tag (default: this machine); repeatable",
    )


def add_with(add: Callable[..., object]) -> None:
    """Add `--with` with the `add_argument` of a parser."""
    add(
        "--with",
        dest="requirements",
        metavar="REQUIREMENT",
        type=requirement,
        action="append",
        default=[],
        help="Add a package and its dependencies, such as a tool; repeatable",
    )


def requirement(text: str) -> str:
    """Return a requirement, unless it is the name of a file. The type of an argument."""
    _parsed(refuse_file, text)
    return text


def whole_project(text: str) -> str:
    """Return the name of a project, unless it has a version. The type of an argument."""
    name, equals, _ = text.partition("==")
    if equals:
        raise argparse.ArgumentTypeError(
            f"expected a project, not the release {text}\nhint: write only {name}"
        )
    return text


def python_version(text: str) -> str:
    """Read one version of Python; 39 means 3.9, as for pip. The type of an argument."""
    return _parsed(lambda text: str(NamedPython.parse(text).require_single()), text)


def python_versions(text: str) -> str:
    """Read a version of Python that may end with "+", for "or later". The type of an argument."""
    return str(_parsed(NamedPython.parse, text))


def size(text: str) -> int:
    """Read a size such as `500MB` as bytes. The type of an argument."""
    return _parsed(parse_size, text)


def seconds(text: str) -> float:
    """Read a duration such as `10m`, or a number of seconds. The type of an argument."""
    if not 0 <= (length := _parsed(settings.parse_seconds, text)) <= 100 * 365 * 86400:
        raise argparse.ArgumentTypeError(f"{text!r} is not between 0 and 100 years")
    return length


def duration(text: str) -> float:
    """Read a duration such as `30d`, which needs a unit, as seconds. The type of an argument."""
    return _parsed(parse_duration, text)


def _parsed(parse: Callable[[str], _Value], text: str) -> _Value:
    try:
        return parse(text)
    except UsageError as error:
        raise argparse.ArgumentTypeError(f"{error.message}\nhint: {error.hint}") from None
