"""The packages that a command line asks for by name, as `pipx install black` does. Pure.

They are in no file of a project, so advice on how to get them has to name them. A word that is
mistaken for a package would have the user fetch a stranger's. So what follows an unknown option
counts as its value. And a name means the same package in the advice only if no option can have
chosen another source for it, as `--index-url` does.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.tools.calls import calls_in
from dpip.tools.programs import program_at
from dpip.tools.uv_commands import RUN_A_PROGRAM

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_NAMED = 20
_INSTALLS = frozenset({"install", "download", "add", "pip install", "tool install"})
_REQUIREMENT = r"[A-Za-z0-9][\w.-]*(?:\[[\w.,-]+\])? *(?:[<>=!~]=?[\w.*+!<>=~, ]+)?"
_WITHOUT_SOURCE = frozenset({
    "backend", "break-system-packages", "constraint", "constraints", "dest", "dev", "force",
    "force-reinstall", "from", "frozen", "group", "ignore-installed", "include-deps", "locked",
    "no-cache", "no-cache-dir", "no-deps", "offline", "pre", "prefix", "python", "quiet",
    "reinstall", "requirement", "requirements", "spec", "system", "target", "upgrade", "user",
    "verbose", "with",
})  # fmt: skip
"""The options that are known not to name an index."""
_FILES = (*ARCHIVE_SUFFIXES, ".txt", ".py", ".toml")


class NamedPackages(NamedTuple):
    """The `requirements` of a command line, except paths and URLs."""

    requirements: list[str]
    may_be_elsewhere: bool = False
    """Whether it has an option such as `--index-url`, so that their names alone are not enough."""


def named_packages(argv: Sequence[str]) -> NamedPackages:
    """Return what a command of pip, uv, uvx or pipx asks for."""
    if program_at(argv)[0] not in {"pip", "pipx", "uv", "uvx"}:
        return NamedPackages([])
    call = calls_in(argv)[0]
    sources = call.values("from", "spec")
    found = [*call.values("with"), *sources]
    may_be_values = {each.end for each in call.options if each.fault and not each.value}
    if call.subcommand in _INSTALLS:
        found += [x.value for x in call.arguments if not x.name and x.start not in may_be_values]
    # `uv run pytest` starts a program of the project, and `uvx ruff` one of the package ruff.
    is_of_project = call.program == "uv" and call.subcommand == "run"
    if call.subcommand in RUN_A_PROGRAM and not is_of_project and not sources:
        is_value = len(call.argv) - len(call.started) in may_be_values
        found += [] if is_value else call.started[:1]
    has_other_option = any(option.name not in _WITHOUT_SOURCE for option in call.options)
    may_be_elsewhere = has_other_option or not all(map(_is_requirement, sources))
    # uvx writes `ruff@0.5` for `ruff==0.5`.
    found = [re.sub(r"@(?=\d)", "==", each.removesuffix("@latest")) for each in found]
    valid = list(dict.fromkeys(filter(_is_requirement, found)))[:MAX_NAMED]
    if may_be_elsewhere and (valid or sources):
        return NamedPackages([], may_be_elsewhere=True)
    return NamedPackages(valid)


def _is_requirement(text: str) -> bool:
    return bool(re.fullmatch(_REQUIREMENT, text)) and not text.endswith(_FILES)
