"""What lock files and requirements have in common: local builds, and the settings of the tool."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError
from dpip.base.http.urls import index_root
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.prefetch.concerns import unbuilt, uncertain, unsolved
from dpip.features.prefetch.reading.needs import LocalBuild, ToolLimits
from dpip.features.prefetch.reading.pdm_cutoff import apply_pdm_cutoff
from dpip.features.prefetch.reading.tools import tool_of
from dpip.projects.build_needs import BuildNeeds, build_files, build_needs
from dpip.projects.pip_settings import with_pip_settings
from dpip.projects.settings import apply_settings
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.formats.requirements_txt import Inputs
from dpip.resolver.inputs import PROJECT_FILE, FormatControl, ReleaseControl
from dpip.tools.files import table

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import Needs
    from dpip.projects.files import ProjectFiles
    from dpip.tools import Tool


def settings_for(path: Path, files: ProjectFiles, pip: Inputs) -> Inputs:
    """Return the settings with which a file is installed, without reading its requirements."""
    tool, settings = tool_of(path), Inputs()
    if path.name == PROJECT_FILE or (tool.reads_uv_settings and path.name == tool.lock_name):
        try:
            apply_settings(ProjectFolder(path.parent, files), settings, {}, for_uv_pip=False)
        except UsageError as error:
            # uv may well understand it, and the keys after it have not been read.
            settings.warnings.append(error.message)
    if tool.reads_pdm_settings:
        apply_pdm_cutoff(path.parent, os.environ, settings)
    return with_pip_settings(settings, pip)


def with_settings(needs: Needs, tool: Tool, settings: Inputs, pip: Inputs) -> Needs:
    """Add the limits and the --find-links in some settings, and a concern for each ignored one."""
    ignored, link_pages = list(settings.warnings), []
    for url in settings.find_links:
        # The node keeps no page with a query.
        if index_root(url) and "${" not in url and "?" not in url:
            link_pages.append(url)
        elif "://" in url:
            ignored.append(f"--find-links {bare_url(url)} is not taken into account")
    return replace(
        needs,
        indexes=replace(needs.indexes, link_pages=tuple(link_pages), no_index=settings.no_index),
        limits=_limits(tool, settings, pip),
        concerns=(*needs.concerns, *map(uncertain, ignored)),
    )


def _limits(tool: Tool, settings: Inputs, pip: Inputs) -> ToolLimits:
    limits = ToolLimits(
        formats=FormatControl(frozenset(settings.no_binary), frozenset(settings.only_binary)),
        exclude_newer=settings.exclude_newer,
        exclude_newer_packages=settings.exclude_newer_packages,
        build_constraints=tuple(settings.build_constraints),
    )
    if not tool.reads_pip_settings:
        return limits
    releases = ReleaseControl(frozenset(settings.all_releases), frozenset(settings.only_final))
    return replace(
        limits,
        build_formats=limits.formats,
        build_releases=releases,
        build_prefers_binary=settings.prefer_binary,
        inherited_constraints=tuple(pip.constraints),
    )


def is_package(path: Path, files: ProjectFiles) -> bool:
    """Return whether the tool of a file builds the project beside it."""
    document, tool = ProjectFolder(path.parent, files).document, tool_of(path)
    switch = tool.package_switch
    if switch and isinstance(said := document.find("tool", tool.name, switch), bool):
        return said
    return document.find("build-system") is not None or path.with_name("setup.py").exists()


def with_builds(needs: Needs, folders: Iterable[Path], files: ProjectFiles) -> Needs:
    """Add what the builds of local projects require."""
    builds, concerns = [], list(needs.concerns)
    for folder in dict.fromkeys(folders):
        real = folder.resolve()
        try:
            root = ProjectFolder(folder, files).root
            sourced = table(root.document.data, "tool", "uv", "sources")
            build = build_needs(build_files(folder, files), real.name, sourced)
        except DpipError as error:
            concerns.append(unsolved(error.message))
            build = BuildNeeds(())
        builds.append(LocalBuild(folder, build))
        if build.doubt:
            concerns.append(unbuilt(build.doubt, real.name, str(real)))
    return replace(needs, builds=tuple(builds), concerns=tuple(concerns))
