"""poetry takes the best version on its primary sources, which turn PyPI off unless they list it.

A supplemental source is asked only if those before it have no version that meets a requirement.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal

from dpip.base.errors import UsageError
from dpip.base.http.own_urls import is_of_any_setup
from dpip.base.http.urls import index_root
from dpip.projects.keys import POETRY_DEPENDENCY_KEYS, RELEASE_AGE, KeyEffect
from dpip.projects.model import (
    DEV_GROUP,
    Indexes,
    NamedIndex,
    PartSelection,
    ProjectTool,
    name_in_variables,
    repeated,
)
from dpip.tools.files import (
    PROJECT_FILE,
    Table,
    array,
    read_toml,
    rows,
    table,
)
from dpip.tools.poetry import POETRY, poetry_folder

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping
    from pathlib import Path

    from dpip.base.http.invitation import Invitation
    from dpip.projects.inputs import ProjectInputs


_PRIORITIES = ("default", "primary", "secondary", "supplemental", "explicit")
_Place = Literal["variable", "project", "user"]
"""Where a setting is: in a variable, in the project's poetry.toml, or in a file of the user."""


class _Poetry(ProjectTool):
    tool = POETRY
    index_tables: Mapping[str, tuple[str, ...]] = {PROJECT_FILE: ("tool", "poetry", "source")}
    own_files = ("poetry.toml",)
    install_command = ("install", "--all-extras", "--all-groups")
    keyring_prefix = "poetry-repository-"
    login_advice = "run `poetry config repositories.{name} {url}`"
    upgrade_command = "poetry update"
    package_switch = "package-mode"
    keys_that_fetch_more = (("requires-plugins",), ("build-constraints",))
    keys_with_groups = ("group", "dev-dependencies")

    def is_configured_in(self, folder: Path, pyproject: Table) -> bool:
        return "poetry" in table(pyproject, "tool")

    def with_role(self, index: NamedIndex, row: Table) -> NamedIndex:
        return index._replace(
            is_default=not index.url,  # Only PyPI is listed without a URL.
            is_explicit=row.get("priority") == "explicit",
            is_supplemental=row.get("priority") == "supplemental",
            is_flat=index.url.endswith((".htm", ".html")),
        )

    def indexes(self, path: Path, environ: Mapping[str, str]) -> Indexes:
        path = path.with_name(PROJECT_FILE)
        document = read_toml(path)
        settings = table(document, "tool", "poetry")
        priorities = [str(row.get("priority", "primary")) for row in rows(settings, "source")]
        sources = [
            _with_projects_login(source, environ) for source in self.declared(path, document)
        ]
        for source in sources:
            if not source.url and source.name.lower() != "pypi":
                raise UsageError(f"{path}: the source {source.name!r} has no url")
        if all(source.url for source in sources):
            # PyPI is not listed. Beside a primary source, it is only for the packages that name it.
            has_primary = "default" in priorities or "primary" in priorities
            priorities.append("explicit" if has_primary else "primary")
            sources.append(self.with_role(NamedIndex(""), {"priority": priorities[-1]}))
        # The other values of `source` name an index with a URL, and are read by `sources.py`.
        from_pypi = tuple(
            re.sub(r"[-_.]+", "-", name).lower()
            for name, entry in poetry_dependencies(settings)
            if str(entry.get("source")).lower() == "pypi"
        )
        ranked = []
        for priority, index in zip(priorities, sources, strict=True):
            rank = _PRIORITIES.index(priority if priority in _PRIORITIES else "primary")
            if index.is_default and from_pypi:
                others = ("*",) if index.is_explicit else ()
                ranked.append(
                    (rank, index._replace(is_explicit=False, included=from_pypi, excluded=others))
                )
            else:
                ranked.append((rank, index))
        ranked.sort(key=lambda pair: pair[0])
        found = Indexes(tuple(index for _, index in ranked), "unsafe-best-match")
        return found.with_public(self._mirror(path, environ))

    def _mirror(self, path: Path, environ: Mapping[str, str]) -> str:
        """Return the URL that poetry-plugin-pypi-mirror puts in PyPI's place, or "" for PyPI.

        A node does not count as a mirror.
        """
        files = self.settings(path, environ).values()
        urls = [environ.get("POETRY_PYPI_MIRROR_URL")]
        urls += (table(settings, "plugins", "pypi_mirror").get("url") for settings in files)
        url = str(next(filter(None, urls), ""))
        return "" if is_of_any_setup(url) else url

    def login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        login, places = _merged_login(index, environ)
        return login if "variable" in places and "user" not in places else None

    def stored_login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        login, places = _merged_login(index, environ)
        return login if places else None

    def login_files(self, environ: Mapping[str, str]) -> list[Path]:
        return [poetry_folder(environ) / "auth.toml"]

    def users_indexes(self, name: str, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
        """Yield the user's repositories, which share the logins of sources with the same name."""
        settings = table(read_toml(poetry_folder(environ) / "config.toml"), "repositories")
        for repository in settings:
            yield NamedIndex(str(table(settings, repository).get("url")), name=repository)
        if url := _variable(environ, "REPOSITORIES", name, "URL"):
            yield NamedIndex(url, name=name)

    def settings(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        files = (path.with_name("poetry.toml"), poetry_folder(environ) / "config.toml")
        return {file: read_toml(file) for file in files}

    def add_limits(self, folder: Path, environ: Mapping[str, str], inputs: ProjectInputs) -> None:
        from dpip.projects.inputs import IgnoredSetting  # noqa: PLC0415 - slow, and only for resolving

        path = folder / PROJECT_FILE
        for file, settings in self.settings(path, environ).items():
            if table(settings, "solver").get(RELEASE_AGE):
                text = f"{file}: solver.{RELEASE_AGE} is ignored"
                inputs.findings.append(IgnoredSetting(text, RELEASE_AGE))
        name = "POETRY_SOLVER_MIN_RELEASE_AGE"
        if environ.get(name, "0") != "0":
            inputs.findings.append(IgnoredSetting(f"the variable {name} is ignored", RELEASE_AGE))
        for name, key in _ignored_additions(read_toml(path)):
            text = f"{path}: {key} of tool.poetry.dependencies.{name} is ignored"
            inputs.findings.append(IgnoredSetting(text, key))

    def groups(self, pyproject: Table) -> list[str]:
        settings = table(pyproject, "tool", "poetry")
        old_group = [DEV_GROUP] if "dev-dependencies" in settings else []
        return [*table(pyproject, "dependency-groups"), *table(settings, "group"), *old_group]

    def default_groups(self, pyproject: Table, groups: list[str]) -> list[str]:
        settings = table(pyproject, "tool", "poetry", "group")
        return [
            name for name in self.groups(pyproject) if not table(settings, name).get("optional")
        ]

    def selecting_options(self, selection: PartSelection, groups: Collection[str]) -> list[str]:
        omitted = [*([DEV_GROUP] if selection.no_dev else []), *selection.no_groups]
        words = repeated("--with", selection.groups) + repeated("--without", omitted)
        return words + repeated("--extras", selection.extras)

    def may_confuse_sources(self, indexes: Indexes, team: Invitation) -> bool:
        asked = [index for index in indexes.asked if "*" not in index.excluded]
        primary = [index_root(index.url) for index in asked if not index.is_supplemental]
        if primary == [index_root(team.index_url)]:
            # Without a token, `/simple/` answers 404 for a private name.
            return len(asked) > 1
        return primary != [index_root(team.private_url)]

    def how_to_name_index(self, team: Invitation) -> str:
        return (
            f"run `poetry source add team {team.private_url}`, and make every other source"
            " supplemental, as with `poetry source add --priority supplemental PyPI`"
        )


POETRY_PROJECTS = _Poetry()


def _ignored_additions(pyproject: Table) -> Iterator[tuple[str, str]]:
    """Yield name and key of what `[tool.poetry.dependencies]` adds to a project's metadata."""
    project = table(pyproject, "project")
    extras = table(project, "optional-dependencies")
    lines = [line for extra in extras for line in array(extras, extra)]
    lines += array(project, "dependencies")
    listed = {name_in_variables(re.split(r"[^\w.-]", str(line).strip())[0]) for line in lines}
    entries = table(pyproject, "tool", "poetry", "dependencies")
    for name, entry in entries.items():
        for row in rows(entries, name) or [table(entry) or {"version": entry}]:
            for key, value in row.items():
                # Without `[project]`, the build puts all but this key into the metadata.
                counts = name_in_variables(name) in listed or key == "allow-prereleases"
                stops = POETRY_DEPENDENCY_KEYS.get(key, KeyEffect.STOPS) is KeyEffect.STOPS
                if counts and stops and value not in ("*", False, []):
                    yield name, key


def poetry_dependencies(settings: Table) -> Iterator[tuple[str, Table]]:
    """Yield the name and the table of each dependency in `[tool.poetry]`; a version has no keys."""
    parts = [table(settings, "dependencies"), table(settings, "dev-dependencies")]
    parts += (table(group, "dependencies") for group in table(settings, "group").values())
    for dependencies in parts:
        for name, entry in dependencies.items():
            for row in rows(dependencies, name) or [table(entry)]:
                yield name, row


def _merged_login(
    source: NamedIndex, environ: Mapping[str, str]
) -> tuple[tuple[str, str], set[_Place]]:
    """Return the login of a source and the places of its parts, which poetry finds one by one."""
    files: dict[Path, _Place] = {}
    if source.file:
        files[source.file.with_name("poetry.toml")] = "project"
    files |= {poetry_folder(environ) / name: "user" for name in ("auth.toml", "config.toml")}
    places: set[_Place] = set()

    def value_of(key: str) -> str:
        if text := _variable(environ, "HTTP_BASIC", source.name, key.upper()):
            places.add("variable")
            return text
        for path, place in files.items():
            if value := table(read_toml(path), "http-basic", source.name).get(key):
                places.add(place)
                return str(value)
        return ""

    if source.name.lower() == "pypi":
        # poetry refuses a source "pypi" that has a URL. That name has the token for uploads.
        return ("", ""), places
    return (value_of("username"), value_of("password")), places


def _with_projects_login(source: NamedIndex, environ: Mapping[str, str]) -> NamedIndex:
    """Add a login that is all in poetry.toml. The project may send that to any host."""
    login, places = _merged_login(source, environ)
    return source._replace(login=login) if places == {"project"} and login[1] else source


def _variable(environ: Mapping[str, str], setting: str, name: str, key: str) -> str | None:
    """Return poetry's variable for a key of a source. A dot in the name may be kept or replaced."""
    spellings = name.upper().replace("-", "_"), name_in_variables(name)
    values = (environ.get(f"POETRY_{setting}_{spelling}_{key}") for spelling in spellings)
    return next(filter(None, values), None)
