"""Reads a lock file, and notices if it lacks a requirement or has another hash of its project.

A tool has many more reasons to lock again, and only the tool itself knows them: `uv lock --check`.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import filterfalse
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from packaging.specifiers import SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.packages.requires_python import RequiresPython
from dpip.client.command.project_indexes import project_indexes
from dpip.features.prefetch.concerns import Concern, ConcernKind, missing, unbuilt, uncertain
from dpip.features.prefetch.reading.indexes import with_extra_indexes
from dpip.features.prefetch.reading.needs import IndexSettings, Needs
from dpip.features.prefetch.reading.pythons import (
    minor,
    without_stand_ins,
)
from dpip.features.prefetch.reading.settings import (
    is_package,
    settings_for,
    with_builds,
    with_settings,
)
from dpip.features.prefetch.reading.tools import advice_to_lock, metadata_of, script_of, tool_of
from dpip.projects.lock_hashes import has_project_changed
from dpip.projects.reader import dependencies_of
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.without_builds import Lock, read_lock
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import dependency_group, group_names, parse_dependency
from dpip.simple.names import normalize
from dpip.tools.files import array, read_toml, rows, table
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.projects.files import ProjectFiles
    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import Requirement
    from dpip.tools import Tool

_FOLDERS = {"editable", "virtual", "directory"}
_SYSTEMS_OF_PDM = {"linux": "linux", "darwin": "macos", "win32": "windows"}
_SAME_MACHINES = (("x86_64", "amd64"), ("aarch64", "arm64"), ("x86", "i386", "i686"))


def needs_of_lock(project: LocalProject, files: ProjectFiles, target: Target, pip: Inputs) -> Needs:
    """Return what a lock file needs. `pip` has the settings of pip that count. Raises DpipError."""
    path = project.path
    tool, settings = tool_of(path), settings_for(path, files, pip)
    beside = ProjectFolder(path.parent, files).document.data
    lock = read_lock(path.name, files.text(path), target, beside, project.members)
    if concern := _about_target(path, target):
        # The folders keep the members of its workspace from being resolved by themselves.
        return Needs(Lock((), lock.folders), concerns=(concern,))
    indexes = IndexSettings()
    if not tool.lock_names_indexes:
        indexes = with_extra_indexes(indexes, [each.url for each in project_indexes(path.parent)])

    concerns = [
        unbuilt(f"the build of {name} may fetch more", name, name) for name in lock.source_archives
    ]
    outdated: list[str] = []
    if tool.locks_again and path.name == tool.lock_name:
        outdated += _lacking_requirements(path, files, lock, settings, target)
    if script := script_of(path):
        lines = array(metadata_of(script), "dependencies")
        with suppress(UsageError):  # uv reports an invalid script itself.
            wanted = [replace(parse_dependency(str(line)), extras=()) for line in lines]
            outdated += _not_locked(wanted, _local_names(path), lock, settings, target)
    if has_project_changed(path):
        outdated.append(f"{tool.project_file} has changed since it was locked")
    concerns += (Concern(ConcernKind.OUTDATED_LOCK, x, advice_to_lock(path)) for x in outdated)

    computed = []
    if path.name == UV.lock_name:
        projects = (ProjectFolder(path.parent / name, files) for name in lock.folders)
        computed = [each.name or each.folder.name for each in projects if _is_computed(each)]
    for name in computed:
        reason = f"only a build can tell whether the dependencies of {name} are still as locked"
        command = project.build_command([minor(target.python)])
        concerns.append(uncertain(reason, f"run `{command}`, which runs its code"))

    built = [path.parent / name for name in lock.folders if name not in lock.virtual]
    for folder in filterfalse(os.path.isdir, built):
        # As in an early layer of an image, which has only the files of the workspace's root.
        reason = f"the folder {folder} is missing, so its build requirements are unknown"
        concerns.append(uncertain(reason, "restore it, unless your install leaves it out"))
    if tool.lock_omits_project and is_package(path, files):
        built.append(path.parent)
    needs = Needs(
        lock,
        local_archives=tuple(path.parent / each for each in lock.local_paths),
        indexes=indexes,
        concerns=tuple(concerns),
        has_computed_dependencies=bool(computed),
    )
    return with_builds(with_settings(needs, tool, settings, pip), built, files)


def _about_target(path: Path, target: Target) -> Concern | None:
    """Return why a lock file is not for a target. It then lacks what only that target needs."""
    document = read_toml(path)
    metadata = table(document, "metadata")
    # As uv and pylock.toml, poetry, and pdm write it.
    written = [document.get("requires-python"), metadata.get("python-versions")]
    written += [each.get("requires_python") for each in rows(metadata, "targets")]
    pythons = [str(each) for each in written if each]
    if pythons and not any(
        RequiresPython.of_poetry(each).includes(target.python) for each in pythons
    ):
        python = without_stand_ins(target.python, target)
        return missing(
            f"it is locked for Python {' or '.join(pythons)}, and not for {python}",
            f"choose another --python, or allow {python} in the project and lock it again",
        )
    of_pdm = rows(metadata, "targets")
    if of_pdm and not any(_fits_target_of_pdm(each, target) for each in of_pdm):
        systems = [
            f"{each.get('platform', 'Python')} {each.get('requires_python', '')}".strip()
            for each in of_pdm
        ]
        return missing(
            f"it is locked only for {' or '.join(systems)}",
            "choose another --platform, or add this one with `pdm lock --platform NAME --append`",
        )
    markers = list(map(str, array(document, "supported-markers") + array(document, "environments")))
    if markers and not any(map(target.matches, markers)):
        return missing(
            f"it is locked only for {' or '.join(markers)}",
            "choose another --platform or --python, or add this one to the project's"
            " `environments` and lock it again",
        )
    return None


def _fits_target_of_pdm(row: Mapping[str, Any], target: Target) -> bool:
    """Return whether a row of `metadata.targets` in pdm.lock is for an environment."""
    if not RequiresPython.of_poetry(str(row.get("requires_python", ""))).includes(target.python):
        return False
    # Such as "manylinux_2_17_x86_64" and "windows_amd64".
    platform = str(row.get("platform", ""))
    system = _SYSTEMS_OF_PDM.get(target.variables["sys_platform"], "")
    machine = target.variables["platform_machine"].lower()
    machines = next((each for each in _SAME_MACHINES if machine in each), (machine,))
    return not platform or (system in platform and platform.endswith(machines))


def _is_computed(project: ProjectFolder) -> bool:
    """Return whether a build computes the dependencies of a project."""
    try:
        dependencies_of(project)
    except UsageError as error:
        return isinstance(error, DynamicProject)  # The tool reports an invalid file itself.
    return False


def _lacking_requirements(
    path: Path, files: ProjectFiles, lock: Lock, settings: Inputs, target: Target
) -> Iterator[str]:
    """Name each requirement of the local projects that their lock file does not meet."""
    tool, root, local = tool_of(path), ProjectFolder(path.parent, files), _local_names(path)
    folders = [path.parent / name for name in lock.folders]
    # The root of a workspace may have dependency groups without being a package.
    for folder in dict.fromkeys([*folders, path.parent]):
        # The dependencies of a dynamic project were known when it was locked.
        with suppress(UsageError):
            wanted = _to_be_locked(ProjectFolder(folder, files), root, tool)
            if folder not in folders and not tool.lock_omits_project:
                # dpip reads no extras of such groups from the lock file.
                wanted = [replace(each, extras=()) for each in wanted]
            yield from _not_locked(wanted, [root.name, *local], lock, settings, target)


def _local_names(path: Path) -> list[str]:
    """Return the names of the local projects in a lock file. Their folders may be missing."""
    names = []
    for row in rows(read_toml(path), "package"):
        source = table(row, "source")
        # As uv, poetry and pdm write it.
        if source.keys() & _FOLDERS or source.get("type") == "directory" or "path" in row:
            names.append(normalize(str(row.get("name"))))
    return names


def _to_be_locked(project: ProjectFolder, root: ProjectFolder, tool: Tool) -> list[Requirement]:
    """Return what the lock file at a root has of a project. Raises UsageError."""
    document, by_extra = project.document, dependencies_of(project)[1]
    if project.folder != root.folder and project.folder not in root.member_folders:
        # It is a dependency by path, whose groups and unused extras are not locked.
        return [each.requirement for each in by_extra.get("", ())]
    parts = [*by_extra.values(), *(dependency_group(document, x)[0] for x in group_names(document))]
    wanted = [each.requirement for part in parts for each in part]
    for key in tool.keys_with_groups:
        groups = table(document.data, "tool", tool.name, key)
        lines = (str(line) for name in groups for line in array(groups, name))
        wanted += (parse_dependency(line) for line in lines if "/" not in line and line[:1] != "-")
    return wanted


def _not_locked(
    requirements: Iterable[Requirement],
    local: Iterable[str],
    lock: Lock,
    settings: Inputs,
    target: Target,
) -> Iterator[str]:
    """Name each requirement that a lock file does not meet. `local` are its local projects."""
    skipped = {*local, *settings.excluded, *(each.name for each in lock.local)}
    skipped.update(each.requirement.name for each in settings.overrides)
    for wanted in requirements:
        if wanted.url or wanted.name in skipped or not target.matches(wanted.marker):
            continue
        if not _is_locked(wanted, lock):
            yield f"the lock file lacks {wanted.name}{wanted.specifier}"
        elif lacking := [x for x in wanted.extras if (wanted.name, x) not in lock.extras]:
            yield f"the lock file lacks {wanted.name}[{','.join(lacking)}]"


def _is_locked(wanted: Requirement, lock: Lock) -> bool:
    versions = (each.version for each in lock.packages if each.name == wanted.name)
    return any(SpecifierSet(wanted.specifier).contains(v, prereleases=True) for v in versions)
