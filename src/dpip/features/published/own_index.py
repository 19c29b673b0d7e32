"""Publish the stored packages of a home as an index, for `dpip index` and for a mirror.

`publish` reads the catalog's changes since the last publication, writes the tree, signs and pins
the new root, and then stores the record where gateways find it. Partial results of a long
publication are pinned as well.

A publication has all that may be carried in a file (`cache/exits.py`). Whether strangers may also
follow it is asked each time that they try, so a publication with files from outside `public_hosts`
gets a second pin that says so.

Once a record expires, its name cannot be resolved any more. So a node calls `renew` for all of its
keys: for the heads of its own indexes, and for those that another home has signed with the same
key.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import sqlite3
import sys
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip.base.errors import AlreadyRunning, DpipError
from dpip.cache.exits import Recipient, Restriction, refusal
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.exits import SHARE_HINT, HomeExits, NotPublic, publication_restrictions
from dpip.features.published.indexes import UNFINISHED
from dpip.features.published.newer_index import NewerIndex
from dpip.features.published.own_names import (
    IndexBehind,
    record_after_head,
    record_of_newer_index,
    refuse_if_behind,
)
from dpip.features.published.publish import Publisher, project_change, stored_cursor
from dpip.home import Home
from dpip.ipfs import ipns
from dpip.ipfs.errors import NotFound
from dpip.store.archives.content_store import ipfs_errors, opened, splits_archives
from dpip.store.archives.pin_names import PUBLISHED, UNLISTED
from dpip.store.databases import Databases
from dpip.store.state.restores import unsynced_mirror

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
TREE_VERSION = 3
"""Increase it when the same files give another tree, so that all projects are written again."""
RENEWAL_INTERVAL = 600.0
"""Seconds between calls of `renew`; records are renewed when half of their lifetime is left."""


@dataclass(frozen=True, slots=True)
class Publication:
    """The result of a publication: the head, and the number of projects checked."""

    head: PublishedHead
    projects: int
    refusal: Restriction | None
    """Why strangers may not follow it."""

    @property
    def note(self) -> str:
        """The lines that say so, if they may not."""
        if self.refusal is None:
            return ""
        why = "upstream is confidential"
        if self.refusal is Restriction.UNLISTED:
            why = "it has packages of an upstream that is not in public_hosts"
        return f"note: only readers can follow this index, because {why}\nhint: {SHARE_HINT}\n"


def publish(
    settings: Settings,
    key: PrivateKey,
    *,
    only_changed: bool = False,
    for_strangers: bool = False,
    force: bool = False,
    check_takeover: Callable[[CID], object] | None = None,
    lifetime: int | None = None,
    progress: ShowProgress = lambda *_: None,
    clock: Callable[[], int] = time.time_ns,
) -> Publication:
    """Publish the stored packages. With `only_changed`, an unchanged index keeps its head.

    `lifetime` is that of this and later heads, in nanoseconds. Raises KuboUnavailable, and
    AlreadyRunning if another publication of this index is running. `for_strangers` raises NotPublic
    if nothing says whether upstream is public. Without `force`, raises IndexBehind rather than move
    followers back (`own_names.py`). `check_takeover` decides that instead, from the new root.
    """
    name, records, now = key.name.encode("k"), ipfs_content.records(settings), clock()

    kubo.fetch_own_records(settings, name)
    if not force:
        kubo.require_own_records(settings)
        _require_sync_after_restore(settings, name)

    def check(root: CID) -> None:
        # At the last moment: a peer may bring that record while the projects are written.
        later = record_after_head(settings, name)
        if force or later is None or later.value == f"/ipfs/{root}":
            return
        if check_takeover is None:
            refuse_if_behind(settings, name)
            # It has the home's own root, but a release may have come, and have been blocked.
            hint = "repeat that with `dpip block`, or publish with --force"
            NewerIndex(settings, name, later).refuse_withdrawn(root, hint)
        else:
            check_takeover(root)

    def pin(root: CID) -> None:
        archives.pins.add(root, PUBLISHED + name + UNFINISHED)
        # The pin holds the files now, and a mirror has too many for one claim.
        archives.claims.release()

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
        exits = HomeExits(settings, databases, archives)

        def changes() -> Iterator[ProjectChange]:
            split = splits_archives(settings)
            yield from _changes(databases, archives, exits, publisher, progress, split=split)
            # Last, because the node may have stored other files meanwhile. Nothing is signed yet.
            publisher.is_confidential = exits.sharing.is_restricted()
            if for_strangers:
                _require_listed(publisher, exits)

        keeps_head = only_changed and record_of_newer_index(settings, name) is None
        head = publisher.publish(changes(), now, above=known, only_changed=keeps_head, check=check)
        # Neither the new root nor the old one may be without this pin while a record names it.
        if is_unlisted := publisher.unlisted_project() is not None:
            pins.add(head.root, PUBLISHED + name + UNLISTED)
        pins.replace(PUBLISHED + name, head.root)
        pins.clear(PUBLISHED + name + UNFINISHED)
        records.put(key.name, head.record.raw, now)
        if force:
            unsynced_mirror(Home(settings.home)).unlink(missing_ok=True)
        if is_unlisted:
            pins.replace(PUBLISHED + name + UNLISTED, head.root)
        else:
            pins.clear(PUBLISHED + name + UNLISTED)
        refused = refusal(Recipient.WORLD, publication_restrictions(name, pins, exits.sharing))
    kubo.update_daemon(settings, f"the index {name} is published on this node")
    return Publication(head, publisher.changes_read, refused)


def _is_restored_mirror(settings: Settings) -> bool:
    """Return whether the home is a mirror that has not synced since it was restored."""
    home = Home(settings.home)
    return unsynced_mirror(home).exists() and home.mirror_config.exists()


def _require_sync_after_restore(settings: Settings, name: str) -> None:
    """Raise IndexBehind for a restored mirror, whose name may have an unknown, newer index."""
    if _is_restored_mirror(settings):
        refuse_if_behind(settings, name)
        raise IndexBehind(
            "nothing is published: this mirror was restored, and no sync has been complete since",
            hint="repeat the blocks that the backup lacks, and run `dpip mirror sync`; to publish"
            " the mirror as it is, run `dpip index publish --key NAME --force`",
        )


def end(settings: Settings, name: str) -> None:
    """Stop publishing under an IPNS name, and release its pins. Raises as `publish` does."""
    state = Home(settings.home).published_index(name)
    with _locked(settings, name), opened(settings.home) as archives:
        kubo.note_end(Home(settings.home), name)
        # The record first: a node renews each one for which it has the key.
        ipfs_content.records(settings).remove(ipns.parse_name(name))
        for suffix in ("", UNFINISHED, UNLISTED):
            archives.pins.clear(PUBLISHED + name + suffix)
        for suffix in ("-wal", "-shm", ""):
            state.with_name(state.name + suffix).unlink(missing_ok=True)
    kubo.update_daemon(settings, f"the index {name} has ended on this node")


def _require_listed(publisher: Publisher, exits: HomeExits) -> None:
    project = publisher.unlisted_project()
    restrictions = exits.sharing.restrictions(is_unlisted=project is not None)
    # A confidential node may well serve its readers: it asks all others for a token.
    if refusal(Recipient.WORLD, restrictions) is Restriction.UNLISTED:
        raise NotPublic(
            f"nothing is published: packages such as {project} are from an upstream that is not in"
            " public_hosts, and may be a company's own",
            hint=f"{SHARE_HINT}; to carry them in a file, leave out --serve",
        )


@contextlib.contextmanager
def _publisher(
    settings: Settings,
    store: WritableBlockstore,
    key: PrivateKey,
    pin: Callable[[CID], object] = lambda _: None,
) -> Iterator[Publisher]:
    """Lock and open the state of a key's index. Raises AlreadyRunning."""
    name = key.name.encode("k")
    state = Home(settings.home).published_index(name)
    with _locked(settings, name):
        is_new = not state.exists()
        try:
            with contextlib.closing(Publisher(state, store, key, pin=pin)) as publisher:
                yield publisher
        except (NotPublic, IndexBehind):
            if is_new:
                state.unlink()  # The home would be listed as a publisher.
            raise


@contextlib.contextmanager
def _locked(settings: Settings, name: str) -> Iterator[None]:
    state = Home(settings.home).published_index(name)
    state.parent.mkdir(parents=True, exist_ok=True)
    try:
        with FileLock(state.with_suffix(".lock"), timeout=settings.timeouts.publishing_lock):
            yield
    except Timeout:
        raise AlreadyRunning(
            f"the index {state.stem} is already being published", hint="wait until it is done"
        ) from None


def _changes(
    databases: Databases,
    archives: Archives,
    exits: HomeExits,
    publisher: Publisher,
    progress: ShowProgress,
    *,
    split: bool,
) -> Iterator[ProjectChange]:
    """Yield the catalog's changes since the last publication."""
    catalog, cursor, prefix = (
        databases.catalog,
        publisher.cursor(),
        _cursor_prefix(databases, exits),
    )
    last = 0
    if cursor.startswith(prefix):
        last = int(cursor.removeprefix(prefix))
    else:
        # All projects are examined. A new catalog has no change for those that it has never known.
        for name in publisher.names():
            if catalog.page_record(name) is None:
                yield project_change(catalog, archives, name, exits, cursor, split=split)
    total, done = catalog.count_changes(last), 0
    while rows := catalog.changed_since(last, CHANGES_AT_ONCE):
        for seq, name in rows:
            progress(max(total, done), done, name)
            yield project_change(catalog, archives, name, exits, f"{prefix}{seq}", split=split)
            last, done = seq, done + 1


def _cursor_prefix(databases: Databases, exits: HomeExits) -> str:
    # A route or a block changes no page, so with other rules all projects are examined.
    rules = hashlib.sha256(exits.rules_state().encode()).hexdigest()
    return f"{TREE_VERSION}:{databases.catalog.epoch}:{rules[:16]}:"


def has_other_rules(settings: Settings, name: str) -> bool:
    """Return whether a block or a route has changed since the home has published an index."""
    with Databases(settings.home) as databases, opened(settings.home) as archives:
        prefix = _cursor_prefix(databases, HomeExits(settings, databases, archives))
    return not stored_cursor(Home(settings.home).published_index(name)).startswith(prefix)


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
            # A new head has a new sequence, with which a backup's index would replace a newer one.
            if head and head.record.value == kept.value and not _is_restored_mirror(settings):
                # Also if it is not due: a renewal may have been killed before it stored its record.
                return (publisher.renew(now, above=kept.sequence) or head).record
    # This home has no index under the key, or the name points elsewhere by now.
    return ipns.renew(key, kept, now) if ipns.republish_due(kept, now) else kept


def mirror_key(settings: Settings, key_name: str) -> PrivateKey:
    """Return the key of a mirror, which is created if it does not exist."""
    keys = ipfs_content.keys(settings)
    with ipfs_errors():
        try:
            return keys.find(key_name)
        except NotFound:
            if key_name.startswith("k51"):
                raise
            return keys.generate(key_name)


def publish_mirror(
    settings: Settings, key_name: str, check_takeover: Callable[[CID], object] | None = None
) -> None:
    """Publish what a sync has changed. Raises as `publish` does."""
    key = mirror_key(settings, key_name)
    sys.stderr.write(publish(settings, key, only_changed=True, check_takeover=check_takeover).note)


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
    status = {"name": name.encode("k"), "root": head.value, "sequence": head.sequence, "age": age}
    return status | {"behind": record_of_newer_index(settings, name.encode("k")) is not None}
