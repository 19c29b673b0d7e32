"""Tells a command what was prefetched for its project, as far as its own files cannot show that."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.git.sources import INDIRECT_RECORD
from dpip.simple.names import project_from_filename
from dpip.store.state.prefetched import has_additions, names_for_folder

if TYPE_CHECKING:
    from dpip.ipc.answers import Prefetched
    from dpip.node.core import NodeCore

LIST_SECONDS = 2.0
"""How long a command waits for the projects of snapshots, which a gateway may have to send."""


class PrefetchedProjects:
    """The query `prefetched` of the admin API. Every command makes it, so it has to be quick."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._listing: tuple[object, asyncio.Task[set[str]]] | None = None
        """The search in the snapshots, with the state of the node for which it holds."""

    async def for_folder(self, folder: str) -> Prefetched:
        """Return `has_additions`, and the projects of the records of `indirect_repositories`.

        A snapshot does not say which folder it is for, so its records count everywhere.
        """
        state, path = self._core.stored.state, Path(folder)

        def read() -> tuple[bool, set[str]]:
            marker = INDIRECT_RECORD.replace("-", "_")
            return has_additions(state, path), names_for_folder(state, path, marker)

        is_added_to, filenames = await asyncio.to_thread(read)
        projects = {
            *filter(None, map(project_from_filename, filenames)),
            *await self._of_snapshots(),
        }
        indirect = (x for x in projects if x.startswith("git-") and x.endswith(INDIRECT_RECORD))
        return {"has_additions": is_added_to, "indirect_repositories": sorted(indirect)}

    async def _of_snapshots(self) -> set[str]:
        index = self._core.index
        if not index.has_snapshots():
            return set()
        # The private packages of a snapshot are uploads, which count as changes.
        version = index.snapshot_roots, self._core.changes.count
        if self._listing is None or self._listing[0] != version:
            self._listing = version, asyncio.create_task(self._list())
        done, _ = await asyncio.wait([self._listing[1]], timeout=LIST_SECONDS)
        names = done.pop().result() if done else set()
        if done and not names:
            self._listing = (
                None  # The snapshots could not be read, so the next command tries again.
            )
        return names

    async def _list(self) -> set[str]:
        return set().union(*[await layer.fallback_names() for layer in self._core.index.layers])
