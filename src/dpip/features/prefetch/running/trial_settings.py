"""Keeps a trial install from running with other settings than its plan has obeyed.

In a *trial* (`trial.py`), a tool installs a copy of a project. The *plan* is dpip's own choice of
files for that project, which may have used the settings of both pip and uv.

A tool that does not know the index of a private package asks the public one, and would run a
stranger's package of that name. The functions raise UsageError if a trial cannot be made safe.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.own_urls import OwnUrls
from dpip.base.pip.config import install_settings, pip_files
from dpip.base.pip.indexes import is_public_index
from dpip.base.pip.program import CONFIGURED_PYTHON, PipMissing, environment_python
from dpip.features.prefetch.reading.needs import Installer
from dpip.projects import uv
from dpip.projects.files import ProjectFiles
from dpip.projects.model import Indexes, index_roots, is_deciding
from dpip.projects.uv import SETUP_INDEX_PREFIX
from dpip.projects.without_builds import working_directory
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import PROJECT_FILE
from dpip.tools.pip import PIP, PIP_FILE_VARIABLES

if TYPE_CHECKING:
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.tools import Tool
    from dpip.tools.uv_merge import UvSettings

_DESTINATIONS = ("target", "prefix", "root")


def needs_uv_pip(task: InstallTask, node_url: str) -> bool:
    """Return whether `uv pip` must replace pip in the trial of a file such as requirements.txt.

    It must if the file was planned for `uv pip`, or needs an index or a source that only uv knows.
    Raises UsageError if it also needs an index or a setting that only pip knows.
    """
    indexes, folder = task.needs.indexes, working_directory(task.project.path)
    uv_settings = uv.settings_of_uv_pip(folder, os.environ)
    needed = _indexes_from_settings(indexes, uv_settings, OwnUrls(node_url))
    indexes_of_pip = (
        setting.value
        for setting in install_settings("", os.environ)
        if setting.name.endswith("index-url")
    )
    unknown_to_pip = needed.difference(index_roots(indexes_of_pip))
    # uv asks an explicit index only for the packages that have it as their source.
    explicit = [index for index in indexes.declared if index.is_explicit]
    indexes_of_uv = (index.url for index in (*uv.asked_indexes(uv_settings), *explicit))
    unknown_to_uv = needed.difference(index_roots(indexes_of_uv))
    # Only uv reads `tool.uv.sources`. They apply to the project's dependencies, but not to --with.
    sources = ProjectFolder(folder, ProjectFiles()).sourced_names
    has_sources = sources and not task.project.requirement

    if task.needs.installer is Installer.PIP_INSTALL and not (unknown_to_pip or has_sources):
        return False
    if only_of_pip := [*sorted(unknown_to_uv), *_deciding_settings_of_pip()]:
        raise UsageError(
            f"uv's settings are needed to try it, but only pip's name {only_of_pip[0]};"
            " give both tools the same indexes, and put other options into the requirements file"
        )
    return True


def _indexes_from_settings(
    indexes: Indexes, uv_settings: UvSettings, own_urls: OwnUrls
) -> set[str]:
    """Return the indexes of a plan that a tool asks only if its own settings name them."""
    from_dpip_setup = (
        index.url
        for index in uv.declared_indexes(uv_settings)
        if index.name.startswith(SETUP_INDEX_PREFIX)
    )
    in_file = (index.url for index in indexes.asked if index.file and index.tool == PIP.name)
    planned = set(indexes.urls).difference(index_roots((*in_file, *from_dpip_setup)))
    return {url for url in planned if not (is_public_index(url) or own_urls.is_node(url))}


def _deciding_settings_of_pip() -> list[str]:
    """Return the names of the settings, besides indexes, that a plan obeys and uv would not."""
    obeyed = (setting for setting in install_settings("", os.environ) if setting.effect == "obeyed")
    names = {setting.name for setting in obeyed if setting.switch is not False}
    return sorted(name for name in names if is_deciding(name) or name in {"no-index", "find-links"})


def require_own_destination(task: InstallTask, tool: Tool) -> None:
    """Refuse the settings with which a tool would install into a folder of the user."""
    named = []
    if tool.reads_pip_settings:
        pip_settings = install_settings("", os.environ)
        named = [setting.name for setting in pip_settings if setting.name in _DESTINATIONS]
    elif task.needs.installer is not Installer.PROJECT_TOOL:
        settings = uv.settings_of_uv_pip(task.project.folder, os.environ)
        named = [key for key in _DESTINATIONS if settings.value(key)]
    if named:
        raise UsageError(f"with `{named[0]}` set, {tool.name} would install into your folder")


def bring_settings_of_pip(environment: Path) -> dict[str, str]:
    """Copy the pip.conf of the active environment; return the variables that a trial needs."""
    variables = {}
    for name in filter(os.environ.get, PIP_FILE_VARIABLES):
        # The trial has another working folder, so the paths must become absolute. They are written
        # as URLs, because pip splits the variable at spaces, which an absolute path may have.
        words = os.environ[name].split()
        variables[name] = " ".join(map(_as_url, words))
    with suppress(PipMissing):
        for path in filter(os.path.isfile, pip_files(os.environ).get("site", ())):
            shutil.copyfile(path, environment / path.name)
            # The new environment has no pip, so dpip asks this Python's pip about that pip.conf.
            variables[CONFIGURED_PYTHON] = str(environment_python(os.environ))
    return variables


def _as_url(path_or_url: str) -> str:
    if "://" in path_or_url or path_or_url.startswith("file:"):
        return path_or_url
    return Path(path_or_url).absolute().as_uri()


def bring_settings_of_uv(folder: Path, copy: Path, above_copy: Path) -> None:
    """Give uv the same settings in the `copy` of a project as it has in the original `folder`.

    A uv.toml that lies above the project, and so was not copied, is put into `above_copy`.
    """
    for path, settings in uv.settings_of_uv_pip(folder, os.environ).files.items():
        if not settings or settings in uv.settings_of_uv_pip(copy, os.environ).files.values():
            continue
        if path.name == PROJECT_FILE:
            raise UsageError(f"uv's settings are in {path}, which is outside of the project")
        shutil.copyfile(path, above_copy / "uv.toml")
