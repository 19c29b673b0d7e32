"""Publish an index: changed projects become a new root directory, and a signed head points at it.

`Publisher` stores the state of one published index in an SQLite file: the CID of each project, the
leaves of the root page, and the head (root, sequence and signed record). It is written *after* the
blocks are in the store.

Changes are processed in batches, each committed with its cursor and the names that the root lacks.
A last transaction adds these to the root and signs it. So a killed publication never leaves a
broken head, and the first publication of a large index can be resumed. Names are added to the root
in the order of their hash, some thousands at a time: each part of the HAMT is loaded only once, and
memory does not grow with the index.

The sequence is stored before a record is published, so that no two roots share one. A renewal keeps
it: a machine that was left running must not undo a later publication on another one.
"""

from __future__ import annotations

import contextlib
import hashlib
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any

from dpip.base.system.databases import DatabaseFormat
from dpip.cache.exits import Recipient
from dpip.cache.files.archive_metadata import NotAWheel, read_wheel_metadata
from dpip.features.published import confidential, tree
from dpip.features.published.tree import PAGE, PublishedFile, RootPage, write_project
from dpip.ipfs import CID, RAW, BufferedBlockstore, ipns, unixfs
from dpip.ipfs.unixfs import Directory, named_links
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.digest_paths import DigestPath, split_claim
from dpip.store.catalog.file_records import to_record
from dpip.store.sqlite import open_database

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.features.published.exits import HomeExits
    from dpip.ipfs import WritableBlockstore
    from dpip.ipfs.disk import Archive, Archives
    from dpip.ipfs.ipns import PrivateKey
    from dpip.ipfs.unixfs import Link
    from dpip.simple.model import File, Project
    from dpip.store.catalog.catalog import Catalog


TTL = 60 * ipns.SECOND
STEP = 1000
"""Changes per transaction."""
LOADED = 4096
"""Names added to the root directory between two writes."""
_UNLISTED = ", unlisted"
"""Suffix of the state of a project with a file that no host in `public_hosts` has sent."""

_DDL = """
CREATE TABLE IF NOT EXISTS published (
  name TEXT PRIMARY KEY, cid BLOB NOT NULL, tsize INTEGER NOT NULL, source TEXT NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS pending (
  name TEXT PRIMARY KEY, listed INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS head (
  one INTEGER PRIMARY KEY CHECK (one = 1), root BLOB, sequence INTEGER NOT NULL, record BLOB,
  cursor TEXT NOT NULL
);
INSERT OR IGNORE INTO head VALUES (1, NULL, 0, NULL, '');
CREATE TABLE IF NOT EXISTS lifetime (
  one INTEGER PRIMARY KEY CHECK (one = 1), seconds REAL NOT NULL
);
"""
FORMAT = DatabaseFormat(2, lambda: _DDL + tree.DDL)


_BY_SLOTS = """
SELECT pending.name, cid, tsize FROM pending LEFT JOIN published USING (name)
ORDER BY slots(pending.name)
"""
_CAME_OR_WENT = """
SELECT pending.name FROM pending LEFT JOIN published USING (name)
WHERE listed != (cid IS NOT NULL) ORDER BY pending.name
"""


@dataclass(frozen=True, slots=True)
class ProjectChange:
    """A project to publish; `project` None removes it from the index.

    `state` identifies the published content, so that unchanged projects are skipped. `cursor` says
    where to go on reading changes once this one is committed.
    """

    name: str
    state: str
    project: Project | None
    files: Mapping[str, PublishedFile]
    cursor: str = ""


@dataclass(frozen=True, slots=True)
class PublishedHead:
    """The root directory of a published index, and the record that points at it."""

    root: CID
    record: ipns.Record


class Publisher:
    """Publishes one index. Not for concurrent use: the caller holds the index's lock.

    `pin` is called with each root that garbage collection must keep, before the database refers to
    it.
    """

    def __init__(
        self,
        state: Path,
        store: WritableBlockstore,
        key: PrivateKey,
        *,
        pin: Callable[[CID], object] = lambda _: None,
    ) -> None:
        self._store = store
        self._blocks = BufferedBlockstore(store)
        self._key = key
        self._pin = pin
        self.changes_read = 0
        self.is_confidential = False
        """Whether the next root says that its packages are for readers only."""
        # If the state is lost, the index is published again from the catalog's first change.
        self._database, _ = open_database(state, FORMAT)
        self._database.create_function("slots", 1, _slots, deterministic=True)

    def close(self) -> None:
        """Close the database."""
        self._database.close()

    def head(self) -> PublishedHead | None:
        """Return the last published head, or None."""
        root, record = self._row("SELECT root, record FROM head")
        if root is None or record is None:
            return None
        return PublishedHead(CID(root), ipns.verify(record, self._key.name))

    @property
    def lifetime(self) -> int:
        """Nanoseconds for which a head is valid. Once set, it applies to all later heads."""
        (seconds,) = self._row("SELECT max(seconds) FROM lifetime")
        return ipns.DEFAULT_LIFETIME if seconds is None else int(seconds * ipns.SECOND)

    @lifetime.setter
    def lifetime(self, nanoseconds: int) -> None:
        self._database.execute("REPLACE INTO lifetime VALUES (1, ?)", (nanoseconds / ipns.SECOND,))

    def cursor(self) -> str:
        """Return the cursor of the last committed change."""
        return str(self._row("SELECT cursor FROM head")[0])

    def names(self) -> list[str]:
        """Return the published projects."""
        return [name for (name,) in self._database.execute("SELECT name FROM published")]

    def unlisted_project(self) -> str | None:
        """Return one of the projects with a file from outside `public_hosts`, if there are any."""
        query = "SELECT min(name) FROM published WHERE source LIKE ?"
        name: str | None = self._database.execute(query, (f"%{_UNLISTED}",)).fetchone()[0]
        return name

    def published_state(self, name: str) -> str | None:
        """Return the `state` of a published project, or None if it is not published."""
        row = self._database.execute("SELECT source FROM published WHERE name=?", (name,))
        state = row.fetchone()
        return str(state[0]) if state else None

    def publish(
        self,
        changes: Iterable[ProjectChange],
        now: int,
        *,
        above: int = 0,
        only_changed: bool = False,
        check: Callable[[CID], object] = lambda _: None,
    ) -> PublishedHead:
        """Write the changes and sign a head, valid from `now` (nanoseconds since 1970).

        Unchanged projects are skipped; without changes the head is only signed again. `above` is
        the highest known sequence: another home with the same key may have published. With
        `only_changed`, an unchanged head is kept until it is due for renewal. `check` gets the root
        before it is signed, and may raise.
        """
        self._blocks = BufferedBlockstore(self._store)
        steps = iter(changes)
        while True:
            self._database.execute("BEGIN IMMEDIATE")
            with self._database:  # commits, or rolls back
                if not self._step(steps):
                    return self._finish(now, above, check, only_changed=only_changed)

    def renew(self, now: int, above: int = 0) -> PublishedHead | None:
        """Sign the head again if less than half of its lifetime is left, else return None."""
        head = self.head()
        if head is None or not ipns.republish_due(head.record, now, self.lifetime):
            return None
        # Pending changes of a killed publication wait for the next one.
        return self._sign(head.root, now, max(head.record.sequence, above))

    def _step(self, changes: Iterator[ProjectChange]) -> bool:
        """Process a batch of changes; return whether there may be more."""
        taken, part = 0, Directory(self._blocks)
        for change in islice(changes, STEP):
            taken += 1
            link = self._add_change(change)
            if link is not None:
                part.set(change.name, link.cid, link.tsize)
            self._database.execute("UPDATE head SET cursor=?", (change.cursor,))
        self.changes_read += taken
        if taken < STEP:
            return False
        self._flush_and_pin(part.write().cid)
        return True

    def _add_change(self, change: ProjectChange) -> Link | None:
        """Mark a changed project as pending; return the link to its new directory, if any."""
        published = self.published_state(change.name)
        if published == (None if change.project is None else change.state):
            return None
        self._database.execute(
            "INSERT OR IGNORE INTO pending VALUES (?,?)", (change.name, published is not None)
        )
        if change.project is None:
            self._database.execute("DELETE FROM published WHERE name=?", (change.name,))
            return None
        link = write_project(self._blocks, change.project, change.files)
        self._database.execute(
            "REPLACE INTO published VALUES (?,?,?,?)",
            (change.name, link.cid.raw, link.tsize, change.state),
        )
        return link

    def _finish(
        self, now: int, above: int, check: Callable[[CID], object], *, only_changed: bool
    ) -> PublishedHead:
        """Add pending projects to the root, and sign it."""
        (raw,) = self._row("SELECT root FROM head")
        pending = self._database.execute("SELECT 1 FROM pending LIMIT 1").fetchone()
        root = None if raw is None else CID(raw)
        if (
            root is None
            or pending is not None
            or confidential.is_confidential(self._blocks, root) != self.is_confidential
        ):
            root = self._write_root(root)
            self._database.execute("DELETE FROM pending")
            self._flush_and_pin(root)
        elif only_changed and (head := self.head()):
            return self.renew(now) or head
        check(root)
        (sequence,) = self._row("SELECT sequence FROM head")
        return self._sign(root, now, ipns.next_sequence(max(sequence, above), now))

    def _write_root(self, before: CID | None) -> CID:
        directory = Directory(self._blocks, before)
        for number, (name, cid, tsize) in enumerate(self._database.execute(_BY_SLOTS), start=1):
            if cid is not None:
                directory.set(name, CID(cid), tsize)
            else:
                directory.remove(name)
            if number % LOADED == 0:
                directory = Directory(self._blocks, directory.write().cid)
        lines = RootPage(self._database, self._blocks)
        lines.update(name for (name,) in self._database.execute(_CAME_OR_WENT))
        page = lines.write()
        directory.set(PAGE, page.cid, page.tsize)
        if self.is_confidential:
            tree.add_file(directory, self._blocks, tree.CONFIDENTIAL, tree.CONFIDENTIAL_TEXT)
        else:
            directory.remove(tree.CONFIDENTIAL)
        return directory.write().cid

    def _flush_and_pin(self, root: CID) -> None:
        self._blocks.flush()
        self._pin(root)

    def _sign(self, root: CID, now: int, sequence: int) -> PublishedHead:
        record = ipns.create(
            self._key, f"/ipfs/{root}", sequence=sequence, expires=now + self.lifetime, ttl=TTL
        )
        self._database.execute(
            "UPDATE head SET root=?, sequence=?, record=?", (root.raw, sequence, record.raw)
        )
        return PublishedHead(root, record)

    def _row(self, query: str) -> tuple[Any, ...]:
        row: tuple[Any, ...] = self._database.execute(query).fetchone()
        return row


def stored_head(state: Path) -> tuple[CID | None, int]:
    """Return the last root and sequence in a publisher's state, without waiting for its lock."""
    if not state.exists():
        return None, 0
    with contextlib.closing(open_database(state, FORMAT)[0]) as database:
        root, sequence = database.execute("SELECT root, sequence FROM head").fetchone()
    return root and CID(root), sequence


def stored_cursor(state: Path) -> str:
    """Return `Publisher.cursor`, without waiting for the lock; "" until its changes are signed."""
    query = "SELECT iif(EXISTS (SELECT 1 FROM pending), '', cursor) FROM head"
    with contextlib.closing(open_database(state, FORMAT)[0]) as database:
        return str(database.execute(query).fetchone()[0])


def create_state(state: Path) -> None:
    """Make a home the publisher of an index, of which it has no version yet."""
    state.parent.mkdir(parents=True, exist_ok=True)
    open_database(state, FORMAT)[0].close()


def _slots(name: str) -> bytes:
    """Return a sort key that orders names like the root's HAMT."""
    return unixfs.hash_name(name).to_bytes(8, "big")


def project_change(
    catalog: Catalog,
    archives: Archives,
    name: str,
    exits: HomeExits,
    cursor: str,
    *,
    split: bool = True,
) -> ProjectChange:
    """Return the current state of a project. One without a file that may leave is unpublished.

    Archives are added to the block store first if necessary, to get their CID. Hashes that the
    index does not give are taken from the catalog. `split` is that of `Archives.add`.
    """
    record, page = catalog.page_record(name), catalog.page(name)
    is_removed = record is None or record.absent or record.source != DEFAULT_SOURCE or page is None
    project = None if is_removed else catalog.project(name)
    files, hashes = {}, set[str]()
    if project is not None:
        files = _published_files(project, catalog, archives, exits, split=split)
        hashes = {file.sha256 or "" for file in project.files if file.filename in files}
    state = _identity(page.etag if page else "", files)
    state += _UNLISTED * any(map(exits.is_unlisted, hashes))
    return ProjectChange(name, state, project if files else None, files, cursor)


def _published_files(
    project: Project,
    catalog: Catalog,
    archives: Archives,
    exits: HomeExits,
    *,
    split: bool,
) -> dict[str, PublishedFile]:
    files: dict[str, PublishedFile] = {}
    archives.claims.add(file.filename for file in project.files)
    for file in project.files:
        archive = _archive(file.sha256, file.filename, catalog, archives, split=split)
        # In this order, because a private file is marked before it is stored.
        if archive is not None and not exits.refusal(
            Recipient.CARRIER, archive.sha256, project.name
        ):
            metadata = None
            if file.is_wheel:
                stored = catalog.metadata(to_record(project.name, file))
                metadata = _metadata(file, archive, stored, archives)
            cid = archives.standard_cid(archive)
            # Other indexes, such as TestPyPI, have URLs of the same form.
            path = None if exits.is_unlisted(archive.sha256) else DigestPath.of(file.url)
            blake2b = path.blake2b if path else split_claim(file.url)[1]
            size = tsize(archives, archive, cid)
            files[file.filename] = PublishedFile(cid, size, metadata, blake2b)
    return files


def _metadata(
    file: File, archive: Archive, stored: bytes | None, archives: Archives
) -> bytes | None:
    """Return a wheel's metadata: the stored one if the index gives a hash, else the wheel's."""
    whole = archives.whole(archive)
    if whole is None or (file.core_metadata and stored is not None):
        return stored
    try:
        data = read_wheel_metadata(archive.filename, whole)
    except NotAWheel:
        return None
    is_listed = (file.core_metadata or {}).get("sha256") == hashlib.sha256(data).hexdigest()
    return data if is_listed or not file.core_metadata else None


def _archive(
    sha256: str | None, filename: str, catalog: Catalog, archives: Archives, *, split: bool
) -> Archive | None:
    if sha256 is None or not archives.has(sha256, filename):
        return None
    known = archives.find(sha256)
    if known is not None or catalog.archive(sha256) is None:
        return known
    return archives.add(sha256, split=split) if archives.files.find(sha256, filename) else None


def tsize(archives: Archives, archive: Archive, cid: CID) -> int:
    """Return the total size of the blocks below one of the CIDs of an archive."""
    if cid.codec == RAW:
        return archive.size
    block = archives.store.get(cid)
    return len(block) + sum(link.tsize for link in named_links(block))


def _identity(etag: str, files: dict[str, PublishedFile]) -> str:
    digest = hashlib.sha256(etag.encode())
    for filename, file in sorted(files.items()):
        digest.update(f"\0{filename}\0{file.cid}\0{file.metadata is not None}".encode())
        digest.update(file.blake2b.encode())
    return digest.hexdigest()[:32]
