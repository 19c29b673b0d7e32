"""Tells users how to move a project to another release of one of its packages."""

from __future__ import annotations

import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.projects.lookup import project_tool
from dpip.tools import is_lock

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.projects.declared import Declared

_LOWER_BOUND = r"(?:^|,)[\s(]*(?:>=|={1,3}|~=?|\^)?\s*(\d[\w.!+]*?)(?:\.\*)?[\s)]*(?=,|$)"
"""A clause that admits nothing older than its version. poetry also has `^`, `~` and no operator."""
_GROUP_OPTIONS = {"uv": ["--group"], "poetry": ["--group"], "pdm": ["--dev", "--group"]}
"""The options of each tool's `add` that stand before the name of a dependency group."""
_EXTRA_OPTIONS = {"uv": ["--optional"], "pdm": ["--group"]}
"""The options before the name of an extra. poetry's `add` would leave the old bound in force."""


class UpgradeAdvice(NamedTuple):
    """What to do, in words, and the tool's command that these words name, if any."""

    text: str
    command: str | None = None


def advice_to_upgrade(file: Path, package: str, version: str | None = None) -> UpgradeAdvice:
    """Return how to replace the release that a lock or requirements file pins."""
    # Each command that starts a tool imports this module, and hardly any needs advice.
    from dpip.projects.declared import declared_for  # noqa: PLC0415

    reader = project_tool(file)
    if not is_lock(file.name):
        return UpgradeAdvice(f"pin another release of {package}, and install it")
    if reader.upgrade_command is None or file.name != reader.tool.lock_name:
        return UpgradeAdvice(f"lock another release of {package}, and install it")
    command = f"{reader.upgrade_command} {shlex.quote(package)}"
    first_step = ""
    declared = [dependency for dependency in declared_for(file) if dependency.name == package]
    # `add` writes such a bound. Unless there is a newer release, no upgrade can meet it.
    if version and any(_allows_nothing_older(dependency, version) for dependency in declared):
        tool = reader.tool
        if add_command := _add_command(tool.name, declared, version):
            command = add_command
        else:
            first_step = f"allow another release of {package} in {tool.project_file}, then "
    place = "" if file.parent.resolve() == Path.cwd() else f"in {file.parent}, "
    # Without dpip, the tool may not know of a block, and may choose the same release again.
    return UpgradeAdvice(f"{place}{first_step}run `dpip run -- {command}`", command)


def _allows_nothing_older(dependency: Declared, version: str) -> bool:
    from packaging.version import InvalidVersion, Version  # noqa: PLC0415 - slow, rarely needed

    with suppress(InvalidVersion):
        locked = Version(Version(version).public)
        bounds = re.findall(_LOWER_BOUND, dependency.specifier)
        return any(Version(bound) >= locked for bound in bounds)
    return False


def _add_command(tool: str, declared: Sequence[Declared], version: str) -> str | None:
    """Return the command after which a project allows any other version of a package.

    `declared` are its requirements on the package. Returns None if one `add` cannot replace them.
    """
    dependency, *others = declared
    able_tools = _EXTRA_OPTIONS if dependency.extra else _GROUP_OPTIONS
    has_implied_bound = re.search(r"[~^*]", dependency.specifier)
    if others or has_implied_bound or not dependency.is_plain or tool not in able_tools:
        return None
    words = [tool, "add"]
    if dependency.member:
        words += ["--package", dependency.member]
    if dependency.group:
        words += [*_GROUP_OPTIONS[tool], dependency.group]
    if dependency.extra:
        words += [*_EXTRA_OPTIONS[tool], dependency.extra]
    specifier = ",".join([*_upper_bounds(dependency.specifier), f"!={version}"])
    return shlex.join([*words, f"{dependency.name}{dependency.extras}{specifier}"])


def _upper_bounds(specifier: str) -> list[str]:
    """Return the clauses with `<`, `<=` or `!=`, without which `add` might take a major release."""
    return ["".join(clause.split()) for clause in re.findall(r"(?:<|!=)[^,)]+", specifier)]
