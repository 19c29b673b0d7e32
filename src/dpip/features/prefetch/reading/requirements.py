"""Reads the `Needs` of a requirements file, a script, or a project without a lock file.

What may make the install fail offline becomes a `Concern` (`prefetch/concerns.py`).
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.features.prefetch.concerns import Concern, ConcernKind, uncertain, unsolved
from dpip.features.prefetch.reading.advice import advice_to_lock
from dpip.features.prefetch.reading.needs import InstallRequest, Needs, Requirements
from dpip.features.prefetch.reading.pythons import minor_version
from dpip.features.prefetch.reading.settings import (
    with_builds,
    with_settings,
)
from dpip.projects.lookup import tool_of
from dpip.projects.reader import dependencies_of, is_project, to_request
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.uv import settings_of_uv_pip
from dpip.resolver.inputs import PROJECT_FILE, group_names, parse_dependency
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.project import UserProject
    from dpip.resolver.markers.environment import Target


def needs_of_requirements(local: LocalProject, project: UserProject, target: Target) -> Needs:
    """Return what a file needs. Raises DpipError."""
    path, tool, files = project.path, project.tool, project.files
    if path.name == tool.project_file and path.name != PROJECT_FILE:
        # Such as a Pipfile. dpip reads the requirements of no project file but pyproject.toml.
        concerns = _hidden_dependencies(local, target, f"it has no {tool.lock_name}")
        return with_settings(Needs(concerns=tuple(concerns)), project)
    built = [path.parent.absolute()] if is_project(path) and project.is_package else []
    try:
        # The first entry is the file with all of its extras and groups.
        everything, local_projects = project.requirements[0]
    except DynamicProject as error:
        needs = Needs(concerns=tuple(_hidden_dependencies(local, target, error.message)))
        return with_builds(with_settings(needs, project), built, files)

    needs = Needs(
        requirements=_requirements(local, project, target),
        local_archives=tuple(map(Path, everything.local_wheels)),
        not_from_index=frozenset(everything.excluded),
        linked=tuple(everything.linked),
        concerns=tuple(_concerns(local, project, target)),
    )
    needs = with_builds(needs, [*built, *local_projects], files)
    if not (needs.has_packages or needs.concerns):
        return needs  # Such as a pyproject.toml that only configures a linter.
    return with_settings(needs, project)


def _requirements(local: LocalProject, project: UserProject, target: Target) -> Requirements | None:
    """Return what to resolve for a file, as a whole and by extra or group; None if nothing."""
    everything, *others = (inputs for inputs, _ in project.requirements)
    if not (everything.requirements or everything.repositories):
        return None
    requirements = Requirements(
        _install_request(everything, target),
        for_other_targets=tuple(everything.for_other_targets),
    )
    if project.tool.project_file:  # Not pip, but a tool that resolves for all platforms at once.
        requirements = replace(
            requirements, universal=",".join(everything.requires_python.values())
        )
    elif not local.requirement:
        requirements = _with_settings_of_uv_pip(requirements, project.path.parent)
    if not others:
        return requirements
    _, by_extra = dependencies_of(project.folder)
    extras = tuple(extra for extra in by_extra if extra)  # "" has the plain dependencies.
    # `others` are the project without extras and groups, then with each extra, then with each
    # group. If there are very many, only the first is there, and so `zip` is not strict.
    production, *requests = (_install_request(inputs, target) for inputs in others)
    by_name = zip([*extras, *group_names(project.folder.document)], requests, strict=False)
    return replace(requirements, parts=tuple(by_name), production=production, extras=extras)


def _with_settings_of_uv_pip(requirements: Requirements, folder: Path) -> Requirements:
    """Add what would change the choice if `uv pip` installed a file of pip."""
    # These two variables name files, which are not read: `UserProject.ignored_settings` reports
    # them. So they are emptied here.
    settings = settings_of_uv_pip(folder, {**os.environ, "UV_CONSTRAINT": "", "UV_OVERRIDE": ""})
    limits = []
    for key in ("constraint-dependencies", "override-dependencies"):
        for line in settings.joined(key):
            with suppress(UsageError):  # uv reports invalid settings itself.
                limits.append(parse_dependency(str(line)))
    choosing_older = []
    for key in ("exclude-newer", "resolution"):
        value = settings.value(key)
        if value and value != "highest":
            choosing_older.append(key)
    return replace(
        requirements, limits_of_uv_pip=tuple(limits), older_choices_of_uv_pip=tuple(choosing_older)
    )


def _install_request(inputs: ProjectInputs, target: Target) -> InstallRequest:
    request = to_request(inputs, target)
    return InstallRequest(request, tuple(inputs.repositories), tuple(inputs.limits_by_url))


def _concerns(local: LocalProject, project: UserProject, target: Target) -> Iterator[Concern]:
    """Yield the concerns about a file's requirements that show without resolving them."""
    inputs, tool = project.settings, project.tool
    for reason in (*inputs.problems, *inputs.not_on_index):
        if reason in inputs.dynamic:
            yield from _hidden_dependencies(local, target, reason)
        else:
            yield unsolved(reason)
    for key in project.reader.keys_with_groups:
        if project.folder.document.find("tool", tool.name, key):
            reason = f"dpip does not read the groups in tool.{tool.name}.{key}"
            yield from _hidden_dependencies(local, target, reason)
    is_locked_with_others = tool is UV and is_project(project.path) and project.folder.is_managed
    if (
        is_locked_with_others
        and inputs.requirements
        and project.members.keys() - {project.folder.name}
    ):
        yield uncertain(
            "its workspace has no lock file, and the other members may limit its versions",
            advice_to_lock(project.path),
        )
    if tool.project_file and project.choice and project.choice.leaves_out:
        reason = f"there is no lock file, so {tool.name} would first resolve all groups and extras"
        yield Concern(ConcernKind.NO_LOCK, reason, advice_to_lock(project.path))


def _hidden_dependencies(project: LocalProject, target: Target, reason: str) -> Iterator[Concern]:
    """Yield the concerns for a file whose dependencies only its own tool can find."""
    path = project.path
    if path.name == tool_of(path).project_file:
        remedy = advice_to_lock(path)
        yield Concern(ConcernKind.HIDDEN_DEPENDENCIES, reason, remedy)
        # A trial install (--build) ends the first concern, but does not make a lock file.
        yield Concern(ConcernKind.NO_LOCK, "there is no lock file", remedy)
    else:
        command = project.build_command([minor_version(target.python)])
        remedy = f"run `{command}`, which runs its code"
        yield Concern(ConcernKind.HIDDEN_DEPENDENCIES, reason, remedy, needs_build=True)
