"""Reads a requirements file, a script, or a project without a lock file."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.features.prefetch.concerns import Concern, ConcernKind, uncertain, unsolved
from dpip.features.prefetch.reading.index_rules import index_roots
from dpip.features.prefetch.reading.indexes import (
    credentials_in,
    with_extra_indexes,
    with_not_followed,
)
from dpip.features.prefetch.reading.needs import IndexSettings, InstallRequest, Needs, Requirements
from dpip.features.prefetch.reading.other_installer import (
    limits_of_uv_pip,
    older_choices_of_uv_pip,
)
from dpip.features.prefetch.reading.pdm_cutoff import apply_pdm_cutoff
from dpip.features.prefetch.reading.pythons import minor
from dpip.features.prefetch.reading.settings import (
    is_package,
    settings_for,
    with_builds,
    with_settings,
)
from dpip.features.prefetch.reading.tools import advice_to_lock, tool_of
from dpip.projects.reader import dependencies_of, is_project, to_request
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.without_builds import read_everything
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import PROJECT_FILE, group_names

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.projects.files import ProjectFiles
    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.markers.environment import Target


def needs_of_requirements(
    project: LocalProject, files: ProjectFiles, target: Target, pip: Inputs
) -> Needs:
    """Return what a file needs. `pip` has the settings of pip that count. Raises DpipError."""
    path, tool = project.path, tool_of(project.path)
    if path.name == tool.project_file != PROJECT_FILE:
        # dpip reads the requirements of no other project file.
        return Needs(
            concerns=tuple(_hidden_dependencies(project, target, f"it has no {tool.lock_name}"))
        )
    built = []
    if is_project(path) and is_package(path, files):
        built.append(path.parent.absolute())
    try:
        read = read_everything(path, files, target, with_archives=True, pip=pip)
    except DynamicProject as error:
        needs = Needs(concerns=tuple(_hidden_dependencies(project, target, error.message)))
        needs = with_settings(needs, tool, settings_for(path, files, pip), pip)
        return with_builds(needs, built, files)

    everything, local_projects = read[0]
    parts = [inputs for inputs, _ in read]
    if tool.reads_pdm_settings:
        for inputs in parts:
            apply_pdm_cutoff(path.parent, os.environ, inputs)
    needs = Needs(
        requirements=_requirements(project, files, parts, target),
        local_archives=tuple(map(Path, everything.local_wheels)),
        not_from_index=frozenset(everything.excluded),
        linked=tuple(everything.linked),
        indexes=_indexes(parts, pip.extra_indexes_of_pip()),
        concerns=tuple(_concerns(project, files, target, everything)),
    )
    needs = with_builds(needs, [*built, *local_projects], files)
    if not (needs.has_packages or needs.concerns):
        return needs  # Such as a pyproject.toml that only configures a linter.
    return with_settings(needs, tool, everything, pip)


def _requirements(
    local: LocalProject, files: ProjectFiles, parts: Sequence[Inputs], target: Target
) -> Requirements | None:
    """Return the requests for the results of `read_everything`."""
    path = local.path
    everything, *others = parts
    if not (everything.requirements or everything.repositories):
        return None
    found = Requirements(
        _selection(everything, target),
        for_other_targets=tuple(everything.for_other_targets),
    )
    if tool_of(path).project_file:
        found = replace(found, universal=",".join(everything.requires_python.values()))
    elif not local.requirement:
        found = replace(
            found,
            limits_of_uv_pip=tuple(limits_of_uv_pip(path)),
            older_choices_of_uv_pip=tuple(older_choices_of_uv_pip(path)),
        )
    if not others:
        return found
    project = ProjectFolder(path.parent, files)
    extras = tuple(filter(None, dependencies_of(project)[1]))
    production, *requests = (_selection(inputs, target) for inputs in others)
    named = zip([*extras, *group_names(project.document)], requests, strict=False)
    return replace(found, parts=tuple(named), production=production, extras=extras)


def _selection(inputs: Inputs, target: Target) -> InstallRequest:
    request = to_request(inputs, target)
    return InstallRequest(request, tuple(inputs.repositories), tuple(inputs.limits_by_url))


def _indexes(parts: Sequence[Inputs], of_pip: Sequence[str]) -> IndexSettings:
    everything = parts[0]
    only_for_uv = everything.turned_off_indexes()
    turned_off = set(of_pip).difference(everything.extra_index_urls)
    # `indexes.py` adds the extra indexes in pip's settings, in their order.
    only_in_settings = set(of_pip).difference(url for _, url in everything.index_lines)
    extra = [url for url in everything.extra_index_urls if url not in only_in_settings]
    sources = [source.index for inputs in parts for source in inputs.sources]
    indexes = IndexSettings(
        default=index_root(everything.index_url or "") or "",
        sources=frozenset(index_roots(sources)),
        named_in_file=frozenset(index_roots(url for _, url in everything.index_lines)),
        named_as_extra=frozenset(index_roots([*only_for_uv, *extra])),
        only_for_uv=index_roots(only_for_uv),
        turned_off_in_settings=frozenset(index_roots(turned_off)),
        credentials=credentials_in([*sources, *only_for_uv]),
    )
    urls = [*extra, everything.index_url or ""]
    return with_extra_indexes(with_not_followed(indexes, urls), urls)


def _concerns(
    project: LocalProject, files: ProjectFiles, target: Target, inputs: Inputs
) -> Iterator[Concern]:
    for reason in (*inputs.problems, *inputs.not_on_index):
        if reason in inputs.dynamic:
            yield from _hidden_dependencies(project, target, reason)
        else:
            yield unsolved(reason)
    tool = tool_of(project.path)
    for key in tool.keys_with_groups:
        if files.document(project.path).find("tool", tool.name, key):
            yield from _hidden_dependencies(
                project, target, f"dpip does not read the groups in tool.{tool.name}.{key}"
            )
    if tool.reads_uv_settings and is_project(project.path) and inputs.requirements:
        yield from _about_workspace(project.path, files)


def _about_workspace(path: Path, files: ProjectFiles) -> Iterator[Concern]:
    """Yield a doubt if a project's workspace has other members, which uv resolves with it."""
    project = ProjectFolder(path.parent, files)
    if project.is_managed and project.root.members.keys() - {project.name}:
        yield uncertain(
            "its workspace has no lock file, and the other members may limit its versions",
            advice_to_lock(path),
        )


def _hidden_dependencies(project: LocalProject, target: Target, reason: str) -> Iterator[Concern]:
    """Yield the concerns for a file whose dependencies only its own tool can find."""
    path = project.path
    if path.name == tool_of(path).project_file:
        remedy = advice_to_lock(path)
        yield Concern(ConcernKind.HIDDEN_DEPENDENCIES, reason, remedy)
        # This remains after a trial install has found the dependencies.
        yield Concern(ConcernKind.NO_LOCK, "there is no lock file", remedy)
    else:
        command = project.build_command([minor(target.python)])
        remedy = f"run `{command}`, which runs its code"
        yield Concern(ConcernKind.HIDDEN_DEPENDENCIES, reason, remedy, needs_build=True)
