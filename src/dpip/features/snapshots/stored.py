"""What the snapshots of a home offer, read without a node: for `dpip prefetch --check`.

A node puts the pages of a snapshot into its catalog only when a tool asks for them. So this module
reads the snapshots themselves, to find the files with which the node would answer
(`fallback_files.py`).
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import TYPE_CHECKING

from dpip.features.prefetch.stored.packages import team_snapshots
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import ipfs_content
from dpip.features.published.following import snapshot_rules as rules
from dpip.features.published.indexes import Subscription
from dpip.features.published.project_page import ProjectFolders, is_snapshot, read_page
from dpip.features.snapshots.snapshot import seeds_of
from dpip.ipfs import CID
from dpip.ipfs.errors import IpfsError
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM
from dpip.store.databases import Databases
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from dpip.ipfs import Blockstore
    from dpip.settings import Settings
    from dpip.simple.model import File, Project
    from dpip.store.catalog.catalog import Catalog


@dataclass(frozen=True, slots=True)
class StoredSnapshots:
    """The snapshots that a home uses, as the `SnapshotFiles` that prefetch reads."""

    files_of: Callable[[str], Sequence[File]]
    """Returns the files that the snapshots have of a project."""
    is_mirror: bool
    """Whether the home is set up as a mirror."""
    has_other_indexes: bool
    """Whether the home also follows indexes by name, whose files are not known here."""
    has_any: bool = True
    """Whether the home uses any snapshot."""
    for_other_hosts: StoredSnapshots | None = None
    """The snapshots that also stand in for other hosts. An imported mirror does not."""

    def offline_page(self, page: Project, catalog: Catalog) -> Project:
        """Return a stored page with the files that `SnapshotPages` adds to it during an outage."""
        files = self.files_of(page.name)
        if not self.has_other_indexes:
            page = rules.without_removed(page, files)
        listed = [file.filename for file in page.files]
        page = rules.with_added(page, rules.of_other_releases(page.name, files, listed))
        if self.is_mirror:
            # Like `SnapshotFilter`, add no more: the mirror's rules may have kept a file off.
            return page
        stored = catalog.stored_keys({file.sha256 for file in page.files if file.sha256})
        added = rules.for_request(page, files, with_local=True, stored_in_outage=stored)
        return rules.with_added(page, added)


@contextmanager
def open_snapshots(settings: Settings) -> Iterator[StoredSnapshots]:
    """Yield the snapshots that a home uses, which may be none."""
    settings = settings_in_force(settings)
    followed = [Subscription.parse(text) for text in settings.followed_indexes]
    snapshots = [index for index in followed if index.root]
    has_other_indexes = len(snapshots) < len(followed)
    snapshots += [Subscription(name="", root=root) for root in team_snapshots(settings)]
    if not snapshots:
        yield StoredSnapshots(
            lambda _: (), is_mirror=False, has_other_indexes=has_other_indexes, has_any=False
        )
        return
    with ipfs_content.opened(settings) as blocks, Databases(settings.home) as databases:
        routes = databases.routes()
        folders_in = cache(partial(ProjectFolders, blocks))
        seeds_in = cache(partial(seeds_of, blocks))

        def files_of(snapshots: Sequence[Subscription], name: str) -> list[File]:
            """Return a project's files in some snapshots; for a private one, its uploads."""
            source = routes.source_of(name)
            if source == PRIVATE:
                uploads = PrivatePackages(databases.state).project(name)
                return list(uploads.files) if uploads else []
            if source == TEAM:
                of_team = databases.catalog.project(name)
                return list(of_team.files) if of_team else []
            if source != DEFAULT_SOURCE:
                return []
            files: list[File] = []
            for snapshot in snapshots:
                # The snapshot may lack the project, or the home this part of the snapshot.
                with suppress(IpfsError, UpstreamInvalid):
                    root = CID.parse(snapshot.root)
                    folder = folders_in(root).find(name)
                    with suppress(IpfsError, UpstreamInvalid):
                        files += read_page(blocks, root, name, folder).files
                    # With --only, it hides the later snapshots, even if its page cannot be read.
                    # A project that it has only for new environments (a seed) hides nothing.
                    if snapshot.only and name not in seeds_in(root):
                        break
            return files

        def among(chosen: Sequence[Subscription]) -> StoredSnapshots:
            is_mirror = databases.home.mirror_config.is_file()
            read = cache(partial(files_of, chosen))
            return StoredSnapshots(read, is_mirror, has_other_indexes, has_any=bool(chosen))

        fallbacks = [snapshot for snapshot in snapshots if _may_be_snapshot(blocks, snapshot)]
        yield replace(among(snapshots), for_other_hosts=among(fallbacks))


def _may_be_snapshot(blocks: Blockstore, followed: Subscription) -> bool:
    """Return whether a followed CID may be a snapshot, and not another published index."""
    with suppress(IpfsError):
        return is_snapshot(blocks, CID.parse(followed.root))
    return True  # Of a snapshot that is used by its CID, the home may have nothing yet.
