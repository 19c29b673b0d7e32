"""Reads the dependencies that setuptools would find, without running the project's code.

This is for commands that never build. It knows setup.cfg, the files that pyproject.toml names, and
a setup.py whose arguments are literals. In any doubt it refuses.
"""

from __future__ import annotations

import ast
import configparser
import warnings
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.names import normalize
from dpip.resolver.search.request import UserRequirement

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.resolver.project.workspace import ProjectFolder

    Lines = dict[str, list[str]]
    """Requirements as text: under "" the dependencies, then each extra."""

_ARGUMENTS = ("install_requires", "extras_require")
_DYNAMIC = ("tool", "setuptools", "dynamic")


class DynamicProject(UsageError):
    """The dependencies of a project are known only after a build."""

    slug = "dynamic-project"
    default_hint = "lock the project with its own tool"


def read_setuptools(project: ProjectFolder) -> tuple[str, dict[str, list[UserRequirement]]]:
    """Return the name of a project, and its requirements as `pyproject.dependencies` does.

    Raises DynamicProject, and UsageError for an invalid file.
    """
    document = project.document
    backend = document.get(str, "build-system", "build-backend") or "setuptools"
    if not backend.startswith("setuptools") or document.find("tool", "poetry") is not None:
        raise DynamicProject(f"{document.name} does not list the dependencies in [project]")
    name, parts = project.name, pyproject.dependencies(document)
    by_file = {"pyproject.toml": ("", _in_pyproject(project))}
    for filename, read in (("setup.cfg", _in_setup_cfg), ("setup.py", _in_setup_py)):
        if (project.folder / filename).exists():
            by_file[filename] = read(project, project.folder / filename)
    if len(by_file) == 1 and document.find("project") and not document.find(*_DYNAMIC):
        raise DynamicProject(f"{document.name} does not list the dependencies in [project]")
    for filename, (own, lines) in by_file.items():
        name = name or normalize(own)
        for key, listed in lines.items():
            # setuptools writes a marker behind the name of an extra: "extra:marker".
            extra, _, marker = key.partition(":")
            origin = str(project.folder / filename)
            given, marker = _parsed(listed, origin), _checked(marker, origin)
            parts.setdefault(normalize(extra), []).extend(
                pyproject.under_markers(each, [marker]) for each in given
            )
    return name, parts


def _checked(marker: str, origin: str) -> str:
    try:
        return requirement.parse_marker(marker)
    except requirement.InvalidRequirement as error:
        raise type(error)(f"{origin}: {error.message}") from None


def _parsed(lines: list[str], origin: str) -> Iterator[UserRequirement]:
    for line in (each.partition(" #")[0].strip() for text in lines for each in text.splitlines()):
        if line and not line.startswith("#"):
            try:
                yield UserRequirement(requirement.parse(line), origin)
            except requirement.InvalidRequirement as error:
                raise type(error)(f"{origin}: {error.message}") from None


def _in_files(project: ProjectFolder, names: list[str]) -> list[str]:
    text_of = project.files.includes()
    return [text_of(str(project.folder / str(name).strip())) for name in names]


def _in_pyproject(project: ProjectFolder) -> Lines:
    document = project.document
    places: dict[str, tuple[str, ...]] = {"": ("dependencies",)}
    for extra in document.get(dict, *_DYNAMIC, "optional-dependencies"):
        places[extra] = "optional-dependencies", extra
    named = {key: document.find(*_DYNAMIC, *keys, "file") or [] for key, keys in places.items()}
    return {
        key: _in_files(project, names if isinstance(names, list) else [names])
        for key, names in named.items()
    }


def _in_setup_cfg(project: ProjectFolder, path: Path) -> tuple[str, Lines]:
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(project.files.text(path), str(path))
    except configparser.Error as error:
        raise UsageError(" ".join(str(error).split())) from None
    if parser.has_section("files") or parser.has_section("pbr"):
        raise DynamicProject(f"{path} is for pbr, which finds the dependencies in a build")
    with_dash = parser.get("options", "install-requires", fallback="")
    values = {"": parser.get("options", "install_requires", fallback=with_dash)}
    if parser.has_section("options.extras_require"):
        values |= parser["options.extras_require"]

    def lines(value: str) -> list[str]:
        if value.startswith("file:"):
            return _in_files(project, value.removeprefix("file:").split(","))
        return [value] if "\n" in value else value.split(";")

    name = parser.get("metadata", "name", fallback="")
    return name, {key: lines(value) for key, value in values.items()}


def _in_setup_py(project: ProjectFolder, path: Path) -> tuple[str, Lines]:
    unknown = DynamicProject(f"the dependencies in {path} are known only after a build")
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(project.files.text(path))
        [call] = (
            node
            for node in ast.walk(tree)
            if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] == "setup"
        )
        given = {each.arg: each.value for each in call.keywords}
        if call.args or None in given or "pbr" in given:
            raise unknown
        values = {key: _literal(given[key], tree) for key in _ARGUMENTS if key in given}
        parts = {"": values.get("install_requires") or [], **(values.get("extras_require") or {})}
        lines = {
            str(key): [value] if isinstance(value, str) else list(map(str, value))
            for key, value in parts.items()
        }
    except (SyntaxError, ValueError, TypeError, MemoryError, RecursionError):
        raise unknown from None
    try:
        return str(_literal(given["name"], tree)), lines
    except (KeyError, ValueError, TypeError):
        return "", lines


def _literal(node: ast.expr, tree: ast.Module) -> Any:
    """Return a literal, or that of a variable that is used nowhere else. Raises ValueError."""
    if isinstance(node, ast.Name):
        uses = sum(isinstance(each, ast.Name) and each.id == node.id for each in ast.walk(tree))
        values = [
            each.value
            for each in tree.body
            if isinstance(each, ast.Assign) and list(map(ast.unparse, each.targets)) == [node.id]
        ]
        if values and uses == 2:
            node = values[0]
    return ast.literal_eval(node)
