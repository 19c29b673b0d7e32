"""Reads the `Needs` of one file of a project, for one Python on one platform.

What may make the install fail offline becomes a `Concern`; one that is not certain is a *doubt*.
The needs also get a `digest` of all files and settings that decide the install. A *trial*, the real
install by `--build`, counts only while that digest stays the same.
"""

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
"""Number of files that `_texts_beside` takes for each pattern in each folder."""
_CUTOFF = re.compile(r"(?i)exclude.newer|uploaded.prior.to|min.release.age|cool.down.period")
"""The names that the tools have for a limit on upload times, as settings and as variables."""


def needs_of(project: LocalProject, target: Target, remote: RemoteIncludes) -> Needs | None:
    """Return what a file needs; None if it asks for nothing.

    Errors in the project become concerns. Raises UsageError for invalid settings of pip.
    """
    path, files = project.path, files_of(project, remote)
    try:
        # Both calls raise if a settings file is a link out of the project's repository. They come
        # first, because later steps open those files without such a check.
        projects.read(path, files).check_links()
        files.check_uv_settings(project.folder)
    except DpipError as error:
        return Needs(concerns=(unsolved(error.message),))
    of_pip: tuple[PipSetting, ...] = ()
    if tool_of(path).reads_pip_settings:
        # An inactive .venv may have come with a stranger's project, so its pip.conf is not read.
        of_pip = install_settings("", os.environ)
    # The files in pip's settings are the user's own, so they may be anywhere.
    pip_files = ProjectFiles(read_url=remote.read)
    pip = read_pip_settings(of_pip, pip_files, os.environ)
    parsed = projects.read(
        path, files, target=target, pip=pip, members=project.members, selection=project.selection
    )
    needs = _read_needs(project, parsed, target)
    if not (needs.has_packages or needs.concerns or _is_project_anyway(parsed, needs)):
        return None

    remote_texts = files.remote_texts | pip_files.remote_texts
    concerns = [*needs.concerns, *map(_doubt_about_remote_file, remote_texts)]
    if not parsed.tool.project_file:  # A file of pip. For the others, `with_settings` does this.
        concerns += (
            _doubt_about_ignored_setting(name, needs.installer) for name in parsed.ignored_settings
        )

    texts = {*files.texts.values(), *pip_files.texts.values(), *remote_texts.values()}
    texts.update(_texts_read_by_builds(project, needs))
    settings = _settings_for_digest(project, parsed, needs, of_pip)
    return replace(
        needs,
        concerns=tuple(dict.fromkeys(concerns)),
        included_files=tuple(
            path for path in files.texts if path.suffix.lower() in {".txt", ".in"}
        ),
        shown_repositories=tuple(_shown_repositories(path, files)),
        remote_hosts=frozenset(urlsplit(url).hostname or "" for url in remote_texts),
        has_cutoff=_may_have_cutoff(parsed, [*texts, *settings]),
        digest=digest_of([*sorted(texts), *settings]),
    )


def _texts_read_by_builds(project: LocalProject, needs: Needs) -> Iterator[str]:
    """Yield, for the digest, the texts or hashes of further files that a tool or build may read."""
    yield from _texts_beside([project.folder, *(build.folder for build in needs.builds)])
    is_hidden = needs.has_concern(ConcernKind.HIDDEN_DEPENDENCIES)
    for build in needs.builds:
        if needs.has_computed_dependencies or is_hidden or build.needs.doubt:
            yield from _digests_of_inputs(build.folder)


def _settings_for_digest(
    project: LocalProject, parsed: UserProject, needs: Needs, of_pip: Iterable[PipSetting]
) -> list[str]:
    """Return the settings that decide an install, as strings for `Needs.digest`.

    Changing their form or order changes the digests, so that no stored trial counts any more.
    """
    indexes = needs.indexes
    settings = [indexes.default]
    # A lock file names its indexes itself.
    if not is_lock(project.path.name):
        settings += [url for url in indexes.urls if url != indexes.default]
    settings += [indexes.strategy, str(parsed.ignored_settings)]
    if needs.choice:
        settings.append(str(project.install_commands()))
    settings += sorted(str(setting) for setting in of_pip if setting.effect != "no effect")
    return settings


def is_for_pip(project: LocalProject) -> bool:
    """Return whether a project names no tool, and its files are chosen as pip would choose them.

    A package that names no tool is read with pip's settings, so the answer is yes. Any other such
    project is read with uv's, so that its names reach no other index than with `uv sync`. Then the
    answer is yes only if no setting makes pip and uv choose differently.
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
        parsed = projects.read(path, ProjectFiles(confines_includes=True))
        parsed.check_links()
        if any(map(_changes_choice, install_settings("", os.environ))):
            return False
        return has_indexes_of_pip(parsed) and not _may_have_cutoff(parsed, ())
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


def _read_needs(local: LocalProject, project: UserProject, target: Target) -> Needs:
    """Return what a lock file or requirements need. An error in them becomes a concern."""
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
    the table of an index. A false match is cheap: a snapshot then includes the upload times.
    """
    of_uv = settings_of_uv_pip(project.path.parent, os.environ).files
    of_tool = project.reader.settings(project.path.absolute(), os.environ)
    variables = (name for name, value in os.environ.items() if value)
    return any(map(_CUTOFF.search, (*texts, str(of_uv), str(of_tool), *variables)))


def _doubt_about_ignored_setting(setting: str, installer: Installer) -> Concern:
    reason = f"{setting} is not taken into account"
    if installer is not Installer.PIP_INSTALL:
        return uncertain(reason)
    # The setting is one of `uv pip`, about which a trial with pip says nothing.
    remedy = "to try `uv pip`, set UV_INDEX_STRATEGY=first-index and run `dpip prefetch --build`"
    return Concern(ConcernKind.OTHER_TOOL, reason, remedy)


def _doubt_about_remote_file(url: str) -> Concern:
    return Concern(
        ConcernKind.REMOTE_FILE,
        f"each install reads {bare_url(url)}, which dpip does not keep",
        "save that file in the project and include it by its path, or make a wheelhouse",
    )


def _shown_repositories(path: Path, files: ProjectFiles) -> Iterator[GitSource]:
    """Yield the git dependencies that dpip sees in the files when it wraps an install command.

    It then reads the named file and the requirements files that this includes, but not the files
    of the local projects that they name.
    """
    for file, text in files.texts.items():
        is_own_project = file.suffix == ".toml" and file.resolve() == path.resolve()
        if is_own_project or file.suffix.lower() in {".txt", ".in"}:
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
    """Yield a hash of each file from which a local project's build may compute dependencies."""
    for path in build_inputs(folder):
        with suppress(UsageError):
            yield digest_of([path.name, ProjectFiles().text(path)])
