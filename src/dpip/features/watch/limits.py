"""What keeps a project from taking a newer release: its oldest Python, and `exclude-newer`."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.version import Version

from dpip.client.environments.target_environment import local_version
from dpip.features.prefetch.reading.pythons import in_version_file, whole_version
from dpip.projects import conda
from dpip.projects.without_builds import working_directory

if TYPE_CHECKING:
    from dpip.projects.project import UserProject


def oldest_python(project: UserProject) -> str | None:
    """Return the oldest Python that a project supports, or else the oldest that it is used with."""
    if project.python.clauses:
        return next(iter(project.python.oldest_and_newest), None)
    if conda_pythons := conda.pythons_of(project.path):
        return whole_version(conda_pythons[0])
    folder = working_directory(project.path)
    versions = [in_version_file(folder), local_version(folder)]
    if active_environment := os.environ.get("VIRTUAL_ENV"):
        versions.append(
            local_version(Path(active_environment).parent, Path(active_environment).name)
        )
    known = [whole_version(version) for version in versions if version]
    return min(known, key=Version, default=None)


def uploaded_before(project: UserProject, name: str) -> float | None:
    """Return the time from which on a project ignores the uploads of a package, if there is one."""
    settings = project.settings
    cutoff = settings.exclude_newer_packages.get(name, settings.exclude_newer)
    # A time in the future is no limit. That is also how the value `false` is stored.
    return cutoff if cutoff is not None and cutoff < time.time() else None
