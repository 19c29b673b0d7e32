"""What `dpip doctor` says about the team's packages in the project of the current folder."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.http.invitation import Invitation
from dpip.base.http.urls import index_root
from dpip.cli.additions import DoctorReport
from dpip.client.command.command_files import read_text
from dpip.client.command.lock_files import LockText, packages_in
from dpip.client.command.project_indexes import project_indexes
from dpip.client.setup.team_credentials import credentials_url
from dpip.simple.names import normalize
from dpip.simple.routing import TEAM
from dpip.store.state.routing_table import routes_at
from dpip.tools import tool_of_project
from dpip.tools.files import read_toml, table
from dpip.tools.poetry import poetry_dependencies
from dpip.tools.uv import UV
from dpip.tools.uv_settings import settings_of_uv
from dpip.tools.uv_workspace import workspace_root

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
    problems = list(problems_in(folder, os.environ, team, routes))
    lines = [f"problem: {problem}" for problem in problems]
    if not problems and TEAM in routes.sources and not _asks_team_first(folder, team):
        if tool_of_project(folder).project_file:
            start, remedy = "to use the team's packages in this project", _remedy(folder, team)
        else:
            start = "pip gets the team's packages in this project; for `uv lock` and `uv sync`"
            remedy = UV.how_to_name_index(team)
        lines.append(f"note: {start}, {remedy}")
    return DoctorReport({"team_project": problems}, lines, failed=bool(problems))


def problems_in(
    folder: Path, environ: Mapping[str, str], team: Invitation, routes: Routes
) -> Iterator[str]:
    """Yield each problem of the project in a folder, with its remedy."""
    tool, pyproject = tool_of_project(folder), read_toml(folder / "pyproject.toml")
    if not tool.project_file:
        return  # pip writes no lock file, so the node gives it the team's packages as they are.
    is_named = any(_is_of_team(index.url, team) for index in project_indexes(folder))
    needed = sorted(
        name for name in _dependencies(pyproject, folder) if routes.source_of(name) == TEAM
    )
    # pdm has no sources for single packages; `may_confuse_sources` judges its patterns.
    is_asked = is_named if tool.reads_pdm_settings else _asks_team_first(folder, team)
    if needed and not is_asked:
        yield f"no index is named for the team's {', '.join(needed)}: {_remedy(folder, team)}"
    for package in packages_in(LockText("uv.lock", read_text(folder / "uv.lock"))):
        name = package.name
        index = package.index
        if routes.source_of(name) == TEAM:
            if index and not _is_of_team(index, team):
                remedy = _how_to_leave(index, folder, team)
                yield f"uv.lock has the team's {name} from another index: {remedy}"
        elif index_root(index) == index_root(team.private_url) and not routes.extends(name):
            remedy = f"run `uv lock --upgrade-package {name}`"
            yield f"uv.lock has {name} from the team's index, which gave it back: {remedy}"
    if not is_named:
        return
    if tool.may_confuse_sources(pyproject, team):
        yield f"{tool.name} may take a private name from another source: {_remedy(folder, team)}"
    if not tool.reads_uv_settings:
        return
    settings = settings_of_uv((), folder, environ)
    if all(index.url != credentials_url(team) for index in settings.written_indexes):
        yield "plain uv has no credentials for the team's index: run `dpip setup`"
    strategy = settings.value("index-strategy") or "first-index"
    if strategy != "first-index" and _asks_team_first(folder, team):
        yield "index-strategy makes uv ask PyPI for private names too: unset it"


def _remedy(folder: Path, team: Invitation) -> str:
    """Return how a project names the team's index."""
    return tool_of_project(folder).how_to_name_index(team)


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


def _dependencies(document: dict[str, Any], folder: Path) -> set[str]:
    """Return the names that a pyproject.toml needs from an index, and gives no source."""
    groups = [
        table(document, "project").get("dependencies"),
        *table(document, "project", "optional-dependencies").values(),
        *table(document, "dependency-groups").values(),
        table(document, "tool", "uv").get("dev-dependencies"),
    ]
    strings = (text for group in groups if isinstance(group, list) for text in group)
    matches = (_NAME.match(text) for text in strings if isinstance(text, str))
    names = [each[1] for each in matches if each and not each[2]]
    # A path, a repository or a member of the workspace needs no index. Nor do its own extras.
    elsewhere = [*table(document, "tool", "uv", "sources"), table(document, "project").get("name")]
    if root := workspace_root(folder.absolute()):
        elsewhere += table(read_toml(root / "pyproject.toml"), "tool", "uv", "sources")
    for name, entry in poetry_dependencies(table(document, "tool", "poetry")):
        (elsewhere if entry.keys() & {"source", "path", "git", "url"} else names).append(name)
    return set(map(normalize, names)) - {normalize(str(name)) for name in elsewhere}
