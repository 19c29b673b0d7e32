"""Adds to `Needs` what lock files and requirements have in common: settings and local builds.

What may make the install fail offline becomes a `Concern` (`prefetch/concerns.py`).
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.prefetch.concerns import unbuilt, uncertain, unsolved
from dpip.features.prefetch.reading.indexes import is_link_page, with_indexes
from dpip.features.prefetch.reading.needs import LocalBuild, ToolLimits
from dpip.projects.build_needs import BuildNeeds, build_files, build_needs
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import FormatControl, ReleaseControl

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import Needs
    from dpip.projects.files import ProjectFiles
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.project import UserProject
    from dpip.tools import Tool


def with_settings(needs: Needs, project: UserProject) -> Needs:
    """Add the indexes and the limits of a project, and a concern for each ignored setting."""
    settings = project.settings
    not_understood = project.not_understood
    ignored = [*not_understood.deciding, *not_understood.others]
    links = (url for url in settings.find_links if "://" in url and not is_link_page(url))
    ignored += (f"--find-links {bare_url(url)} is not taken into account" for url in links)
    return replace(
        with_indexes(needs, project),
        limits=_limits(project.tool, settings, project.pip),
        concerns=(*needs.concerns, *map(uncertain, ignored)),
    )


def _limits(tool: Tool, settings: ProjectInputs, pip: ProjectInputs) -> ToolLimits:
    """Return the limits in a project's `settings`, and in those of `pip` if the tool obeys them."""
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


def with_builds(needs: Needs, folders: Iterable[Path], files: ProjectFiles) -> Needs:
    """Add what the builds of local projects require, and a concern if that is not fully known."""
    builds, concerns = [], list(needs.concerns)
    for folder in dict.fromkeys(folders):
        resolved = folder.resolve()
        try:
            root = ProjectFolder(folder, files).root
            sourced = root.sourced_names
            build = build_needs(build_files(folder, files), resolved.name, sourced)
        except DpipError as error:
            concerns.append(unsolved(error.message))
            build = BuildNeeds(())
        builds.append(LocalBuild(folder, build))
        if build.doubt:
            concerns.append(unbuilt(build.doubt, resolved.name, str(resolved), build))
    return replace(needs, builds=tuple(builds), concerns=tuple(concerns))
