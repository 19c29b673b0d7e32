"""Reads what one file of a project needs in one environment."""

from __future__ import annotations

import glob
import os
import re
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import projects
from dpip.base.errors import DpipError, UsageError
from dpip.base.git.sources import sources_in
from dpip.base.pip.config import install_settings
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.prefetch.concerns import Concern, ConcernKind, uncertain, unsolved
from dpip.features.prefetch.reading.build_inputs import build_inputs
from dpip.features.prefetch.reading.files import files_of
from dpip.features.prefetch.reading.indexes import has_indexes_of_pip
from dpip.features.prefetch.reading.locks import needs_of_lock
from dpip.features.prefetch.reading.needs import Installer, Needs
from dpip.features.prefetch.reading.requirements import needs_of_requirements
from dpip.features.prefetch.recordings import digest_of
from dpip.projects.files import ProjectFiles
from dpip.projects.lookup import names_no_tool, tool_of
from dpip.projects.pip_settings import read_pip_settings
from dpip.projects.reader import is_project
from dpip.projects.uv import settings_of_uv_pip
from dpip.tools import is_lock
from dpip.tools.pipenv import PIPENV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.base.git.sources import GitSource
    from dpip.base.pip.options import PipSetting
    from dpip.features.prefetch.reading.files import RemoteIncludes
    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.projects.project import UserProject
    from dpip.resolver.markers.environment import Target

MAX_DIGESTED = 50
"""Number of files of one kind that count for `Needs.digest` without being named anywhere."""
_CUTOFF = re.compile(r"(?i)exclude.newer|uploaded.prior.to|min.release.age|cool.down.period")
"""The names that the tools have for a limit on upload times, as settings and as variables."""


def needs_of(project: LocalProject, target: Target, remote: RemoteIncludes) -> Needs | None:
    """Return what a file needs; None if it asks for nothing.

    Errors in the project become concerns. Raises UsageError for invalid settings of pip.
    """
    path, files = project.path, files_of(project, remote)
    try:
        # Many steps look up settings in these files, and must not follow a link out of a clone.
        projects.read(path, files).check_links()
        files.check_uv_settings(project.folder)
    except DpipError as error:
        return Needs(concerns=(unsolved(error.message),))
    of_pip: tuple[PipSetting, ...] = ()
    if tool_of(path).reads_pip_settings:
        # Not those of a .venv that is not active: it may have come with a stranger's project.
        of_pip = install_settings("", os.environ)
    # The files in pip's settings are the user's own, so they may be anywhere.
    pip_files = ProjectFiles(read_url=remote.read)
    pip = read_pip_settings(of_pip, pip_files, os.environ)
    read = projects.read(
        path, files, target=target, pip=pip, members=project.members, selection=project.selection
    )
    needs = _read(project, read, target)
    if not (needs.has_packages or needs.concerns or _is_project_anyway(read, needs)):
        return None

    indexes, ignored = needs.indexes, read.ignored_settings
    remote_texts = files.remote_texts | pip_files.remote_texts
    concerns = [*needs.concerns, *map(_about_remote_file, remote_texts)]
    if not read.tool.project_file:
        concerns += (_about_uv_pip(name, needs.installer) for name in ignored)

    texts = {*files.texts.values(), *pip_files.texts.values(), *remote_texts.values()}
    texts.update(_texts_beside([project.folder, *(build.folder for build in needs.builds)]))
    is_computed = needs.has_computed_dependencies or needs.has_concern(
        ConcernKind.HIDDEN_DEPENDENCIES
    )
    for build in needs.builds:
        if is_computed or build.needs.doubt:
            texts.update(_digests_of_inputs(build.folder))
    # A lock file names its indexes itself.
    extra = () if is_lock(path.name) else indexes.urls
    settings = [indexes.default, *(x for x in extra if x != indexes.default)]
    settings += [indexes.strategy, str(ignored)]
    if needs.choice:
        settings.append(str(project.install_commands()))
    settings += sorted(str(each) for each in of_pip if each.effect != "no effect")
    return replace(
        needs,
        concerns=tuple(dict.fromkeys(concerns)),
        included_files=tuple(
            path for path in files.texts if path.suffix.lower() in {".txt", ".in"}
        ),
        shown_repositories=tuple(_shown_repositories(path, files)),
        remote_hosts=frozenset(urlsplit(url).hostname or "" for url in remote_texts),
        has_cutoff=_may_have_cutoff(read, [*texts, *settings]),
        digest=digest_of([*sorted(texts), *settings]),
    )


def is_for_pip(project: LocalProject) -> bool:
    """Return whether a project names no tool, and its files are chosen as pip would choose them.

    A project that is no package is read with uv's settings, so that its names reach no other index
    than with `uv sync`. That serves pip too, unless the user's settings make the two differ.
    """
    path = project.path
    if not is_project(path):
        return False
    if not tool_of(path).project_file:
        return True
    if project.selection or not names_no_tool(path):
        return False
    if os.environ.get("UV_PYTHON") or os.environ.get("UV_PROJECT_ENVIRONMENT"):
        return False
    with suppress(DpipError):  # `needs_of` reports it.
        read = projects.read(path, ProjectFiles(confines_includes=True))
        read.check_links()
        if any(map(_changes_choice, install_settings("", os.environ))):
            return False
        return has_indexes_of_pip(read) and not _may_have_cutoff(read, ())
    return False


def _changes_choice(setting: PipSetting) -> bool:
    """Return whether a setting of pip, other than its index, changes what it downloads."""
    if setting.name == "find-links":
        return "://" in setting.value
    about_connection = {"index-url", "trusted-host", "proxy", "cert", "client-cert"}
    return setting.effect != "no effect" and setting.name not in about_connection


def _is_project_anyway(project: UserProject, needs: Needs) -> bool:
    """Return whether a file that needs nothing gets a result, unlike the settings of a linter."""
    if is_lock(project.path.name) or (needs.choice and needs.choice.leaves_out):
        return True
    return is_project(project.path) and bool(project.folder.name)


def _read(local: LocalProject, project: UserProject, target: Target) -> Needs:
    path = project.path
    try:
        if project.lock is not None:
            needs = needs_of_lock(local, project, project.lock, target)
        else:
            needs = needs_of_requirements(local, project, target)
        return replace(needs, choice=project.choice)
    except DpipError as error:
        reason = error.message
    except RecursionError:
        reason = f"{path} is nested too deeply"
    except (OSError, ValueError, RuntimeError) as error:
        # Such as a path that is too long, has a null byte, or is a loop of links.
        reason = f"{path} is invalid: {error}"
    return Needs(concerns=(unsolved(reason),))


def _may_have_cutoff(project: UserProject, texts: Iterable[str]) -> bool:
    """Return whether any file or setting of an install names a limit on upload times.

    This searches the text, so that it also finds a limit that dpip does not obey, such as one in
    the row of an index. One too many costs only the upload times in a snapshot.
    """
    of_uv = settings_of_uv_pip(project.path.parent, os.environ).files
    of_tool = project.reader.settings(project.path.absolute(), os.environ)
    variables = (name for name, value in os.environ.items() if value)
    return any(map(_CUTOFF.search, (*texts, str(of_uv), str(of_tool), *variables)))


def _about_uv_pip(setting: str, installer: Installer) -> Concern:
    reason = f"{setting} is not taken into account"
    if installer is not Installer.PIP_INSTALL:
        return uncertain(reason)
    # It is a setting of `uv pip`, about which a trial with pip says nothing.
    remedy = "to try `uv pip`, set UV_INDEX_STRATEGY=first-index and run `dpip prefetch --build`"
    return Concern(ConcernKind.OTHER_TOOL, reason, remedy)


def _about_remote_file(url: str) -> Concern:
    return Concern(
        ConcernKind.REMOTE_FILE,
        f"each install reads {bare_url(url)}, which dpip does not keep",
        "save that file in the project and include it by its path, or make a wheelhouse",
    )


def _shown_repositories(path: Path, files: ProjectFiles) -> Iterator[GitSource]:
    # A command reads the files that a requirements file includes, but not the projects in it.
    for each, text in files.texts.items():
        is_own_project = each.suffix == ".toml" and each.resolve() == path.resolve()
        if is_own_project or each.suffix.lower() in {".txt", ".in"}:
            yield from sources_in(text)


def _texts_beside(folders: Iterable[Path]) -> Iterator[str]:
    """Yield the usual files with settings and requirements, which a tool or a build may read."""
    for folder in folders:
        for pattern in ("*.toml", PIPENV.project_file, "*requirements*.*", "requirements/*.*"):
            # Unlike `Path.glob`, this raises no error for a folder that cannot be read.
            for name in islice(glob.iglob(pattern, root_dir=folder), MAX_DIGESTED):  # noqa: PTH207
                with suppress(UsageError):
                    yield ProjectFiles().text(folder / name)


def _digests_of_inputs(folder: Path) -> Iterator[str]:
    for path in build_inputs(folder):
        with suppress(UsageError):
            yield digest_of([path.name, ProjectFiles().text(path)])
