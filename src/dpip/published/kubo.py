"""The engine "kubo": an IPFS daemon (Kubo) gets the node's archives and published indexes.

Jobs for the daemon are queued in `kubo.sqlite3`, and done when the daemon is reachable. The daemon
never gets private packages or those of other indexes, because it shares its content with everybody.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.ipfs import car
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.kubo.blockstore import KuboBlockstore
from dpip.ipfs.kubo.engine import JobQueue, KuboEngine
from dpip.ipfs.kubo.follow import NameFollower, RecordFinder
from dpip.ipfs.kubo.rpc import Kubo
from dpip.ipfs.traverse import difference, walk
from dpip.ipfs.wrappers import FailoverBlockstore
from dpip.published.indexes import ipns_names
from dpip.published.ipfs_content import records
from dpip.store.content_store import ipfs_errors

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.index.files.restricted_files import PrivateFiles
    from dpip.ipfs.blockstore import Block, Blockstore
    from dpip.ipfs.cid import CID
    from dpip.ipfs.disk.archives import Archive
    from dpip.published.publish import PublishedHead
    from dpip.published.subscribed import HeadFinder
    from dpip.settings import Settings

KUBO = "kubo"


def is_chosen(settings: Settings) -> bool:
    """Return whether the settings name the engine "kubo"."""
    return settings.engine == KUBO


@contextlib.contextmanager
def jobs(settings: Settings) -> Iterator[JobQueue]:
    """Open the job queue of a home."""
    with ipfs_errors():
        opened = JobQueue(Home(settings.home).kubo_jobs)
    try:
        yield opened
    finally:
        opened.close()


def client(settings: Settings) -> Kubo:
    """Return a client for the daemon. Raises BadContent for an invalid address."""
    with ipfs_errors():
        return Kubo(settings.kubo_api, authorization=settings.kubo_authorization or None)


def queue_archive(queue: JobQueue, archive: Archive, private_files: PrivateFiles) -> None:
    """Queue the import of an archive, unless it is private."""
    if not private_files.is_private(archive.sha256):
        queue.put("import", str(archive.root))


def queue_head(queue: JobQueue, name: str, head: PublishedHead) -> None:
    """Queue the publication of an index: mount, pin, IPNS record."""
    queue.put("mount", name, str(head.root).encode())
    queue.put("record", name, head.record.raw)


class KuboConnection:
    """The connection of a running node to the daemon: job queue, and the daemon's blocks."""

    def __init__(self, settings: Settings, blocks: Blockstore) -> None:
        self._kubo = client(settings)
        self._names = ipns_names(settings.index)
        self._follower = NameFollower(self._kubo, self._names, records(settings))
        self._stack = contextlib.ExitStack()
        self._jobs = self._stack.enter_context(jobs(settings))
        self._engine = KuboEngine(
            self._kubo,
            self._jobs,
            lambda root, stored: car.write([root], _blocks(blocks, root, stored)),
        )
        self.remote_blocks: Blockstore = KuboBlockstore(self._kubo, offline=False)
        """Blocks that the daemon has or fetches, which may take long."""

    def with_fallback(self, blocks: Blockstore) -> Blockstore:
        """Return a blockstore that also reads from the daemon."""
        return FailoverBlockstore([blocks, KuboBlockstore(self._kubo)])

    def start(self) -> None:
        """Start to process the queue, and to follow IPNS names over PubSub."""
        self._engine.start()
        self._follower.start()

    def follow(self, settings: Settings) -> None:
        """Follow other IPNS names if the settings have changed."""
        if self._names != (names := ipns_names(settings.index)):
            self._follower.stop()
            self._names, self._follower = names, NameFollower(self._kubo, names, records(settings))
            self._follower.start()

    def waiting(self) -> int:
        """Return the number of queued jobs."""
        return len(self._jobs.waiting())

    @property
    def problem(self) -> str:
        """Why jobs fail; empty if they do not."""
        return self._engine.problem or self._follower.problem

    def close(self) -> None:
        """Stop after the current job; the others stay in the queue."""
        self._follower.stop()
        self._engine.stop()
        self._stack.close()
        with contextlib.suppress(IpfsError):
            self._kubo.close()


@contextlib.contextmanager
def finder(settings: Settings) -> Iterator[HeadFinder | None]:
    """Yield a client that resolves IPNS names through the daemon; None without a daemon."""
    if not is_chosen(settings):
        yield None
        return
    with client(settings) as kubo:
        yield RecordFinder(kubo)


def _blocks(store: Blockstore, root: CID, stored: CID | None) -> Iterator[Block]:
    return walk(store, root) if stored is None else difference(store, root, stored)
