"""What the commands of `dpip snapshot` find out about the files of a snapshot.

A valid snapshot proves only that it is what its maker has written. So its public files are compared
with the index, and its private files have to pass the checks of an upload.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError
from dpip.base.git.sources import is_repository_archive
from dpip.cache.configured import ConfiguredIndex
from dpip.features.private.packages import SNAPSHOT_UPLOADER, PrivatePackages
from dpip.features.private.public_names import (
    NOT_CHECKED,
    check_route,
    is_served,
    listed_by,
    status_of,
)
from dpip.features.published.following.comparison import WORKERS, upstream_files
from dpip.simple.repository import AccessDenied, UpstreamUnavailable
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.stores import saved_index_url
from dpip.tools.uv_pythons import PYTHON_PROJECT, python_version_in

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from dpip.features.snapshots.snapshot import SnapshotFile
    from dpip.settings import Settings
    from dpip.store.databases import Databases


class PrivateInSnapshot(UsageError):
    """A snapshot has private packages, and `--include-private` is not given."""

    slug = "private-in-snapshot"


class ProjectNotAllowed(UsageError):
    """The private files of a snapshot would replace a public project, or add to one of yours."""

    slug = "project-not-allowed"


@dataclass(slots=True)
class SnapshotComparison:
    """The files that the index does not have, and those that could not be compared with it.

    Both fields map the name of a file to the reason.
    """

    not_on_index: dict[str, str] = field(default_factory=dict)
    not_compared: dict[str, str] = field(default_factory=dict)

    def add(self, file: SnapshotFile, hashes: dict[str, str | None]) -> None:
        """Compare a file with the SHA-256 hashes that the index gives, by file name."""
        if file.filename not in hashes:
            self.not_on_index[file.filename] = "the index does not have this file"
        elif hashes[file.filename] is None:
            self.not_compared[file.filename] = "the index gives no SHA-256"
        elif hashes[file.filename] != file.sha256:
            self.not_on_index[file.filename] = "the index has a different file with this name"


async def compare_with_index(
    settings: Settings, databases: Databases, files: Iterable[SnapshotFile]
) -> SnapshotComparison:
    """Compare public files with upstream, which is not asked for the private names of the home."""
    comparison = SnapshotComparison()
    routes = databases.routes()
    waiting: dict[str, list[SnapshotFile]] = {}
    for file in files:
        if is_repository_archive(file.project, file.filename):
            continue  # No index has it. It is verified by its commit when it is used.
        if file.project == PYTHON_PROJECT and python_version_in(file.filename):
            comparison.not_compared[file.filename] = "uv verifies a Python when it installs it"
        elif routes.source_of(file.project) == DEFAULT_SOURCE:
            waiting.setdefault(file.project, []).append(file)
        else:
            reason = (
                f"{file.project} is private or routed here, so this snapshot is not used for it"
            )
            comparison.not_compared[file.filename] = reason

    async def compare_waiting(upstream: ConfiguredIndex) -> None:
        """Take projects from `waiting` until it is empty. Several of these run at once."""
        while waiting:
            name, of_project = waiting.popitem()
            try:
                listed = await upstream_files(upstream, name)
            except DpipError as error:
                # In an outage, give up on all waiting projects too. AccessDenied is no outage: an
                # index on an object store answers so for each name that it lacks.
                if isinstance(error, UpstreamUnavailable) and not isinstance(error, AccessDenied):
                    for of_other_project in waiting.values():
                        of_project += of_other_project
                    waiting.clear()
                comparison.not_compared |= {file.filename: error.message for file in of_project}
            else:
                hashes = {file.filename: file.sha256 for file in listed}
                for file in of_project:
                    comparison.add(file, hashes)

    async with contextlib.aclosing(_upstream_client(settings, databases)) as upstream:
        await asyncio.gather(*(compare_waiting(upstream) for _ in range(WORKERS)))
    return comparison


async def check_private_names(
    settings: Settings,
    databases: Databases,
    files: Iterable[SnapshotFile],
    allowed: Collection[str],
) -> str | None:
    """Check that files which are new to a home may become its uploads; return any warning.

    `allowed` are the normalized names of the projects that the user lets the snapshot change.
    Raises ProjectNotAllowed, and UploadForbidden for a name that is routed to another source.
    """
    routes = databases.routes()
    packages = PrivatePackages(databases.state)
    names = {file.project for file in files}
    for name in sorted(names):
        if not routes.extends(name):
            check_route(databases.state, name)
    names.difference_update(allowed)

    def is_own(name: str) -> bool:
        # A project that only snapshots have brought is meant to be updated by the next one.
        if set(packages.uploaders(name).values()) == {SNAPSHOT_UPLOADER}:
            return False
        return packages.has_project(name) or routes.extends(name)

    _refuse_if_any("add files to projects of this node", set(filter(is_own, names)))
    new_names = {name for name in names if status_of(routes, name).is_only_upstreams}
    if not new_names:
        return None
    listed = None  # It stays None if upstream cannot be asked.
    async with contextlib.aclosing(_upstream_client(settings, databases)) as upstream:
        await upstream.prepare()
        if not settings.offline and await upstream.health.accepts_connections():
            listed = await listed_by(upstream, new_names)
    served = {name for name in new_names if is_served(databases.catalog, name)}
    _refuse_if_any("replace projects of the upstream index", served.union(listed or ()))
    return NOT_CHECKED if listed is None else None


def _refuse_if_any(effect: str, names: Collection[str]) -> None:
    """Raise ProjectNotAllowed if there are projects on which an import would have an `effect`."""
    if names:
        options = " ".join(f"--allow-project {name}" for name in sorted(names))
        raise ProjectNotAllowed(
            f"the private packages of the snapshot would {effect}: {', '.join(sorted(names))}",
            hint=f"nothing was imported; if you trust its maker with that, add {options}",
        )


def _upstream_client(settings: Settings, databases: Databases) -> ConfiguredIndex:
    """Return a client for the upstream index that gives up at once on a closed machine."""
    url = saved_index_url(settings, databases.catalog)
    return ConfiguredIndex(
        settings._replace(index_url=url), is_optional=lambda: True, offline=settings.offline
    )
