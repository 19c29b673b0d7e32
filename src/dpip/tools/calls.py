"""Parses a command line, once, into a `Call` for each program that it starts. Pure.

One program may start another. `timeout 60 uv run --frozen pip install -qU six` has two calls, and
each option belongs to one of them. Shells and wrappers such as `timeout` are no calls themselves.

A call is *certain* if dpip knows that the program gets just these arguments, and what each of them
is. It is uncertain if it has an option that the table lacks, if a shell may change its words, or if
it is only a guess from the arguments of an unknown program, as in `xargs pip install`. So there are
two ways to read a command line, and the choice depends on the harm of a mistake:

- What grants something, such as trust in a host, reads the tool's own certain calls.
- What refuses or reports must miss nothing, and so uses `possible_options` and `possible_words`.
  They search every word that is not explained by a certain call, and may find too much.

Only pip and uv have complete tables. For the other tools, dpip lists the few options that it needs.
It takes any other for a flag, and always searches their words as well.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from itertools import pairwise
from pathlib import PurePath, PureWindowsPath
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.option_parser import END_OF_OPTIONS, Argument, OptionTable
from dpip.base.pip import option_table as pip_options
from dpip.tools import uv_options
from dpip.tools.programs import program_at
from dpip.tools.shell import split_script
from dpip.tools.uv_commands import GROUPS, RUN_A_PROGRAM, SUBCOMMANDS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

PIP_PROGRAMS = ("pip", "__pip-runner__", "get-pip")
UV_PROGRAMS = ("uv", "uvx")
MAX_DEPTH = 16
"""How deeply programs that start each other are followed. Below that, only pip is looked for."""

_CONNECTION = "cert= client-cert= trusted-host="
_PIP_TOOLS = f"{_CONNECTION} config= upgrade,-U upgrade-package,-P="
_OTHER_TOOLS = {
    "pdm": "config,-c= lockfile,-L= project,-p=",
    "pex": f"{_CONNECTION} constraint,constraints= requirement,-r=",
    "pip-compile": f"{_PIP_TOOLS} constraint,-c= output-file,-o=",
    "pip-sync": _PIP_TOOLS,
    "pipenv": "pypi-mirror= python=",
    "piptools": f"{_PIP_TOOLS} constraint,-c= output-file,-o=",
    "pipx": "backend= force,-f include-deps no-cache python= quiet,-q spec= verbose,-v with=",
    "pixi": "color= environment,-e= frozen locked manifest-path,-m=",
    "poetry": "directory,-C= project,-P=",
}
"""For each other tool, the options that dpip reads, or must pass over to find the subcommand."""
_WITHOUT_SUBCOMMANDS = frozenset({"pex", "pip-compile", "pip-sync"})
_PIP_ARGS = "pip-args,extra-pip-args="
"""The option of pip-tools, pipx and pipenv whose value is passed on to pip."""
_WRAPPERS = {
    **dict.fromkeys(("env", "exec", "command", "nice", "nohup", "time"), 0),
    **dict.fromkeys(("if", "then", "elif", "else", "while", "until", "do", "!"), 0),
    "timeout": 1,
}
"""What only runs the command that follows it, each with the number of its own operands."""
_SHELLS = frozenset({"sh", "ash", "bash", "dash", "ksh", "zsh"})
_WINDOWS_SHELLS = frozenset({"cmd", "powershell", "pwsh"})


class Call(NamedTuple):
    """One run of a program. Of an unknown program, only `program` and `argv` say anything."""

    program: str = ""
    """As `program_at` returns it, such as "pip" for `python -m pip`."""
    argv: tuple[str, ...] = ()
    """All its words. The positions in `arguments` refer to these."""
    subcommand: str = ""
    """Such as "install" or "pip compile"; empty if pip or uv has none that dpip knows."""
    arguments: tuple[Argument, ...] = ()
    """Its own options and operands, in order, without the subcommand."""
    started: tuple[str, ...] = ()
    """The command that it runs, as with `uv run`. That has calls of its own."""
    is_certain: bool = False
    is_alone: bool = True
    """False if it is in a script that has other commands too."""
    variables: tuple[tuple[str, str], ...] = ()
    """Those that the command line sets for it, as in `env UV_PROJECT=app uv sync`."""

    @property
    def options(self) -> list[Argument]:
        """The arguments that are options, including unknown ones."""
        return [each for each in self.arguments if each.name]

    @property
    def operands(self) -> list[str]:
        """The other arguments, such as packages."""
        return [each.value for each in self.arguments if not each.name]

    def values(self, *names: str) -> list[str]:
        """Return the values of the options with these long names, in order."""
        return [each.value for each in self.arguments if each.name in names and each.value]

    def value(self, name: str) -> str:
        """Return the last value of an option, which is the one that counts; "" without one."""
        return "".join(self.values(name)[-1:])

    def has(self, *names: str) -> bool:
        """Return whether it has one of the options with these long names."""
        return any(each.name in names for each in self.arguments)

    def argv_without(self, name: str) -> list[str]:
        """Return `argv` without an option, which must be one that has no short spelling."""
        spans = (range(each.start, each.end) for each in self.arguments if each.name == name)
        positions = {at for span in spans for at in span}
        return [word for at, word in enumerate(self.argv) if at not in positions]

    def environ(self, inherited: Mapping[str, str]) -> Mapping[str, str]:
        """Return its environment variables, if the command line has the `inherited` ones."""
        return {**inherited, **dict(self.variables)} if self.variables else inherited

    @property
    def is_explained(self) -> bool:
        """Whether each of its own words is certainly what `arguments` says."""
        return self.is_certain and self.program not in _OTHER_TOOLS

    @property
    def possible_options(self) -> list[Argument]:
        """Its options; unless it `is_explained`, all that any of its words could be."""
        if self.is_explained:
            return self.options
        # The words before that are for Python, as in `python -I -m pip`.
        _, start = program_at(self.argv)
        return [*_table_of(self.program, self.subcommand).search(self.argv, start), *self.options]

    def may_have(self, *names: str) -> bool:
        """Return whether one of these long names is among its `possible_options`."""
        return any(each.name in names for each in self.possible_options)


def calls_in(argv: Sequence[str]) -> tuple[Call, ...]:
    """Return the calls of any command line. Each comes before those that it starts.

    >>> [(x.program, x.has("upgrade")) for x in calls_in("uv run pip install -qU six".split())]
    [('uv', False), ('pip', True)]
    """
    return _cached_calls(tuple(argv))


def pip_call(arguments: Sequence[str]) -> Call:
    """Return the call for what follows `pip` on a command line. Its `argv` begins with "pip"."""
    return calls_in(("pip", *arguments))[0]


def calls_of(argv: Sequence[str], programs: Sequence[str]) -> list[Call]:
    """Return the calls of some programs in a command line, whether they are certain or not."""
    return [call for call in calls_in(argv) if call.program in programs]


def is_proxy_variable(name: str) -> bool:
    """Return whether a variable decides which proxy a tool uses for an index."""
    return name.upper() in {"HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "PIP_PROXY"}


def granted_by_all(grants: Iterable[Iterable[str]]) -> list[str]:
    """Return what each of several calls grants, such as trusted hosts.

    The node cannot tell which call a request is from, and some calls of a script never run.
    """
    first, *others = [list(each) for each in grants] or [[]]
    return [item for item in first if all(item in each for each in others)]


def possible_options(argv: Sequence[str], programs: Sequence[str]) -> list[Argument]:
    """Return all options that a tool, given by the names of its programs, may get from a command.

    An unknown program may pass any word on to it, so such words are read with the tool's table.
    """
    options = []
    for call in calls_in(argv):
        if call.program in programs:
            options += call.possible_options
        if not call.is_explained:
            table = _table_of(programs[0])
            # A split at spaces suits an argument such as `ARGS=--pre --index-url URL` for make.
            pieces = re.sub(r"(?<!\S)\w+=(?=-)", "", " ".join(call.argv)).split()
            options += [*table.search(call.argv), *table.search(pieces)]
    return options


def possible_installer_options(argv: Sequence[str]) -> list[Argument]:
    """Return the `possible_options` of pip and then those of uv, which share many names."""
    return [*possible_options(argv, PIP_PROGRAMS), *possible_options(argv, UV_PROGRAMS)]


def possible_values(argv: Sequence[str], programs: Sequence[str], *names: str) -> list[str]:
    """Return the values of those `possible_options` that have these long names, likeliest first."""
    options = possible_options(argv, programs)
    return list(dict.fromkeys(each.value for each in options if each.name in names and each.value))


def possible_variables(argv: Sequence[str], *names: str) -> list[str]:
    """Return the values that a command line may give to variables, as `export NAME=value` does."""
    calls = calls_in(argv)
    values = [value for call in calls for name, value in call.variables if name in names]
    for call in (each for each in calls if not each.is_explained):
        for word, following in pairwise((*call.argv, "")):
            name, equals, value = word.partition("=")
            if name in names:
                values.append(value if equals else following)
    return list(dict.fromkeys(filter(None, values)))


def possible_words(argv: Sequence[str]) -> list[str]:
    """Return every piece of a command line that could be a word or a value, without duplicates."""
    words = [*argv, *(word for call in calls_in(argv) for word in call.argv)]
    words += [word.partition("=")[2] for word in words]
    words += [each.value for call in calls_in(argv) for each in call.arguments]
    # An argument may be code in any language, as for `python -c`. These are its plain words, and
    # its quoted strings, which may contain spaces.
    words += re.findall(r"""[^\s=;&|()'"]+""", " ".join(argv))
    words += [text for word in argv for _, text in re.findall(r"""(['"])(.*?)\1""", word)]
    # The value that is attached to a short option of an unknown program.
    words += [word[2:] for word in words if re.match(r"-\w.", word)]
    return list(dict.fromkeys(filter(None, words)))


# Which programs a command line starts


class _Context(NamedTuple):
    """What a command inherits from those that start it. `Call` explains the first three fields."""

    is_certain: bool = True
    is_alone: bool = True
    variables: tuple[tuple[str, str], ...] = ()
    is_in_script: bool = False
    depth: int = 0

    @property
    def may_go_deeper(self) -> bool:
        return self.depth < MAX_DEPTH


class _Command(NamedTuple):
    """The words of one command, which have yet to be parsed."""

    argv: tuple[str, ...]
    context: _Context


class _PossibleScript(NamedTuple):
    """An argument of an unknown program that has several words, as that of `ssh HOST SCRIPT`."""

    text: str
    context: _Context


_Step = Call | _Command | _PossibleScript
"""A call that was found, or something in which to look for more."""


@lru_cache(maxsize=32)
def _cached_calls(argv: tuple[str, ...]) -> tuple[Call, ...]:
    calls: list[Call] = []
    tried_scripts: set[str] = set()
    # The last item is next, so what a command starts comes before the command after it.
    pending: list[_Step] = [_Command(argv, _Context())]
    while pending:
        step = pending.pop()
        if isinstance(step, Call):
            calls.append(step)
        elif isinstance(step, _Command):
            pending += reversed(_steps_in(step))
        elif step.text not in tried_scripts:
            # Nested commands share their words, so the same script can turn up many times.
            tried_scripts.add(step.text)
            pending += reversed(_commands_in_script(step.text, step.context))
    return tuple(calls)


def _steps_in(command: _Command) -> list[_Step]:
    """Return the call of one command, if it is one, and then what that may start."""
    argv, context = _unwrapped(command.argv, command.context)
    if not argv:
        return []
    context = context._replace(depth=context.depth + 1)
    uncertain = context._replace(is_certain=False)
    if context.may_go_deeper and (at := _position_of_script(argv)):
        # The script gets the other arguments, and may run them.
        return [*_commands_in_script(argv[at], context), _Command(argv[at + 1 :], uncertain)]

    call = _parse(argv)
    call = call._replace(
        is_certain=call.is_certain and context.is_certain,
        is_alone=context.is_alone,
        variables=context.variables,
    )
    is_known_command = call.subcommand and call.program in (*PIP_PROGRAMS, *UV_PROGRAMS)
    steps: list[_Step] = [call]
    if call.started and context.may_go_deeper:
        # After an option that the table lacks, the supposed program may be its value.
        is_certain = call.is_certain and not any(each.fault for each in call.arguments)
        steps.append(_Command(call.started, context if is_certain else uncertain))
    elif call.started or not is_known_command:
        steps += _tool_among_arguments(argv, uncertain)
        steps += _scripts_among_arguments(argv, uncertain)
    if not call.is_explained:
        steps += _passed_to_pip(call)
    return steps


def _unwrapped(argv: tuple[str, ...], context: _Context) -> tuple[tuple[str, ...], _Context]:
    """Return a command without the wrappers and variables before it, as in `env A=1 nice pip`."""
    at, variables = 0, []
    while at < len(argv):
        name, equals, value = argv[at].partition("=")
        if equals and name.isidentifier() and (at or context.is_in_script):
            variables.append((name, value))
            at += 1
        elif (operands := _WRAPPERS.get(PurePath(argv[at]).name)) is None:
            break
        elif "".join(argv[at + 1 : at + 2]).startswith("-"):
            break  # With options, a wrapper is like any unknown program.
        else:
            at += 1 + operands
    # If nothing follows, the words stay: later commands of a script may see these variables.
    return argv[at:] or argv, context._replace(variables=(*context.variables, *variables))


def _position_of_script(argv: Sequence[str]) -> int:
    """Return where the script is in a command such as `bash -eo pipefail -c SCRIPT`; else 0."""
    if PurePath(argv[0]).name in _SHELLS:
        for at, (previous, word) in enumerate(pairwise(argv), 1):
            is_value = previous.startswith("-") and previous.endswith("o")
            if not word.startswith("-") and not is_value:
                return at if re.fullmatch(r"-[a-z]+", previous) and "c" in previous else 0
    return 0


def _commands_in_script(script: str, context: _Context) -> list[_Command]:
    parts = split_script(script)
    is_alone = context.is_alone and len(parts) == 1
    is_certain = context.is_certain
    commands = []
    for words, is_literal in parts:
        inner = context._replace(
            is_certain=is_certain and is_literal, is_alone=is_alone, is_in_script=True
        )
        commands.append(_Command(words, inner))
        if words[:1] in (("cd",), ("pushd",)):
            # The later commands read other files than their words say here.
            is_certain = False
    return commands


def _tool_among_arguments(argv: tuple[str, ...], context: _Context) -> list[_Command]:
    """Return the first package tool that a program may run, as in `xargs pip install`, if any.

    That command has all the remaining words, so other tools are looked for there.
    """
    wanted = set(PIP_PROGRAMS)
    if context.may_go_deeper:
        wanted |= {*UV_PROGRAMS, *_OTHER_TOOLS}
    for at in range(program_at(argv)[1], len(argv)):
        program, _ = program_at(argv, at)
        if program not in wanted:
            continue
        # Each tool is tried once, or a long command line would take quadratic time.
        wanted.remove(program)
        subcommand = _parse(argv[at:]).subcommand
        # `npm install pip --save` runs no pip. In `conda run -n uv pip install`, uv is a name.
        is_name = (
            subcommand.startswith("pip ") and "run" in argv[:at] and argv[at - 1].startswith("-")
        )
        if (subcommand or program in _OTHER_TOOLS) and not is_name:
            return [_Command(argv[at:], context)]
    return []


def _scripts_among_arguments(argv: tuple[str, ...], context: _Context) -> list[_PossibleScript]:
    is_message = context.is_in_script and argv[0] in {"echo", "printf"}
    if is_message or not context.may_go_deeper:
        return []
    scripts = [word for word in argv if len(word.split()) > 1]
    if PureWindowsPath(argv[0]).stem.lower() in _WINDOWS_SHELLS:
        # A POSIX shell would turn `--project libs\app` into `libsapp`.
        scripts = [script.replace("\\", "\\\\") for script in scripts]
    return [_PossibleScript(script, context) for script in scripts]


def _passed_to_pip(call: Call) -> Iterator[Call]:
    """Yield a call of pip for each option such as `--pip-args "--retries 1"`."""
    for option in _partial_table(_PIP_ARGS).search(call.argv):
        if option.name == "pip-args":
            pip = passed_to_pip(option.value)
            is_own = call.is_certain and option in call.arguments
            yield pip._replace(is_certain=pip.is_certain and is_own, is_alone=call.is_alone)


def passed_to_pip(text: str) -> Call:
    """Return the call of pip that gets the options in a text, as that of `--pip-args`."""
    # Each tool splits the text in its own way, so quotes must not hide an option.
    plain = re.sub(r"""['"\\]""", "", text)
    call = _parse(("pip", "install", *plain.split()))
    return call._replace(is_certain=call.is_certain and plain == text)


# The arguments of one program


def _parse(argv: tuple[str, ...]) -> Call:
    """Return the call of the program at the beginning of `argv`, as if nothing had started it."""
    program, start = program_at(argv)
    if program not in (*PIP_PROGRAMS, *UV_PROGRAMS, *_OTHER_TOOLS):
        return Call(program, argv)
    subcommand, positions = _subcommand(program, argv, start)
    # The options before the subcommand are general ones, and may be abbreviated among those.
    last = positions[-1] if positions else start - 1
    before = _table_of(program, "", general=True).parse(argv[: last + 1], start)
    arguments = [each for each in before if each.start not in positions]
    is_certain = program in _OTHER_TOOLS or bool(subcommand)
    # An operand before the subcommand is an error, and `--` changes the meaning of what follows.
    if any(each.name in {"", END_OF_OPTIONS} for each in arguments):
        is_certain = False
    # pip removes the first word that looks like its command, even a value, and then parses again.
    if program in PIP_PROGRAMS and subcommand in argv[start:last]:
        is_certain = False
    started: tuple[str, ...] = ()
    for argument in _table_of(program, subcommand).parse(argv, last + 1):
        if not argument.name and subcommand in RUN_A_PROGRAM:
            started = argv[argument.start :]
            break
        arguments.append(argument)
    if program not in _OTHER_TOOLS and any(each.fault for each in arguments):
        is_certain = False
    own = tuple(each for each in arguments if each.name != END_OF_OPTIONS)
    return Call(program, argv, subcommand, own, started, is_certain)


def _subcommand(program: str, argv: Sequence[str], start: int) -> tuple[str, list[int]]:
    """Return the subcommand of a known program, and the positions of its words in `argv`."""
    if program == "uvx":
        return "uvx", []
    if program in _WITHOUT_SUBCOMMANDS:
        return "", []
    known: Iterable[str] = SUBCOMMANDS if program in UV_PROGRAMS else pip_options.COMMANDS
    group, may_be_value = "", False
    positions: list[int] = []
    for argument in _table_of(program, "", general=True).parse(argv, start):
        name = f"{group} {argument.value}".lstrip()
        if argument.name:
            pass
        elif name in known or program in _OTHER_TOOLS:
            return name, [*positions, argument.start]
        elif name in GROUPS and program in UV_PROGRAMS:
            group, positions = name, [argument.start]
        elif not may_be_value and program in UV_PROGRAMS:
            # For pip the search goes on, so that no word can hide an install from the checks.
            break
        may_be_value = bool(argument.fault)
    return "", []


def _table_of(program: str, subcommand: str = "", *, general: bool = False) -> OptionTable:
    """Return a program's options; with `general`, those that may come before its subcommand."""
    if program in UV_PROGRAMS:
        return uv_options.options_of(subcommand)
    if program not in PIP_PROGRAMS:
        return _partial_table(f"{_OTHER_TOOLS.get(program, '')} {_PIP_ARGS}")
    if subcommand or general:
        return pip_options.options_of(subcommand)
    return pip_options.options_of_installs()


@cache
def _partial_table(rows: str) -> OptionTable:
    return OptionTable(rows)
