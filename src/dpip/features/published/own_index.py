"""Publish the stored packages of a home as an index, for `dpip index` and for a mirror.

`publish` reads the catalog's changes since the last publication, writes the tree, signs and pins
the new root, and then stores the record where gateways find it. Partial results of a long
publication are pinned as well.

Once a record expires, its name cannot be resolved any more. So a node calls `renew` for all of its
keys: for the heads of its own indexes, and for those that another home has signed with the same
key.
"""

from __future__ import annotations

import contextlib
import logging
import sqlite3
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip.base.errors import AlreadyRunning, DpipError
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.indexes import UNFINISHED
from dpip.features.published.publish import Publisher, project_change
from dpip.home import Home
from dpip.ipfs import ipns
from dpip.ipfs.errors import NotFound
from dpip.store.archives.content_store import ipfs_errors, opened
from dpip.store.archives.pin_names import PUBLISHED
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.features.published.publish import ProjectChange, PublishedHead
    from dpip.ipfs import CID, WritableBlockstore
    from dpip.ipfs.disk import Archives
    from dpip.ipfs.ipns import PrivateKey
    from dpip.settings import Settings

    ShowProgress = Callable[[int, int, str], object]
    """Gets the number of changed projects, of those done, and the name of the next."""

log = logging.getLogger(__name__)
CHANGES_AT_ONCE = 500
"""Number of changes read from the catalog per query."""
TREE_VERSION = 2
"""Increase it when the same files give another tree, so that all projects are written again."""
RENEWAL_INTERVAL = 600.0
"""Seconds between calls of `renew`; records are renewed when half of their lifetime is left."""


@dataclass(frozen=True, slots=True)
class Publication:
    """The result of a publication: the head, and the number of projects checked."""

    head: PublishedHead
    projects: int


def publish(
    settings: Settings,
    key: PrivateKey,
    *,
    only_changed: bool = False,
    lifetime: int | None = None,
    progress: ShowProgress = lambda *_: None,
    clock: Callable[[], int] = time.time_ns,
) -> Publication:
    """Publish the stored packages. With `only_changed`, an unchanged index keeps its head.

    `lifetime` is that of this and later heads, in nanoseconds. Raises KuboUnavailable, and
    AlreadyRunning if another publication of this index is running.
    """
    name, records, now = key.name.encode("k"), ipfs_content.records(settings), clock()

    def pin(root: CID) -> None:
        archives.pins.add(root, PUBLISHED + name + UNFINISHED)

    with (
        Databases(settings.home) as databases,
        opened(settings.home) as archives,
        _publisher(settings, archives.store, key, pin) as publisher,
    ):
        if lifetime is not None:
            publisher.lifetime = lifetime
        pins, known = archives.pins, 0
        with contextlib.suppress(NotFound):
            known = records.get(key.name).sequence
        head = publisher.publish(
            _changes(databases, archives, publisher, progress, split=settings.deduplicate != "off"),
            now,
            above=known,
            only_changed=only_changed,
        )
        pins.replace(PUBLISHED + name, head.root)
        pins.clear(PUBLISHED + name + UNFINISHED)
        records.put(key.name, head.record.raw, now)
    kubo.update_daemon(settings, f"the index {name} is published on this node")
    return Publication(head, publisher.changes_read)


@contextlib.contextmanager
def _publisher(
    settings: Settings,
    store: WritableBlockstore,
    key: PrivateKey,
    pin: Callable[[CID], object] = lambda _: None,
) -> Iterator[Publisher]:
    """Lock and open the state of a key's index. Raises AlreadyRunning."""
    state = Home(settings.home).published_index(key.name.encode("k"))
    state.parent.mkdir(parents=True, exist_ok=True)
    lock = FileLock(state.with_suffix(".lock"), timeout=settings.timeouts.publishing_lock)
    try:
        with lock, contextlib.closing(Publisher(state, store, key, pin=pin)) as publisher:
            yield publisher
    except Timeout:
        raise AlreadyRunning(
            f"the index {state.stem} is already being published", hint="wait until it is done"
        ) from None


def _changes(
    databases: Databases,
    archives: Archives,
    publisher: Publisher,
    progress: ShowProgress,
    *,
    split: bool,
) -> Iterator[ProjectChange]:
    """Yield the catalog's changes since the last publication."""
    catalog, is_private = databases.catalog, PrivateFiles.of(databases, archives).is_private
    cursor, prefix = publisher.cursor(), f"{TREE_VERSION}:{catalog.epoch}:"
    last = 0
    if cursor.startswith(prefix):
        last = int(cursor.removeprefix(prefix))
    else:
        # All projects are examined. A new catalog has no change for those that it has never known.
        for name in publisher.names():
            if catalog.page_record(name) is None:
                yield project_change(catalog, archives, name, is_private, cursor, split=split)
    total, done = catalog.count_changes(last), 0
    while rows := catalog.changed_since(last, CHANGES_AT_ONCE):
        for seq, name in rows:
            progress(max(total, done), done, name)
            yield project_change(catalog, archives, name, is_private, f"{prefix}{seq}", split=split)
            last, done = seq, done + 1


def renew(settings: Settings, blocks: WritableBlockstore, now: int) -> list[ipns.Record]:
    """Renew and return the records that are due at `now`."""
    renewed, records = [], ipfs_content.records(settings)
    for _, key in ipfs_content.keys(settings):
        try:
            # A key without a record has published nothing.
            with ipfs_errors(), contextlib.suppress(NotFound):
                kept = records.get(key.name)
                record = _renewed(settings, blocks, key, kept, now)
                if ipns.best([kept, record]) is not kept:
                    renewed.append(records.put(key.name, record.raw, now))
        except AlreadyRunning:
            continue  # the running publication signs a new head anyway
        except (DpipError, sqlite3.Error) as error:
            log.warning("renewing the IPNS record of %s: %s", key.name.encode("k"), error)
    return renewed


def _renewed(
    settings: Settings, blocks: WritableBlockstore, key: PrivateKey, kept: ipns.Record, now: int
) -> ipns.Record:
    """Return the record `kept`, signed again if that is due. Raises AlreadyRunning."""
    if key.name.encode("k") in Home(settings.home).published_names():
        with _publisher(settings, blocks, key) as publisher:
            head = publisher.head()
            if head is not None and head.record.value == kept.value:
                # Also if it is not due: a renewal may have been killed before it stored its record.
                return (publisher.renew(now, above=kept.sequence) or head).record
    # This home has no index under the key, or the name points elsewhere by now.
    return ipns.renew(key, kept, now) if ipns.republish_due(kept, now) else kept


def publish_mirror(settings: Settings, key_name: str) -> None:
    """Publish what a sync has changed. The key is created at the first time."""
    keys = ipfs_content.keys(settings)
    with ipfs_errors():
        try:
            key = keys.find(key_name)
        except NotFound:
            if key_name.startswith("k51"):
                raise
            key = keys.generate(key_name)
    publish(settings, key, only_changed=True)


def head_status(settings: Settings, key_name: str) -> dict[str, Any] | None:
    """Return the name of a key and its head, with the age in seconds; None if it has no head."""
    with ipfs_errors():
        try:
            name = ipfs_content.keys(settings).find(key_name).name
            head = ipfs_content.records(settings).get(name)
        except NotFound:
            return None
    # The sequence is the time of the publication.
    age = max(0, time.time_ns() // 10**6 - head.sequence) // 1000
    return {"name": name.encode("k"), "root": head.value, "sequence": head.sequence, "age": age}
