"""pdm takes the best version on any source, within `include_packages` and `exclude_packages`.

With `respect-source-order`, a source is asked only for what those before it cannot provide. A
source is known by its name: pyproject.toml, pdm.toml and the user's file each fill in what the
earlier ones leave open.
"""

from __future__ import annotations

import math
import os
import re
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root
from dpip.projects.keys import PDM_VARIABLES, KeyEffect
from dpip.projects.model import (
    Indexes,
    NamedIndex,
    PartSelection,
    ProjectTool,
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
from dpip.tools.pdm import PDM, configuration_files, root_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from dpip.base.http.invitation import Invitation
    from dpip.projects.inputs import ProjectInputs
    from dpip.tools import CommandLine


_SECONDS = {"h": 3600, "d": 86400, "w": 7 * 86400}


class _Pdm(ProjectTool):
    tool = PDM
    index_tables: Mapping[str, tuple[str, ...]] = {PROJECT_FILE: ("tool", "pdm", "source")}
    own_files = ("pdm.toml", ".pdm.toml")
    install_command = ("install", "--group=:all")
    keyring_prefix = "pdm-pypi-"
    upgrade_command = "pdm update"
    package_switch = "distribution"
    keys_that_fetch_more = (("options",), ("scripts", "pre_install"), ("scripts", "post_install"))
    keys_with_groups = ("dev-dependencies",)

    def is_configured_in(self, folder: Path, pyproject: Table) -> bool:
        # These two tables belong to the build backend, which a project of any tool may have.
        has_settings = table(pyproject, "tool", "pdm").keys() - {"build", "version"}
        marks = (*self.own_files, ".pdm-python")
        return bool(has_settings) or any(os.path.lexists(folder / name) for name in marks)

    def has_indexes_in(self, folder: Path, pyproject: Table) -> bool:
        beside = any(row.get("url") for row in self._sources_in(folder).values())
        return beside or super().has_indexes_in(folder, pyproject)

    def _sources_in(self, folder: Path) -> dict[str, Table]:
        files = [folder / name for name in self.own_files]
        return _stored_sources({file: read_toml(file) for file in files}, {})

    def with_role(self, index: NamedIndex, row: Table) -> NamedIndex:
        def patterns(key: str) -> tuple[str, ...]:
            return tuple(re.sub(r"[_.]+", "-", str(item)).lower() for item in array(row, key))

        return index._replace(
            is_default=index.name == "pypi",
            is_flat=row.get("type") == "find_links",
            included=patterns("include_packages"),
            excluded=patterns("exclude_packages"),
            login=_login(row) if row.get("password") else None,
            has_variables=True,
        )

    def indexes(self, path: Path, environ: Mapping[str, str]) -> Indexes:
        path = path.with_name(PROJECT_FILE)
        settings = table(read_toml(path), "tool", "pdm")
        own = {str(row.get("name")): row for row in rows(settings, "source")}
        stored = _stored_sources(self.settings(path, environ), environ)
        beside = self._sources_in(path.parent)
        names = [*own]
        if str(stored["pypi"].get("ignore_stored_index")).lower() not in {"1", "true", "yes"}:
            names = [*({"pypi"} - own.keys()), *own, *stored]
        is_ordered = bool(table(settings, "resolution").get("respect-source-order"))
        sources = []
        for name in dict.fromkeys(names):
            # The user's password is not for whatever URL a project gives that name; see `login`.
            password = beside.get(name, {}).get("password")
            row = stored.get(name, {}) | {"password": password} | own.get(name, {})
            index = NamedIndex(
                str(row.get("url", "")), "pdm", name, path, is_supplemental=is_ordered
            )
            if index.url or name == "pypi":
                sources.append(self.with_role(index, row))
        return Indexes(
            tuple(sources),
            "unsafe-best-match",
            mixes_files=not is_ordered,
            skips_forbidden=True,
            is_for_locked=True,
        )

    def configured(self, folder: Path, environ: Mapping[str, str]) -> Iterable[NamedIndex]:
        return self.indexes(folder / PROJECT_FILE, environ).declared

    def possible(self, command: CommandLine) -> Iterable[NamedIndex]:
        return self.configured(root_of(command), command.environ) if command.may_start(PDM) else ()

    def login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        # The variables may have only the password, and the files the user name.
        has_variable = index.name == "pypi" and environ.get("PDM_PYPI_PASSWORD")
        return self.stored_login(index, environ) if has_variable else None

    def stored_login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        # At the root of the file system there is no project, and so these are the user's files.
        files = self.settings(Path(Path.cwd().anchor, PROJECT_FILE), environ)
        login = _login(_stored_sources(files, environ).get(index.name, {}))
        return login if any(login) else None

    def settings(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        return {file: read_toml(file) for file in configuration_files(path.parent, environ)}

    def add_limits(self, folder: Path, environ: Mapping[str, str], inputs: ProjectInputs) -> None:
        """Add `exclude-newer`, which also applies to locked packages and to builds."""
        from dpip.projects.inputs import IgnoredSetting  # noqa: PLC0415 - slow, and only for resolving

        path = folder / PROJECT_FILE
        settings = table(read_toml(path), "tool", "pdm")
        for name, effect in PDM_VARIABLES.items():
            if effect is KeyEffect.STOPS and environ.get(name):
                key = name.removeprefix("PDM_").lower()
                text = f"the variable {name} is not taken into account"
                inputs.findings.append(IgnoredSetting(text, key))
        if table(settings, "options").get("lock"):
            text = f"{path}: tool.pdm.options.lock is ignored"
            inputs.findings.append(IgnoredSetting(text, "resolution"))
        own, files = table(settings, "resolution"), self.settings(path, environ)
        for file, document in files.items():
            # `[[pypi.acme]]`, written like a row of pyproject.toml, would hide that source.
            values = (document.get("pypi"), *table(document, "pypi").values())
            if any(isinstance(value, list) and any(map(table, value)) for value in values):
                raise UsageError(f"{file}: a source must be a table, such as [pypi.NAME]")
        places = [own, *(table(document, "strategy") for document in files.values())]
        cutoffs = (place.get("exclude-newer") for place in places)
        try:
            if value := next(filter(None, cutoffs), None):
                inputs.exclude_newer = _moment(str(value))
            for name, value in table(own, "exclude-newer-override").items():
                limit = math.inf if value is False else _moment(str(value))
                inputs.exclude_newer_packages[re.sub(r"[-_.]+", "-", name).lower()] = limit
        except ValueError as error:
            raise UsageError(f"pdm's exclude-newer for {folder} is invalid: {error}") from None

    def groups(self, pyproject: Table) -> list[str]:
        old_groups = table(pyproject, "tool", "pdm", "dev-dependencies")
        return [*table(pyproject, "dependency-groups"), *old_groups]

    def default_groups(self, pyproject: Table, groups: list[str]) -> list[str]:
        return groups

    def selecting_options(self, selection: PartSelection, groups: Collection[str]) -> list[str]:
        # pdm's `--without` would turn all extras on, and so the groups are named one by one.
        named = repeated("--group", (*sorted(groups), *selection.extras))
        return named if groups else ["--prod", *named]

    def may_confuse_sources(self, indexes: Indexes, team: Invitation) -> bool:
        # pdm ignores the errors of a source, so the project must have none but the team's.
        of_team = {index_root(team.private_url), index_root(team.index_url)}
        return not of_team.issuperset(index_root(index.url) for index in indexes.declared)

    def how_to_name_index(self, team: Invitation) -> str:
        return (
            f'give pyproject.toml only one [[tool.pdm.source]], with name = "pypi" and'
            f' url = "{team.index_url}"'
        )


PDM_PROJECTS = _Pdm()


def _stored_sources(files: Mapping[Path, Table], environ: Mapping[str, str]) -> dict[str, Table]:
    """Return the sources in pdm's settings by name. Variables win, and then earlier files."""
    variables = {key: f"PDM_PYPI_{key.upper()}" for key in ("url", "username", "password")}
    variables["ignore_stored_index"] = "PDM_IGNORE_STORED_INDEX"
    sources = {"pypi": {key: environ[name] for key, name in variables.items() if environ.get(name)}}
    for document in files.values():
        # The other sources are tables inside that of the default one.
        # pdm also takes a quoted key such as "pypi.url".
        quoted = {
            key.removeprefix("pypi."): document[key] for key in document if key.startswith("pypi.")
        }
        default = table(document, "pypi") | quoted
        for name, row in (("pypi", default), *default.items()):
            if isinstance(row, dict):
                sources[name] = row | sources.get(name, {})
    return sources


def _login(row: Table) -> tuple[str, str]:
    return str(row.get("username") or ""), str(row.get("password") or "")


def _moment(text: str) -> float:
    """Return a cutoff in seconds since the epoch. For pdm, a date is the day's start in UTC."""
    from datetime import UTC, datetime  # noqa: PLC0415 - most commands do without it

    if age := re.fullmatch(r"(\d{1,9})([hdw])", text):
        return time.time() - int(age[1]) * _SECONDS[age[2]]
    moment = datetime.fromisoformat(text.upper())
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
