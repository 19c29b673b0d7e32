"""Lists the dependencies that a project names itself, without a build. Invalid ones are skipped."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.errors import UsageError
from dpip.projects.files import ProjectFiles
from dpip.projects.model import DEV_GROUP
from dpip.projects.uv import metadata_of, script_of
from dpip.projects.workspace import ProjectFolder
from dpip.simple.names import normalize
from dpip.tools import tool_of_lock
from dpip.tools.files import PROJECT_FILE, Table, array, read_toml, table

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

_REQUIREMENT = r"(?s)\s*(\w[\w.-]*)\s*(\[[^\]]*\])?([^;@]*)(.*)"
_NO_PACKAGES_IN_PIPFILE = frozenset({"source", "requires", "scripts", "pipenv"})


class Declared(NamedTuple):
    """A requirement in a project's own file."""

    name: str
    """The normalized name of the package."""
    specifier: str
    """The versions, as they are written; poetry has operators of its own."""
    is_plain: bool
    """Whether it has no marker, source or other key that a tool's `add` might drop."""
    extras: str = ""
    """The package's extras as they are written, in brackets; empty without any."""
    group: str | None = None
    """The dependency group that has the requirement."""
    extra: str | None = None
    """The extra of the project that has the requirement."""
    member: str | None = None
    """The member of the workspace that has the requirement, unless the root has it."""


def declared_for(lock: Path) -> list[Declared]:
    """Return the requirements of the project, the workspace or the script of a lock file."""
    if script := script_of(lock):
        return list(_in_lines(array(metadata_of(script), "dependencies")))
    project_file = lock.with_name(tool_of_lock(lock.name).project_file or PROJECT_FILE)
    if project_file.name != PROJECT_FILE:
        return list(_in_pipfile(read_toml(project_file)))
    declared = list(_in_pyproject(read_toml(project_file)))
    with suppress(UsageError):  # The tool reports an invalid project.
        root = ProjectFolder(lock.parent, ProjectFiles())
        for name, member in root.members.items():
            if name != root.name:
                of_member = _in_pyproject(member.document.data)
                declared += (dependency._replace(member=name) for dependency in of_member)
    return declared


def _in_pyproject(document: Table) -> Iterator[Declared]:
    yield from _in_lines(array(table(document, "project"), "dependencies"))
    extras = table(document, "project", "optional-dependencies")
    for extra in extras:
        yield from _in_lines(array(extras, extra), extra=extra)
    of_pdm = table(document, "tool", "pdm", "dev-dependencies")
    for groups in (table(document, "dependency-groups"), of_pdm):
        for group in groups:
            yield from _in_lines(array(groups, group), group=group)
    yield from _in_lines(array(table(document, "tool", "uv"), "dev-dependencies"), group=DEV_GROUP)
    poetry = table(document, "tool", "poetry")
    yield from _in_table(table(poetry, "dependencies"))
    yield from _in_table(table(poetry, "dev-dependencies"), DEV_GROUP)
    for group in table(poetry, "group"):
        yield from _in_table(table(poetry, "group", group, "dependencies"), group)


def _in_pipfile(document: Table) -> Iterator[Declared]:
    for category in document.keys() - _NO_PACKAGES_IN_PIPFILE:
        yield from _in_table(table(document, category), category)


def _in_lines(
    lines: Iterable[Any], group: str | None = None, extra: str | None = None
) -> Iterator[Declared]:
    """Yield the requirements in an array of strings as in PEP 508."""
    for line in lines:
        if isinstance(line, str) and (match := re.fullmatch(_REQUIREMENT, line)):
            name, extras, specifier, marker_or_url = match.groups("")
            yield Declared(normalize(name), specifier, not marker_or_url, extras, group, extra)


def _in_table(entries: Table, group: str | None = None) -> Iterator[Declared]:
    """Yield the requirements in a table of poetry or pipenv, whose keys are names."""
    for name, entry in entries.items():
        if isinstance(entry, str):
            yield Declared(normalize(name), entry, is_plain=True, group=group)
        else:
            specifier = str(table(entry).get("version", ""))
            yield Declared(normalize(name), specifier, is_plain=False, group=group)


def annotated_as_indirect(requirements: str) -> set[str]:
    """Return the names that a compiled requirements file has only because of its other pins.

    pip-compile and uv write that into comments, on one line as `# via desk, rug` or on several.
    """
    comments: dict[str, list[str]] = {}
    name = None
    for line in requirements.splitlines():
        code, _, comment = line.partition("#")
        if pin := re.match(r"\w[\w.-]*", code):
            name = normalize(pin[0])
        elif line.startswith("#"):
            name = None  # An annotation is indented, or on the line of its pin.
        if name:
            comments.setdefault(name, []).append(comment.strip())
    indirect = set()
    for name, lines in comments.items():
        _, *after_via = re.split(r"(?:^|,)via\b", ",".join(lines), maxsplit=1)
        origins = [origin.strip() for text in after_via for origin in text.split(",")]
        # A constraint makes no package necessary.
        origins = [origin for origin in origins if origin and not origin.startswith("-c ")]
        if origins and all(normalize(origin) in comments for origin in origins):
            indirect.add(name)
    return indirect
