"""The name of the program that a command line starts, however it is installed."""

from __future__ import annotations

import re
from itertools import dropwhile, pairwise, takewhile
from pathlib import PurePath
from typing import TYPE_CHECKING

from dpip.tools.shell import split_script

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_PYTHON = re.compile(r"python|pypy|graalpy", re.IGNORECASE)
"""A part of the name: it is `Python` on macOS, and there are `pythonw` and `platform-python`."""
_STARTERS = frozenset({"safe_path.py", "__pip-runner__.py"})
"""The scripts with which dpip and pip start pip, in a Python of any name."""
_IMPORT_OF_PIP = r"""\b(?:import|from)\s+pip\b|run_module\(\s*['"]pip['"]"""


def environment_managers_in(argv: Sequence[str]) -> set[str]:
    """Return the programs that a command runs which install packages by settings of their own.

    Such a program may be an argument, as in `uvx tox`, `python -m nox` or `sh -c "tox -r"`.
    """
    # In `pip install tox` and `uv run --with tox pytest`, it is not run.
    words = takewhile(
        lambda word: word not in {"install", "add", "download", "wheel"}, _words(argv)
    )
    return {"tox", "nox", "hatch", "pre-commit"}.intersection(map(_name_in, words))


def may_reuse_tox_environments(argv: Sequence[str]) -> bool:
    """Return whether a command runs tox without `--recreate`, which may be a part of `-re`."""
    return not all(
        any(re.match(r"--recreate$|-[qv]*r", word) for word in arguments)
        for arguments in _runs_of("tox", argv)
    )


def only_prints(program: str, argv: Sequence[str]) -> bool:
    """Return whether one of the `environment_managers_in` a command creates no environments.

    `program` is its name, such as "nox", and `argv` is the whole command.
    """
    printing = {"--version", "--help", "-h", "--list", "-l", "list"}
    return all(printing.intersection(arguments) for arguments in _runs_of(program, argv))


def only_installs_hooks(argv: Sequence[str]) -> bool:
    """Return whether a command has pre-commit install its hooks, and runs none of them."""
    # It may follow `timeout 60` or `python -m`.
    return any(
        _name_in(program) == "pre-commit" and action in {"install", "install-hooks"}
        for program, action in pairwise(argv[:4])
    )


def _runs_of(program: str, argv: Sequence[str]) -> Iterator[list[str]]:
    """Yield the arguments of each run of a program, without those that it only passes on."""
    for command in split_script(" ".join(argv)):
        if program in environment_managers_in(command.words):
            words = dropwhile(lambda word: _name_in(word) != program, _words(command.words))
            yield list(takewhile(lambda word: word != "--", words))


def _words(argv: Sequence[str]) -> list[str]:
    return re.sub(r"--with[ =]\S+", "", " ".join(argv)).split()


def _name_in(word: str) -> str:
    return re.split(r"@|\.exe$", PurePath(word).name)[0].replace("_", "-")


def program_at(argv: Sequence[str], at: int = 0) -> tuple[str, int]:
    """Return the program of the command `argv[at:]`, and the position of its first argument.

    The name is "pip" for `pip3.12` and for `python -m pip`, and "" if there is none.
    """
    path, end = PurePath("".join(argv[at : at + 1])), at + 1
    if _PYTHON.search(path.name) or PurePath("".join(argv[end : end + 1])).name in _STARTERS:
        script, end = _script(argv, end)
        path = PurePath(script)
    # pip and pipenv start files of their own packages.
    name = path.parent.name if path.name in {"__main__.py", "resolver.py"} else path.name
    # Nix has `.pip-wrapped`, and conda on Windows `pip-script.py`.
    name = re.sub(r"^\.|-wrapped$|(?:-script)?\.(?:exe|pyz?)$", "", name)
    # Besides `pip3.12`, Fedora and FreeBSD have `pip-3.12`, and users of pipx `poetry@1.8`.
    return re.sub(r"[-@]?\d[\d.]*$", "", name), end


def _script(argv: Sequence[str], at: int) -> tuple[str, int]:
    """Return what Python runs with the arguments `argv[at:]`, and the position after that."""
    while at < len(argv):
        arg, at = argv[at], at + 1
        if re.fullmatch(r"-[bBdEiIOPqRsSuvx]*[WX]|--check-hash-based-pycs", arg):
            at += 1
        elif match := re.fullmatch(r"-[bBdEiIOPqRsSuvx]*([cm])(.*)", arg, re.DOTALL):
            value, end = (match[2], at) if match[2] else ("".join(argv[at : at + 1]), at + 1)
            if match[1] == "m":
                return value.partition(".")[0], end
            return "pip" if re.search(_IMPORT_OF_PIP, value) else "", end
        elif not arg.startswith("-") and PurePath(arg).name != "safe_path.py":
            # That script takes `-m` and `-c`, as Python does.
            return arg, at
    return "", at
