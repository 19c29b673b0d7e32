"""Reads the dependencies that setuptools would find, without running the project's code.

Commands that never build use this module. It knows setup.cfg, the files that pyproject.toml names,
and a setup.py whose arguments are literals. Whatever is not plainly literal counts as computed: the
module imitates neither setuptools' interpolation nor the way in which it merges these files.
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

    from dpip.projects.workspace import ProjectFolder

    Lines = dict[str, list[str]]
    """Requirements as text, by the name of their extra. The plain dependencies have the key ""."""

_ARGUMENTS = ("install_requires", "extras_require")
_DYNAMIC = ("tool", "setuptools", "dynamic")
_SETUP_FUNCTIONS = frozenset({"setuptools.setup", "distutils.core.setup"})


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
    _require_one_place(project, [lines for _, lines in by_file.values()])
    for filename, (own, lines) in by_file.items():
        name = name or normalize(own)
        for key, listed in lines.items():
            # setuptools writes a marker behind the name of an extra: "extra:marker".
            extra, _, marker = key.partition(":")
            origin = str(project.folder / filename)
            parsed, marker = _parsed(listed, origin), _checked(marker, origin)
            parts.setdefault(normalize(extra), []).extend(
                pyproject.under_markers(given, [marker]) for given in parsed
            )
    return name, parts


def _require_one_place(project: ProjectFolder, by_file: list[Lines]) -> None:
    """Raise DynamicProject if two files give the dependencies, or two give extras."""
    document = project.document
    for field, is_extra in (("dependencies", False), ("optional-dependencies", True)):
        places = sum(
            any(bool(key) == is_extra and any(listed) for key, listed in lines.items())
            for lines in by_file
        )
        # `[project]` decides a field that it does not call dynamic, even by leaving it out.
        if document.find("project") and field not in document.get(list, "project", "dynamic"):
            places += 1
        if places > 1:
            raise DynamicProject(
                f"several files in {project.folder} give its {field}, so they are known only"
                " after a build"
            )


def _checked(marker: str, origin: str) -> str:
    try:
        return requirement.parse_marker(marker)
    except requirement.InvalidRequirement as error:
        raise type(error)(f"{origin}: {error.message}") from None


def _parsed(texts: list[str], origin: str) -> Iterator[UserRequirement]:
    lines = (line.partition(" #")[0].strip() for text in texts for line in text.splitlines())
    for line in lines:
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
    unknown = DynamicProject(f"the dependencies in {path} are known only after a build")
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(project.files.text(path), str(path))
    except configparser.Error:
        raise unknown from None
    if parser.has_section("files") or parser.has_section("pbr"):
        raise DynamicProject(f"{path} is for pbr, which finds the dependencies in a build")
    with_dash = parser.get("options", "install-requires", fallback="")
    values = {"": parser.get("options", "install_requires", fallback=with_dash)}
    if parser.has_section("options.extras_require"):
        values |= parser["options.extras_require"]
    name = parser.get("metadata", "name", fallback="")
    # Such as `all = %(test)s`.
    if any("%" in value for value in (name, *values.values())):
        raise unknown

    def lines(value: str) -> list[str]:
        if value.startswith("file:"):
            return _in_files(project, value.removeprefix("file:").split(","))
        return [value] if "\n" in value else value.split(";")

    return name, {key: lines(value) for key, value in values.items()}


def _in_setup_py(project: ProjectFolder, path: Path) -> tuple[str, Lines]:
    unknown = DynamicProject(f"the dependencies in {path} are known only after a build")
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(project.files.text(path))
        [call] = setup_calls(tree)
        given = {keyword.arg: keyword.value for keyword in call.keywords}
        if call.args or not given.keys().isdisjoint({None, "pbr", "distclass"}):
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


def setup_calls(tree: ast.Module) -> list[ast.Call]:
    """Return the calls of `setup` in a setup.py.

    Raises ValueError unless each is plainly that of setuptools or distutils. A project's own
    `setup` may add any argument.
    """
    meanings: dict[str, set[str]] = {}
    calls = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.partition(".")[0]
                meaning = alias.name if alias.asname else top
                meanings.setdefault(alias.asname or top, set()).add(meaning)
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                name = "setup" if alias.name == "*" else alias.name
                meanings.setdefault(alias.asname or name, set()).add(f"{node.module}.{name}")
        elif isinstance(node, ast.FunctionDef | ast.ClassDef):
            meanings.setdefault(node.name, set()).add("its own")
        elif isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Store):
            meanings.setdefault(ast.unparse(node), set()).add("its own")
        elif isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] == "setup":
            calls.append(node)
    for call in calls:
        first, dot, rest = ast.unparse(call.func).partition(".")
        functions = {f"{meaning}{dot}{rest}" for meaning in meanings.get(first, {"unknown"})}
        is_replaced = dot and ast.unparse(call.func) in meanings
        if is_replaced or not functions <= _SETUP_FUNCTIONS:
            raise ValueError("setup may be another function")
    return calls


def _literal(node: ast.expr, tree: ast.Module) -> Any:
    """Return the value of a literal, or of a variable that is set to one and used only here.

    Raises ValueError.
    """
    if isinstance(node, ast.Name):
        uses = sum(isinstance(other, ast.Name) and other.id == node.id for other in ast.walk(tree))
        values = [
            statement.value
            for statement in tree.body
            if isinstance(statement, ast.Assign)
            and list(map(ast.unparse, statement.targets)) == [node.id]
        ]
        if values and uses == 2:
            node = values[0]
    return ast.literal_eval(node)
