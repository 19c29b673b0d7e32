"""The background tasks of a node that keep its followed indexes; `keep.py` says what is kept."""

from __future__ import annotations

import asyncio
import logging
import time
from concurrent.futures import Future, wait
from functools import partial
from typing import TYPE_CHECKING

from dpip.features.published.following.reading import keep_whole
from dpip.features.published.following.subscribed import NoHead
from dpip.ipfs import stopping_when
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.remote import in_thread
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.published.following.followed import FollowedIndex
    from dpip.features.published.following.layer import FollowedLayer
    from dpip.features.published.keep import Replicator
    from dpip.ipfs import CID
    from dpip.store.catalog.catalog import Catalog

    Stop = Callable[[], bool]

log = logging.getLogger(__name__)
KEEP_INTERVAL = 0.25
"""Seconds between checks for new heads and downloads. The publisher may leave at any time."""
RETRY_INTERVAL = 30.0
"""Seconds after a failure until the projects in use are fetched again."""
STOP_TIMEOUT = 5.0


class ReplicatorTasks:
    """Brings what is kept up to date after each new head and each download.

    The node calls `keep_used` and `keep_whole` periodically, as two tasks: storing a whole index
    can take long, and the projects in use must not wait for that. Each works in a thread, because a
    `Replicator` blocks.
    """

    def __init__(self, followed: FollowedLayer, catalog: Catalog) -> None:
        self._followed = followed
        self._catalog = catalog
        self._failed: dict[Replicator, set[str]] = {}
        """The projects whose files are kept at the next try."""
        self._done: dict[Replicator, tuple[CID, float]] = {}
        """The root that was kept last, and when to try again if that has failed."""
        self._working: dict[bool, Future[None]] = {}
        """The latest thread of `keep_whole` (True) and of `keep_used` (False)."""
        self._is_closed = False

    async def keep_used(self) -> None:
        """Keep the projects that are in use. Failures are logged, and tried again later."""
        await self._for_each(self._keep_used, whole=False)

    async def keep_whole(self) -> None:
        """Keep the indexes that are to be stored whole. Raises DpipError."""
        await self._for_each(
            lambda index, root, stop: keep_whole(index.replicator, root, stop), whole=True
        )

    def close(self) -> None:
        """Stop, and wait for the current steps unless an unresponsive gateway holds them up."""
        self._is_closed = True
        wait(self._working.values(), STOP_TIMEOUT)

    async def _for_each(
        self, keep: Callable[[FollowedIndex, CID, Stop], None], *, whole: bool
    ) -> None:
        indexes = self._followed.indexes

        def stop() -> bool:
            # `dpip index use` and `remove` replace the followed indexes while the node runs.
            return self._is_closed or self._followed.indexes is not indexes

        def work() -> None:
            failures = []
            for index in indexes:
                if stop() or (whole and not index.subscription.keep):
                    continue
                try:
                    root = index.root()
                    if whole:
                        index.note_if_confidential(root)
                    keep(index, root, stop)
                except (NoHead, UpstreamInvalid):
                    continue  # Without a valid head it has no root yet. A later round finds one.
                except UpstreamUnavailable as error:
                    # One index that is away must not keep the others from being updated.
                    failures.append(error)
            if failures:
                raise failures[0]

        self._working[whole] = in_thread(work)
        await asyncio.wrap_future(self._working[whole])

    def _keep_used(self, index: FollowedIndex, root: CID, stop: Stop) -> None:
        replicator = index.replicator
        done, retry_at = self._done.get(replicator, (None, 0.0))
        with stopping_when(stop):
            if done != root or time.monotonic() > retry_at:
                # There is a new head, or a retry is due. No other is needed unless this fails.
                self._done[replicator] = root, float("inf")
                replicator.newly_used |= self._failed.pop(replicator, set())
                self._attempt(replicator, root, stop, partial(replicator.follow, root, stop))
            # The cursor outlasts the node, so that a start visits only what has changed since.
            mark = f"kept changes of {index.subscription.label}"
            changes = self._catalog.changed_since(int(self._catalog.get_mark(mark) or 0))
            # Downloads also come from upstream, of projects that this index does not have.
            in_use = {name for _, name in changes if replicator.is_in_use(root, name)}
            for name in in_use | replicator.newly_used:
                if stop():
                    return
                keep = partial(replicator.keep_files, root, name)
                if not self._attempt(replicator, root, stop, keep):
                    self._failed.setdefault(replicator, set()).add(name)
            if changes and not stop():
                self._catalog.set_mark(mark, str(changes[-1][0])).result()

    def _attempt(
        self, replicator: Replicator, root: CID, stop: Stop, keep: Callable[[], None]
    ) -> bool:
        """Return whether `keep` succeeds. If not, schedule another try."""
        try:
            keep()
        except IpfsError as error:
            if not stop():
                self._done[replicator] = root, time.monotonic() + RETRY_INTERVAL
                extra = {"cause": "keeping an index"}
                log.warning("cannot keep the index at %s yet: %s", root, error, extra=extra)
            return False
        return True
