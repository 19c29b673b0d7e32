"""poetry takes the best version on its primary sources, which turn PyPI off unless they list it.

A supplemental source is asked only if those before it have no version that meets a requirement.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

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
    login_in,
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
        document = read_toml(path := path.with_name(PROJECT_FILE))
        settings = table(document, "tool", "poetry")
        priorities = [str(row.get("priority", "primary")) for row in rows(settings, "source")]
        sources = self.declared(path, document)
        for each in sources:
            if not each.url and each.name.lower() != "pypi":
                raise UsageError(f"{path}: the source {each.name!r} has no url")
        if all(each.url for each in sources):
            priorities.append("explicit" if {"default", "primary"} & {*priorities} else "primary")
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
        """Return what poetry-plugin-pypi-mirror puts in the place of PyPI, unless it is a node."""
        files = self.settings(path, environ).values()
        stored = (table(each, "plugins", "pypi_mirror").get("url") for each in files)
        url = str(next(filter(None, (environ.get("POETRY_PYPI_MIRROR_URL"), *stored)), ""))
        return "" if is_of_any_setup(url) else url

    def login(self, name: str, environ: Mapping[str, str]) -> tuple[str, str]:
        # poetry refuses a source "pypi" that has a URL. Its variables hold the token for uploads.
        name = name_in_variables(name)
        return ("", "") if name == "PYPI" else login_in(environ, f"POETRY_HTTP_BASIC_{name}")

    def stored_login(self, name: str, environ: Mapping[str, str]) -> tuple[str, str] | None:
        row = table(read_toml(poetry_folder(environ) / "auth.toml"), "http-basic", name)
        if not row or name.lower() == "pypi":
            return None
        return str(row.get("username", "")), str(row.get("password", ""))

    def settings(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        files = (path.with_name("poetry.toml"), poetry_folder(environ) / "config.toml")
        return {each: read_toml(each) for each in files}

    def add_limits(self, folder: Path, environ: Mapping[str, str], inputs: ProjectInputs) -> None:
        from dpip.projects.inputs import IgnoredSetting  # noqa: PLC0415 - slow, and only for resolving

        path = folder / PROJECT_FILE
        for file, settings in self.settings(path, environ).items():
            if table(settings, "solver").get(RELEASE_AGE):
                text = f"{file}: solver.{RELEASE_AGE} is ignored"
                inputs.findings.append(IgnoredSetting(text, RELEASE_AGE))
        if environ.get(name := "POETRY_SOLVER_MIN_RELEASE_AGE", "0") != "0":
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
        return [x for x in self.groups(pyproject) if not table(settings, x).get("optional")]

    def selecting_options(self, selection: PartSelection, groups: Collection[str]) -> list[str]:
        omitted = [*([DEV_GROUP] if selection.no_dev else []), *selection.no_groups]
        words = repeated("--with", selection.groups) + repeated("--without", omitted)
        return words + repeated("--extras", selection.extras)

    def may_confuse_sources(self, indexes: Indexes, team: Invitation) -> bool:
        asked = [each for each in indexes.asked if "*" not in each.excluded]
        primary = [index_root(each.url) for each in asked if not each.is_supplemental]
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
    lines = array(project, "dependencies") + [x for extra in extras for x in array(extras, extra)]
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
    groups = (table(each, "dependencies") for each in table(settings, "group").values())
    for each in (table(settings, "dependencies"), table(settings, "dev-dependencies"), *groups):
        for name, entry in each.items():
            yield from ((name, row) for row in rows(each, name) or [table(entry)])


def upload_repositories(name: str, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the user's repositories, which share the logins of sources with the same name."""
    settings = table(read_toml(poetry_folder(environ) / "config.toml"), "repositories")
    yield from (NamedIndex(str(table(settings, each).get("url")), name=each) for each in settings)
    if url := environ.get(f"POETRY_REPOSITORIES_{name_in_variables(name)}_URL"):
        yield NamedIndex(url, name=name)
