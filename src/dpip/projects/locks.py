"""Finds out whether a lock file is out of date, or is not for the wanted Python and platform.

dpip notices a missing requirement, some changed settings, and a changed hash of the project. A tool
has many more reasons to lock again, and only the tool itself knows them: `uv lock --check`.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from packaging.specifiers import SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.packages.requires_python import RequiresPython
from dpip.projects.lock_hashes import has_project_changed
from dpip.projects.lookup import project_tool
from dpip.projects.reader import dependencies_of
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.uv import metadata_of, script_of
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.dates import cutoff
from dpip.resolver.inputs import dependency_group, group_names, parse_dependency
from dpip.resolver.search.request import NEVER
from dpip.simple.names import normalize
from dpip.tools.files import array, read_toml, rows, table
from dpip.tools.uv import UV
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.projects.files import ProjectFiles
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.model import ProjectTool
    from dpip.projects.project import UserProject
    from dpip.projects.without_builds import Lock
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import Requirement

_DAY = 86_400
_FOLDERS = {"editable", "virtual", "directory"}
_SYSTEMS_OF_PDM = {"linux": "linux", "darwin": "macos", "win32": "windows"}
_OPTIONS_OF_UV = {
    "resolution": ("resolution-mode", "highest"),
    "prerelease": ("prerelease-mode", "if-necessary"),
    "fork-strategy": ("fork-strategy", "requires-python"),
}
"""The settings that uv.lock records, each with its key there and its default."""
_SAME_MACHINES = (("x86_64", "amd64"), ("aarch64", "arm64"), ("x86", "i386", "i686"))


def why_outdated(project: UserProject, lock: Lock, target: Target) -> Iterator[str]:
    """Yield each reason why the tool of a lock file would lock again, or refuse to install."""
    path, tool, settings = project.path, project.tool, project.settings
    if tool.locks_again and path.name == tool.lock_name:
        yield from _lacking_requirements(path, project.files, lock, settings, target)
    if script := script_of(path):
        lines = array(metadata_of(script), "dependencies")
        with suppress(UsageError):  # uv reports an invalid script itself.
            wanted = [replace(parse_dependency(str(line)), extras=()) for line in lines]
            yield from _not_locked(wanted, _local_names(path), lock, settings, target)
    if tool is UV:
        yield from _other_options_of_uv(path)
        if _has_earlier_cutoff(path, settings.exclude_newer):
            yield "exclude-newer leaves out more releases than when it was locked"
    if has_project_changed(path):
        yield f"{tool.project_file} has changed since it was locked"


def _other_options_of_uv(path: Path) -> Iterator[str]:
    """Name each setting that has another value than when a lock file of uv was written."""
    settings = settings_of_uv((), path.absolute().parent, os.environ)
    own = table(metadata_of(script), "tool", "uv") if (script := script_of(path)) else {}
    recorded = table(read_toml(path), "options")
    for name, (key, default) in _OPTIONS_OF_UV.items():
        values = (own.get(name) or settings.value(name), recorded.get(key))
        # Older versions of uv have a longer name for the default of `prerelease`.
        now, locked = (str(value or default).removesuffix("-or-explicit") for value in values)
        if now != locked:
            yield f"{name} is {now}, but was {locked} when it was locked"


def _has_earlier_cutoff(path: Path, exclude_newer: float | None) -> bool:
    """Return whether a lock file of uv was written with no `exclude_newer`, or with a later one."""
    if exclude_newer is None or exclude_newer == NEVER:
        return False
    recorded = table(read_toml(path), "options")
    locked = recorded.get("exclude-newer-span") or recorded.get("exclude-newer")
    # A date means the end of that day in the time zone of whoever locks.
    return not locked or exclude_newer < cutoff(locked) - _DAY


def why_not_for(path: Path, target: Target) -> tuple[str, str] | None:
    """Return why a lock file lacks the packages for a target, and a remedy; None if it has them."""
    document = read_toml(path)
    metadata = table(document, "metadata")
    pdm_targets = rows(metadata, "targets")
    # uv.lock and pylock.toml have the first key, poetry.lock the second, and pdm.lock the third.
    written = [document.get("requires-python"), metadata.get("python-versions")]
    written += [row.get("requires_python") for row in pdm_targets]
    pythons = [str(specifier) for specifier in written if specifier]
    allowed = map(RequiresPython.of_poetry, pythons)
    if pythons and not any(versions.includes(target.python) for versions in allowed):
        python = target.shown_python
        return (
            f"it is locked for Python {' or '.join(pythons)}, and not for {python}",
            f"choose another --python, or allow {python} in the project and lock it again",
        )
    if pdm_targets and not any(_fits_target_of_pdm(row, target) for row in pdm_targets):
        systems = [
            f"{row.get('platform', 'Python')} {row.get('requires_python', '')}".strip()
            for row in pdm_targets
        ]
        return (
            f"it is locked only for {' or '.join(systems)}",
            "choose another --platform, or add this one with `pdm lock --platform NAME --append`",
        )
    markers = list(map(str, array(document, "supported-markers") + array(document, "environments")))
    if markers and not any(map(target.matches, markers)):
        return (
            f"it is locked only for {' or '.join(markers)}",
            (
                "choose another --platform or --python, or add this one to the project's"
                " `environments` and lock it again"
            ),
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
    machines = next((names for names in _SAME_MACHINES if machine in names), (machine,))
    return not platform or (system in platform and platform.endswith(machines))


def is_computed(project: ProjectFolder) -> bool:
    """Return whether a build computes the dependencies of a project."""
    try:
        dependencies_of(project)
    except UsageError as error:
        return isinstance(error, DynamicProject)  # The tool reports an invalid file itself.
    return False


def _lacking_requirements(
    path: Path, files: ProjectFiles, lock: Lock, settings: ProjectInputs, target: Target
) -> Iterator[str]:
    """Name each requirement of the local projects that their lock file does not meet."""
    tool, root, local = project_tool(path), ProjectFolder(path.parent, files), _local_names(path)
    folders = [path.parent / name for name in lock.folders]
    # The root of a workspace may have dependency groups without being a package.
    for folder in dict.fromkeys([*folders, path.parent]):
        # The dependencies of a dynamic project were known when it was locked.
        with suppress(UsageError):
            wanted = _to_be_locked(ProjectFolder(folder, files), root, tool)
            if folder not in folders and not tool.tool.lock_omits_project:
                # dpip reads no extras of such groups from the lock file.
                wanted = [replace(requirement, extras=()) for requirement in wanted]
            yield from _not_locked(wanted, [root.name, *local], lock, settings, target)


def _local_names(path: Path) -> list[str]:
    """Return the names of the local projects in a lock file. Their folders may be missing."""
    names = []
    for row in rows(read_toml(path), "package"):
        source = table(row, "source")
        # uv.lock has the first form, poetry.lock the second, and pdm.lock the third.
        if source.keys() & _FOLDERS or source.get("type") == "directory" or "path" in row:
            names.append(normalize(str(row.get("name"))))
    return names


def _to_be_locked(
    project: ProjectFolder, root: ProjectFolder, tool: ProjectTool
) -> list[Requirement]:
    """Return the requirements of a project that the lock file at `root` must meet.

    Raises UsageError.
    """
    document = project.document
    _, by_extra = dependencies_of(project)
    if project.folder != root.folder and project.folder not in root.member_folders:
        # The project is a dependency by path, whose groups and unused extras are not locked.
        return [given.requirement for given in by_extra.get("", ())]
    in_groups = [dependency_group(document, name)[0] for name in group_names(document)]
    wanted = [given.requirement for part in (*by_extra.values(), *in_groups) for given in part]
    for key in tool.keys_with_groups:
        groups = table(document.data, "tool", tool.tool.name, key)
        lines = (str(line) for name in groups for line in array(groups, name))
        wanted += (parse_dependency(line) for line in lines if "/" not in line and line[:1] != "-")
    return wanted


def _not_locked(
    requirements: Iterable[Requirement],
    local: Iterable[str],
    lock: Lock,
    settings: ProjectInputs,
    target: Target,
) -> Iterator[str]:
    """Name each requirement that a lock file does not meet. `local` are its local projects."""
    skipped = {*local, *settings.excluded, *(package.name for package in lock.local)}
    skipped.update(override.requirement.name for override in settings.overrides)
    for wanted in requirements:
        if wanted.url or wanted.name in skipped or not target.matches(wanted.marker):
            continue
        if not _is_locked(wanted, lock):
            yield f"the lock file lacks {wanted.name}{wanted.specifier}"
        elif lacking := [name for name in wanted.extras if (wanted.name, name) not in lock.extras]:
            yield f"the lock file lacks {wanted.name}[{','.join(lacking)}]"


def _is_locked(wanted: Requirement, lock: Lock) -> bool:
    versions = (package.version for package in lock.packages if package.name == wanted.name)
    return any(
        SpecifierSet(wanted.specifier).contains(version, prereleases=True) for version in versions
    )
