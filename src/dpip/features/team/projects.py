"""What `dpip doctor` says about the team's packages in the project of the current folder."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.http.urls import index_root
from dpip.base.invitation import Invitation
from dpip.cli.additions import DoctorReport
from dpip.client.command_files import read_text
from dpip.client.lock_files import LockText, packages_in
from dpip.client.project_indexes import project_indexes, read_toml, rows, table, uv_documents
from dpip.client.team_credentials import credentials_url
from dpip.simple.names import normalize
from dpip.simple.routing import TEAM
from dpip.store.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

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
        lines.append(f"note: to use the team's packages in this project, {_remedy(folder, team)}")
    return DoctorReport({"team_project": problems}, lines, failed=bool(problems))


def problems_in(
    folder: Path, environ: Mapping[str, str], team: Invitation, routes: Routes
) -> Iterator[str]:
    """Yield each problem of the project in a folder, with its remedy."""
    pyproject = read_toml(folder / "pyproject.toml")
    is_named = any(_is_of_team(index.url, team) for index in project_indexes(folder))
    needed = sorted(name for name in _dependencies(pyproject) if routes.source_of(name) == TEAM)
    if needed and not is_named:
        yield f"no index is named for the team's {', '.join(needed)}: {_remedy(folder, team)}"
    for package in packages_in(LockText("uv.lock", read_text(folder / "uv.lock"))):
        name = package.name
        index = package.index
        if routes.source_of(name) == TEAM:
            if index and not _is_of_team(index, team):
                yield f"uv.lock has the team's {name} from another index: run `uv lock` again"
        elif index_root(index) == index_root(team.private_url) and not routes.extends(name):
            remedy = f"run `uv lock --upgrade-package {name}`"
            yield f"uv.lock has {name} from the team's index, which gave it back: {remedy}"
    if not is_named:
        return
    if (tool := _tool_of(folder)) != "uv":
        is_safe = _is_poetry_safe if tool == "poetry" else _is_pdm_safe
        if not is_safe(rows(table(pyproject, "tool", tool), "source"), team):
            yield f"{tool} may take a private name from another source: {_remedy(folder, team)}"
        return
    documents = uv_documents(folder, environ).values()
    urls = {str(row.get("url")) for document in documents for row in rows(document, "index")}
    if credentials_url(team) not in urls:
        yield "plain uv has no credentials for the team's index: run `dpip setup`"
    strategies = [environ.get("UV_INDEX_STRATEGY")]
    strategies += [document.get("index-strategy") for document in documents]
    strategy = next(filter(None, strategies), "first-index")
    if strategy != "first-index" and _asks_team_first(folder, team):
        yield "index-strategy makes uv ask PyPI for private names too: unset it"


def _tool_of(folder: Path) -> str:
    """Return "poetry", "pdm" or "uv": the tool that installs the project in a folder."""
    tools = table(read_toml(folder / "pyproject.toml"), "tool")
    if table(tools, "poetry") or (folder / "poetry.lock").exists():
        return "poetry"
    # A project of any tool may have settings for pdm's build backend.
    return "pdm" if "source" in table(tools, "pdm") or (folder / "pdm.lock").exists() else "uv"


def _is_poetry_safe(sources: Iterable[dict[str, Any]], team: Invitation) -> bool:
    """Return whether poetry asks no other source for a private name, with or without a token."""
    priorities = {
        index_root(str(row.get("url"))): row.get("priority", "primary")
        for row in sources
        if row.get("priority") != "explicit"
    }
    primary = [url for url, priority in priorities.items() if priority != "supplemental"]
    if primary == [index_root(team.index_url)]:
        # Without a token, `/simple/` answers 404 for a private name.
        return len(priorities) == 1
    return primary == [index_root(team.private_url)]


def _is_pdm_safe(sources: Iterable[dict[str, Any]], team: Invitation) -> bool:
    """Return whether pdm has no source but the team's. It ignores the errors of a source."""
    urls = {str(row.get("name")): str(row.get("url")) for row in sources}
    return "pypi" in urls and all(_is_of_team(url, team) for url in urls.values())


def _remedy(folder: Path, team: Invitation) -> str:
    """Return how a project names the team's index."""
    tool = _tool_of(folder)
    if tool == "poetry":
        return (
            f"run `poetry source add team {team.private_url}`, and make every other source"
            " supplemental, as with `poetry source add --priority supplemental PyPI`"
        )
    if tool == "pdm":
        return (
            f'give pyproject.toml only one [[tool.pdm.source]], with name = "pypi" and'
            f' url = "{team.index_url}"'
        )
    return (
        f'add [[tool.uv.index]] with name = "team" and url = "{team.private_url}" to'
        " pyproject.toml, without `explicit`"
    )


def _asks_team_first(folder: Path, team: Invitation) -> bool:
    """Return whether a project names the team server for all packages."""
    indexes = project_indexes(folder)
    return any(index.for_all_names and _is_of_team(index.url, team) for index in indexes)


def _is_of_team(url: str, team: Invitation) -> bool:
    return index_root(url) in {index_root(team.private_url), index_root(team.index_url)}


def _dependencies(document: dict[str, Any]) -> set[str]:
    """Return the names that a pyproject.toml needs from an index."""
    groups = [
        table(document, "project").get("dependencies"),
        *table(document, "project", "optional-dependencies").values(),
        *table(document, "dependency-groups").values(),
    ]
    strings = (text for group in groups if isinstance(group, list) for text in group)
    matches = (_NAME.match(text) for text in strings if isinstance(text, str))
    # A path, a repository or a member of the workspace needs no index. Nor do its own extras.
    elsewhere = [
        *table(document, "tool", "uv", "sources"),
        table(document, "project").get("name"),
    ]
    names = {normalize(each[1]) for each in matches if each and not each[2]}
    return names - {normalize(str(name)) for name in elsewhere}
