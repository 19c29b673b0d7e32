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
    from collections.abc import Callable

_USUAL_NAME = r"environment([-_.].*)?\.ya?ml"
_PYTHON = r"(?:[\w/.-]+::)?python\s*([<>=!~\d].*)"
"""A match specification, such as `python=3.12` or `conda-forge::python >=3.11,<3.13`."""
_CLAUSE = r"([<>!~]=?|==?)?\s*(\d+(?:\.\d+)*)(\.?\*)?"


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


def pythons_of(path: Path) -> list[str]:
    """Return the versions of Python that an environment file admits, oldest first; [] for any."""
    root = yaml.root_or_none(text_of(path)) if is_environment_file(path) else None
    names = (each.value for each in yaml.items(yaml.value(root, "dependencies")))
    specs = (re.fullmatch(_PYTHON, each) for each in names if isinstance(each, str))
    if (match := next(filter(None, specs), None)) is None:
        return []
    if exact := re.match(r"=*\s*(3\.\d+\.\d+)(?![\d|])", match[1]):
        return [exact[1]]

    def clause(operator: str, version: str, star: str) -> str:
        if operator in {"", "=", "=="}:
            return f"=={version}.*"
        return f"{operator}{version}{'.*' if star and operator == '!=' else ''}"

    # What follows the version after a space or `=` is the name of a build.
    versions = re.split(r"(?<=[\d*])[ =]+(?=[\w*])", match[1])[0]
    ranges = [
        RequiresPython.parse(",".join(clause(*each) for each in re.findall(_CLAUSE, part)))
        for part in versions.split("|")
    ]
    minors = (f"3.{number}" for number in range(6, 20))
    return [x for x in minors if any(each.includes(f"{x}.99") for each in ranges)]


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
    """Return the section as a requirements file with the same line numbers. Raises UsageError."""
    root = yaml.root_of(text, where)
    lines: list[str] = []
    # An alias can repeat a long section any number of times.
    sections = (
        x for each in yaml.items(yaml.value(root, "dependencies")) if (x := yaml.value(each, "pip"))
    )
    for section in dict.fromkeys(sections):
        for node in dict.fromkeys(yaml.items(section)):
            if not isinstance(node.value, str):
                raise UsageError(
                    f"{where}, line {node.start_mark.line + 1}: this is not a requirement"
                )
            lines += [""] * (node.start_mark.line - len(lines)) + [node.value]
    return "\n".join(lines)
