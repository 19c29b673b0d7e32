"""What `dpip doctor` says about the team's packages in the project of the current folder."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.http.invitation import Invitation
from dpip.base.http.urls import index_root
from dpip.cli.additions import DoctorReport
from dpip.client.command.lock_files import LockText, packages_in
from dpip.client.setup.team_credentials import credentials_url
from dpip.projects.indexes import project_indexes
from dpip.projects.lookup import project_tool, tool_of
from dpip.projects.uv import UV_PROJECTS
from dpip.simple.routing import TEAM
from dpip.store.state.routing_table import routes_at
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.settings import Settings
    from dpip.simple.routing import Routes


def examine_project(settings: Settings) -> DoctorReport:
    """Return what keeps a member's project from using the team's packages."""
    folder = Path.cwd()
    if not (settings.team and (folder / "pyproject.toml").is_file()):
        return DoctorReport({"team_project": []}, [])
    team, routes = Invitation.parse(settings.team), routes_at(settings.home)
    problems = list(problems_in(folder, os.environ, team, routes))
    lines = [f"problem: {problem}" for problem in problems]
    if not problems and TEAM in routes.sources and not _asks_team_first(folder, team):
        if tool_of(folder / "pyproject.toml").project_file:
            start, remedy = "to use the team's packages in this project", _remedy(folder, team)
        else:
            start = "pip gets the team's packages in this project; for `uv lock` and `uv sync`"
            remedy = UV_PROJECTS.how_to_name_index(team)
        lines.append(f"note: {start}, {remedy}")
    return DoctorReport({"team_project": problems}, lines, failed=bool(problems))


def problems_in(
    folder: Path, environ: Mapping[str, str], team: Invitation, routes: Routes
) -> Iterator[str]:
    """Yield each problem of the project in a folder, with its remedy."""
    project = projects.read(folder / "pyproject.toml", environ=environ)
    tool = project.tool
    if not tool.project_file:
        return  # pip writes no lock file, so the node gives it the team's packages as they are.
    try:
        # uv's settings after `dpip join` have the team's index only for its credentials.
        indexes = project.indexes
        named = project_indexes(folder) if tool is UV else indexes.declared
    except UsageError as error:
        yield error.message
        return
    of_team = [index for index in named if _is_of_team(index.url, team)]
    needed = sorted(
        name for name in project.names_without_source() if routes.source_of(name) == TEAM
    )
    if needed and all(index.is_explicit for index in of_team):
        yield f"no index is named for the team's {', '.join(needed)}: {_remedy(folder, team)}"
    for package in packages_in(LockText("uv.lock", text_of(folder / "uv.lock"))):
        name = package.name
        index = package.index
        if routes.source_of(name) == TEAM:
            if index and not _is_of_team(index, team):
                remedy = _how_to_leave(index, folder, team)
                yield f"uv.lock has the team's {name} from another index: {remedy}"
        elif index_root(index) == index_root(team.private_url) and not routes.extends(name):
            remedy = f"run `uv lock --upgrade-package {name}`"
            yield f"uv.lock has {name} from the team's index, which gave it back: {remedy}"
    if not of_team:
        return
    if project.reader.may_confuse_sources(indexes, team):
        yield f"{tool.name} may take a private name from another source: {_remedy(folder, team)}"
    if tool is not UV:
        return
    if all(
        index.url != credentials_url(team) for index in project.reader.configured(folder, environ)
    ):
        yield "plain uv has no credentials for the team's index: run `dpip setup`"
    if indexes.strategy != "first-index" and _asks_team_first(folder, team):
        yield "index-strategy makes uv ask PyPI for private names too: unset it"


def _remedy(folder: Path, team: Invitation) -> str:
    """Return how a project names the team's index."""
    return project_tool(folder / "pyproject.toml").how_to_name_index(team)


def _how_to_leave(index: str, folder: Path, team: Invitation) -> str:
    """Return how uv.lock gets a package from the team in place of another index."""
    root = index_root(index)
    if all(index_root(each.url) != root for each in project_indexes(folder)):
        return "run `uv lock` again"
    # `uv lock` alone would keep an index that the project names.
    return (
        f"the project names {root}; if the team's server had that address, replace it with"
        f" {team.private_url}, or else make that the package's source, and run `uv lock` again"
    )


def _asks_team_first(folder: Path, team: Invitation) -> bool:
    """Return whether a project names the team server for all packages."""
    indexes = project_indexes(folder)
    return any(index.for_all_names and _is_of_team(index.url, team) for index in indexes)


def _is_of_team(url: str, team: Invitation) -> bool:
    return index_root(url) in {index_root(team.private_url), index_root(team.index_url)}
