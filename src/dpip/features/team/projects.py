"""What `dpip doctor` says about the team's packages in the project of the current folder."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.http.urls import index_root
from dpip.base.invitation import Invitation
from dpip.cli.additions import DoctorReport
from dpip.client.project_indexes import project_indexes, read_toml, rows, table, uv_documents
from dpip.client.team_login import login_url
from dpip.simple.names import normalize
from dpip.simple.routing import TEAM
from dpip.store.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.settings import Settings
    from dpip.simple.routing import Routes

_NAME = re.compile(r"\s*([\w.-]+)\s*(?:\[.*?\])?\s*(@)?")


def examine_project(settings: Settings) -> DoctorReport:
    """Return what keeps a member's project from using the team's packages."""
    folder = Path.cwd()
    if not (settings.team and (folder / "pyproject.toml").is_file()):
        return DoctorReport({"team_project": []}, [])
    team, routes = Invitation.parse(settings.team), routes_at(settings.home)
    project = TeamProject(folder, os.environ, team, routes)
    problems = list(project.problems())
    lines = [f"problem: {problem}" for problem in problems]
    if not problems and TEAM in routes.sources and not project.asks_team_first():
        lines.append(f"note: to use the team's packages in this project, {project.remedy}")
    return DoctorReport({"team_project": problems}, lines, failed=bool(problems))


@dataclass(frozen=True)
class TeamProject:
    """The project in a folder, on a member of a team."""

    folder: Path
    environ: Mapping[str, str]
    team: Invitation
    routes: Routes

    @property
    def remedy(self) -> str:
        """How the project names the team's index."""
        if table(self._pyproject, "tool", "poetry"):
            return f"run `poetry source add team {self.team.private_url}`"
        return (
            f'add [[tool.uv.index]] with name = "team" and url = "{self.team.private_url}" to'
            " pyproject.toml, without `explicit`"
        )

    def asks_team_first(self) -> bool:
        """Return whether the project names the team's node for all packages."""
        return any(
            index.for_all_names and self._is_of_team(index.url)
            for index in project_indexes(self.folder)
        )

    def problems(self) -> Iterator[str]:
        """Yield each problem with its remedy."""
        is_named = any(self._is_of_team(index.url) for index in project_indexes(self.folder))
        if not is_named and (needed := sorted(filter(self._is_private, self._dependencies()))):
            yield f"no index is named for the team's {', '.join(needed)}: {self.remedy}"
        for package in rows(read_toml(self.folder / "uv.lock"), "package"):
            name, index = (
                str(package.get("name")),
                str(table(package, "source").get("registry", "")),
            )
            if index and self._is_private(name) and not self._is_of_team(index):
                yield f"uv.lock has the team's {name} from another index: run `uv lock` again"
            elif index_root(index) == index_root(self.team.private_url) and self._is_public(name):
                remedy = f"run `uv lock --upgrade-package {name}`"
                yield f"uv.lock has {name} from the team's index, which gave it back: {remedy}"
        if not is_named or table(self._pyproject, "tool", "poetry"):
            return
        documents = uv_documents(self.folder, self.environ).values()
        urls = {str(row.get("url")) for document in documents for row in rows(document, "index")}
        if login_url(self.team) not in urls:
            yield "plain uv has no login for the team's index: run `dpip setup`"
        strategies = [self.environ.get("UV_INDEX_STRATEGY")]
        strategies += [document.get("index-strategy") for document in documents]
        if self.asks_team_first() and next(filter(None, strategies), "") not in ("", "first-index"):
            yield "index-strategy makes uv ask the public index for private names too: unset it"

    @property
    def _pyproject(self) -> dict[str, Any]:
        return read_toml(self.folder / "pyproject.toml")

    def _dependencies(self) -> set[str]:
        """Return the names that the project needs from an index."""
        document = self._pyproject
        groups = [
            table(document, "project").get("dependencies"),
            *table(document, "project", "optional-dependencies").values(),
            *table(document, "dependency-groups").values(),
        ]
        texts = (text for group in groups if isinstance(group, list) for text in group)
        found = (_NAME.match(text) for text in texts if isinstance(text, str))
        # A path, a repository or a member of the workspace needs no index. Nor do its own extras.
        elsewhere = [
            *table(document, "tool", "uv", "sources"),
            table(document, "project").get("name"),
        ]
        names = {normalize(each[1]) for each in found if each and not each[2]}
        return names - {normalize(str(name)) for name in elsewhere}

    def _is_private(self, name: str) -> bool:
        return self.routes.source_of(name) == TEAM

    def _is_public(self, name: str) -> bool:
        return not (self._is_private(name) or self.routes.extends(name))

    def _is_of_team(self, url: str) -> bool:
        return index_root(url) in {
            index_root(self.team.private_url),
            index_root(self.team.index_url),
        }
