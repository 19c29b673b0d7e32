"""Reads the `pip:` section of conda's environment.yml. conda's own packages are not fetched.

conda writes the lines of that section into a requirements file beside the environment file, and
lets pip install that. So here they stand in for the text of the file.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files import yaml
from dpip.base.files.text import text_of
from dpip.base.packages.requires_python import RequiresPython
from dpip.projects.files import ProjectFiles

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_USUAL_NAME = r"environment([-_.].*)?\.ya?ml"
_PYTHON = r"(?i)\s*(?:\S+::)?python(?![\w.-])\s*([^\[]*)(?:\[(.*)\])?\s*"
"""A match specification, such as `conda-forge::python >=3.11` or `python[version='3.12.*']`."""
_IN_BRACKETS = r"""\bversion\s*=\s*(?:(["'])(.*?)\1|([^,\s]+))"""
_CLAUSE = r"\s*([<>!~]=?|==?)?\s*(\d+(?:\.\d+)*)(?:\.?(?:a|b|rc|dev)\d*)?(\.?\*)?\s*"
_MINORS = tuple(f"3.{number}" for number in range(6, 20))
_MAX_PATCH = 30


def is_environment_file(path: Path) -> bool:
    """Return whether a file that names packages is taken for an environment file of conda."""
    return path.suffix.lower() in {".yml", ".yaml"}


def has_pip_section(path: Path) -> bool:
    """Return whether a file in a project has the usual name, and may have packages for pip."""
    if not re.fullmatch(_USUAL_NAME, path.name.lower()):
        return False
    if not (text := text_of(path)):
        # Why it cannot be read is reported when it is read.
        return os.path.isfile(path) and path.stat().st_size > 0  # noqa: PTH113
    try:
        return bool(pip_section(text, path.name))
    except UsageError:
        return "pip" in text


def has_dependencies(text: str) -> bool:
    """Return whether an environment file asks conda for anything."""
    return yaml.value(yaml.root_or_none(text), "dependencies") is not None


def pythons_of(path: Path) -> list[str] | None:
    """Return the versions of Python that an environment file admits, oldest first.

    Returns None if the file has no line about Python, and [] if dpip finds no version that fits.
    """
    root = yaml.root_or_none(text_of(path)) if is_environment_file(path) else None
    lines = (node.value for node in yaml.items(yaml.value(root, "dependencies")))
    matches = (re.fullmatch(_PYTHON, line) for line in lines if isinstance(line, str))
    specs = list(dict.fromkeys(_version_spec(match) for match in matches if match))
    if not specs:
        return None
    for spec in specs:
        if exact := re.fullmatch(r"=*\s*(3\.\d+\.\d+)(?:(?:a|b|rc)\d+|\.?\*)?", spec):
            return [exact[1]]
    admitted = set(_MINORS).intersection(*map(_minors_in, specs))
    return [minor for minor in _MINORS if minor in admitted]


def _version_spec(match: re.Match[str]) -> str:
    """Return the part of a match specification that is about the version."""
    if in_brackets := re.search(_IN_BRACKETS, match[2] or ""):
        return (in_brackets[2] or in_brackets[3] or "").strip()
    # What follows the version after a space or `=` is the name of a build.
    return re.split(r"(?<=[\w*])[ =]+(?=[\w*])", match[1])[0].strip()


def _minors_in(spec: str) -> Iterator[str]:
    """Yield the minor versions of which a specification such as `>=3.10,<3.12` admits a release."""
    if spec.strip("=") in {"", "*"}:
        yield from _MINORS
        return
    for alternative in spec.split("|"):
        clauses = [re.fullmatch(_CLAUSE, clause) for clause in alternative.split(",")]
        if not all(clauses):
            continue
        allowed = RequiresPython.parse(",".join(map(_specifier, filter(None, clauses))))
        for minor in _MINORS:
            if any(allowed.includes(f"{minor}.{patch}") for patch in range(_MAX_PATCH)):
                yield minor


def _specifier(clause: re.Match[str]) -> str:
    """Return a clause as a specifier of Python's packaging. A pre-release counts as its release."""
    operator, version, star = clause.groups("")
    if operator in {"", "=", "=="}:
        return f"=={version}.*"
    return f"{operator}{version}{'.*' if star and operator == '!=' else ''}"


class EnvironmentFiles(ProjectFiles):
    """The files of a project, among which the `environment` file reads as its `pip:` section."""

    def __init__(
        self, environment: Path, *, inside: Path, read_url: Callable[[str], bytes]
    ) -> None:
        super().__init__(inside=inside, read_url=read_url)
        self._environment = environment

    def text(self, location: str | Path) -> str:
        """Return the text of a file. Raises UsageError."""
        text = super().text(location)
        is_environment = Path(location).absolute() == self._environment.absolute()
        return pip_section(text, str(location)) if is_environment else text


def pip_section(text: str, where: str) -> str:
    """Return the `pip:` section as requirements, keeping line numbers. Raises UsageError."""
    root = yaml.root_of(text, where)
    lines: list[str] = []
    dependencies = yaml.items(yaml.value(root, "dependencies"))
    sections = filter(None, (yaml.value(entry, "pip") for entry in dependencies))
    # An alias can repeat a long section any number of times.
    for section in dict.fromkeys(sections):
        for node in dict.fromkeys(yaml.items(section)):
            if not isinstance(node.value, str):
                raise UsageError(
                    f"{where}, line {node.start_mark.line + 1}: this is not a requirement"
                )
            lines += [""] * (node.start_mark.line - len(lines))
            lines.append(node.value)
    return "\n".join(lines)
