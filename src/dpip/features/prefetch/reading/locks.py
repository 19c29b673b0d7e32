"""Reads the `Needs` of a lock file, and whether it is up to date.

What may make the install fail offline becomes a `Concern` (`prefetch/concerns.py`).
"""

from __future__ import annotations

import os
from itertools import filterfalse
from typing import TYPE_CHECKING

from dpip.features.prefetch.concerns import Concern, ConcernKind, missing, unbuilt, uncertain
from dpip.features.prefetch.reading.advice import advice_to_lock
from dpip.features.prefetch.reading.indexes import with_indexes
from dpip.features.prefetch.reading.needs import Needs
from dpip.features.prefetch.reading.pythons import (
    minor_version,
)
from dpip.features.prefetch.reading.settings import (
    with_builds,
    with_settings,
)
from dpip.projects.locks import is_computed, why_not_for, why_outdated
from dpip.projects.without_builds import Lock
from dpip.projects.workspace import ProjectFolder
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.projects.project import UserProject
    from dpip.resolver.markers.environment import Target


def needs_of_lock(local: LocalProject, project: UserProject, lock: Lock, target: Target) -> Needs:
    """Return what a lock file needs. Raises DpipError."""
    path, files = project.path, project.files
    if mismatch := why_not_for(path, target):
        reason, remedy = mismatch
        concern = missing(reason, remedy)
        # No package is fetched. But the lock's folders are kept: without them, `tasks.py` would
        # take the members of its workspace for projects that have no lock file.
        return with_indexes(Needs(Lock((), lock.folders), concerns=(concern,)), project)

    # The tool compares the whole lock file with the project, whichever part it installs.
    outdated = list(why_outdated(project, lock, target))
    lock = project.chosen_lock or lock  # From here on, only the part that the user has selected.
    concerns = [
        unbuilt(f"the build of {name} may fetch more", package=name, source=name)
        for name in lock.source_archives
    ]
    concerns += (
        Concern(ConcernKind.OUTDATED_LOCK, reason, advice_to_lock(path)) for reason in outdated
    )

    with_computed_dependencies = []
    if path.name == UV.lock_name:
        members = (ProjectFolder(path.parent / name, files) for name in lock.folders)
        with_computed_dependencies = [
            member.name or member.folder.name for member in members if is_computed(member)
        ]
    for name in with_computed_dependencies:
        reason = f"only a build can tell whether the dependencies of {name} are still as locked"
        command = local.build_command([minor_version(target.python)])
        concerns.append(uncertain(reason, f"run `{command}`, which runs its code"))

    # Unselected members are not built, unless a build computes the dependencies of some member. uv
    # then builds even a member that it does not install, to see whether the lock file is current.
    not_built = set(lock.virtual)
    if not with_computed_dependencies:
        not_built.update(lock.unselected)
    built = [path.parent / name for name in lock.folders if name not in not_built]
    concerns_of_builds = tuple(map(uncertain, project.not_understood.for_builds))
    if built or lock.source_archives:
        concerns += concerns_of_builds
    for folder in filterfalse(os.path.isdir, built):
        # This happens in an early layer of a Docker image, which has only the workspace's root.
        reason = f"the folder {folder} is missing, so its build requirements are unknown"
        concerns.append(uncertain(reason, "restore it, unless your install leaves it out"))
    if project.tool.lock_omits_project and project.is_package:
        built.append(path.parent)
    needs = Needs(
        lock,
        local_archives=tuple(path.parent / archive for archive in lock.local_paths),
        concerns=tuple(concerns),
        concerns_of_builds=concerns_of_builds,
        has_computed_dependencies=bool(with_computed_dependencies),
    )
    return with_builds(with_settings(needs, project), built, files)
