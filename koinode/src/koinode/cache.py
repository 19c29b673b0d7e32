"""Bundle cache: an SQLite store of the bundles that a node holds, by RID and by type.

In `Cache`, a listing is an index look-up, a write is atomic, and RIDs may be of any length.
`BundleCache` is the interface that a replacement has to implement.
"""

from __future__ import annotations

import logging
from datetime import datetime
from functools import partial
from pathlib import Path
from time import time
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import msgspec

from .bundle import Bundle, Manifest
from .canonical import numberless_form, wire_form
from .migration import CACHE_IMPORTED, bundle_files, is_imported, mark_imported
from .model import decode
from .rid import RID, KoiNetNode
from .schema import IMPORTED, SOURCE_TABLE
from .store import Store

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from .rid import RIDType

logger = logging.getLogger(__name__)

FILE_NAME = "koi.sqlite3"
PAGE = 1000
_RID_TEXT_PER_PAGE = 16 << 10
"""Ends a page for another node early, because RIDs may be of any length."""
EVERYBODY = "*"
"""The sender of a tombstone that applies to all senders."""


@runtime_checkable
class BundleCache(Protocol):
    """The interface of a cache. Every method must be safe to call from any thread."""

    def read(self, rid: RID) -> Bundle | None:
        """Return the bundle, or None.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        ...

    def write(self, bundle: Bundle) -> Bundle:
        """Store the bundle, replacing an older one; return it.

        Args:
            bundle: The manifest and the contents of an object, which are stored under the
                manifest's RID.
        """
        ...

    def exists(self, rid: RID) -> bool:
        """Return whether there is a bundle of this RID.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        ...

    def delete(self, rid: RID) -> None:
        """Delete the bundle, if there is one.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        ...

    def list_rids(self, rid_types: Sequence[RIDType] | None = None) -> list[RID]:
        """Return the RIDs held, of the given types or of all types.

        Args:
            rid_types: RID classes, such as `KoiNetNode`; None or empty for all.
        """
        ...


class Record(msgspec.Struct, frozen=True, gc=False):
    """A bundle's row without its contents.

    `source` is the node that introduced it: None is this node, '' an unsigned message.
    """

    manifest: Manifest
    source: str | None
    verified: bool

    @property
    def source_node(self) -> KoiNetNode | None:
        """The other node that introduced the object, if it is known."""
        node = RID.from_string(self.source) if self.source and self.source != IMPORTED else None
        return node if isinstance(node, KoiNetNode) else None


class Cache:
    """A cache in the file `koi.sqlite3` of a directory.

    Written bundles survive a crash of the process; with `sync`, a power cut too.

    Args:
        directory_path: The folder of the database. Bundles that the original package has left there
            as files are imported.
        store: An open database to use instead; nothing is imported then.
        sync: Whether each commit is flushed to the disk.
    """

    def __init__(
        self,
        directory_path: Path | str = "rid_cache",
        *,
        store: Store | None = None,
        sync: bool = False,
    ) -> None:
        self.directory_path = Path(directory_path)
        self.store = store or Store(self.directory_path / FILE_NAME, sync=sync)
        if store is None:
            try:
                self._import_files()
            except BaseException:
                # An open transaction would lock the database for the next attempt.
                self.store.abandon()
                raise

    def _import_files(self) -> None:
        """Import the bundle files of the original package, once.

        They do not say which node introduced an object; see `migration.claim`.
        """
        if is_imported(self.store, CACHE_IMPORTED):
            return
        count = 0
        with self.store.change():
            for bundle in bundle_files(self.directory_path):
                cached = self.record(bundle.rid)
                if cached is None or cached.manifest.timestamp < bundle.manifest.timestamp:
                    self.put(bundle, source=IMPORTED, verified=bundle.verified)
                    count += 1
            if count:
                mark_imported(self.store, CACHE_IMPORTED)
        if count:
            logger.info("imported %d bundles from the files in %s", count, self.directory_path)

    def read(self, rid: RID) -> Bundle | None:
        """Return the bundle, or None.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        row = self.store.row("SELECT manifest, contents FROM bundle WHERE rid=?", (str(rid),))
        return None if row is None else _bundle(*row)

    def write(self, bundle: Bundle) -> Bundle:
        """Store the bundle as this node's own; durable when this returns.

        Args:
            bundle: The manifest and the contents of an object, which are stored under the
                manifest's RID.
        """
        with self.store.change() as connection:
            self.put(bundle, source=None, verified=bundle.verified)
            connection.execute(_MAKE_OWN, (str(bundle.rid),))
        return bundle

    def put(
        self, bundle: Bundle, *, source: str | None, verified: bool, later: bool = False
    ) -> Bundle:
        """Store the bundle; the source of a RID is the node that introduced it first.

        Args:
            bundle: The manifest and the contents of an object.
            source: The RID of the node that sent it; None for this node's own.
            verified: Whether the contents match the hash in the manifest.
            later: Whether the commit may be deferred, so that several changes share one.
        """
        with self.store.change(later=later) as connection:
            connection.execute(_PUT, _row(bundle, source, verified, int(time())))
        return bundle

    def exists(self, rid: RID) -> bool:
        """Return whether there is a bundle of this RID.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        return self.store.row("SELECT 1 FROM bundle WHERE rid=?", (str(rid),)) is not None

    def delete(self, rid: RID, *, later: bool = False) -> None:
        """Delete the bundle, if there is one.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
            later: Whether the commit may be deferred, so that several changes share one.
        """
        with self.store.change(later=later) as connection:
            connection.execute("DELETE FROM bundle WHERE rid=?", (str(rid),))

    def drop(self) -> None:
        """Delete every bundle."""
        with self.store.change() as connection:
            connection.execute("DELETE FROM bundle")

    def list_rids(self, rid_types: Sequence[RIDType] | None = None) -> list[RID]:
        """Return the RIDs held, of the given types or of all types, ordered by text.

        Args:
            rid_types: RID classes, such as `KoiNetNode`; None or empty for all.
        """
        return [RID.from_string(rid) for (rid,) in self.scan("rid", rid_types or None)]

    def record(self, rid: RID) -> Record | None:
        """Return the metadata of a bundle without reading its contents.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        row = self.store.row(
            "SELECT manifest, source, verified FROM bundle WHERE rid=?", (str(rid),)
        )
        return None if row is None else Record(decode(row[0], Manifest), row[1], bool(row[2]))

    def introduced_by(self, source: RID, rid_types: Sequence[RIDType]) -> Iterator[RID]:
        """Yield the RIDs of some types that a node introduced.

        Args:
            source: The RID of the node that first sent the objects.
            rid_types: RID classes, such as `KoiNetNode`; if it is empty, so is the result.
        """
        rows = self.scan("rid, source", rid_types)
        return (RID.from_string(rid) for rid, introducer in rows if introducer == str(source))

    def scan(
        self,
        columns: str,
        rid_types: Sequence[RIDType] | None = None,
        *,
        page: int = PAGE,
        durable: bool = False,
    ) -> Iterator[Any]:
        """Yield rows by type and RID, a page at a time: flat memory, no lock in between.

        Args:
            columns: Columns of the table `bundle`, such as "rid, source". This is SQL, so it must
                not come from outside.
            rid_types: RID classes, such as `KoiNetNode`; None for all.
            page: The number of rows that one query reads.
            durable: Whether to read only committed rows, as for answers to other nodes.
        """
        committed = partial(self.store.committed_rows, size=_RID_TEXT_PER_PAGE)
        read = committed if durable else self.store.rows
        for kind in [None] if rid_types is None else sorted({str(kind) for kind in rid_types}):
            clause, first = ("rid>?", ("",)) if kind is None else ("type=? AND rid>?", (kind, ""))
            query = f"SELECT {columns}, rid FROM bundle WHERE {clause} ORDER BY rid LIMIT {page}"
            rows = read(query, first)
            while rows:
                for row in rows:
                    yield row[:-1]
                rows = read(query, (*first[:-1], rows[-1][-1]))

    def rows_by_rid(self, columns: str, rids: Iterable[RID]) -> Iterator[tuple[RID, Any]]:
        """Yield each RID with its committed row, or with None.

        Args:
            columns: Columns of the table `bundle`, such as "rid, source". This is SQL, so it must
                not come from outside.
            rids: The objects to look up, in the order of the result.
        """
        query = f"SELECT {columns} FROM bundle WHERE rid=?"
        for rid in rids:
            rows = self.store.committed_rows(query, (str(rid),))
            yield rid, rows[0] if rows else None


def store_of(cache: BundleCache, file_path: Path | str, *, sync: bool = False) -> Store:
    """Return the database of a `Cache`; for any other cache, open one beside `file_path`."""
    if isinstance(cache, Cache):
        return cache.store
    return Store(Path(file_path).with_suffix(".sqlite3"), sync=sync)


class Records(Protocol):
    """The operations of `Cache` that know which node introduced an object."""

    def record(self, rid: RID) -> Record | None:
        """Return the metadata of a bundle."""
        ...

    def introduced_by(self, source: RID, rid_types: Sequence[RIDType]) -> Iterator[RID]:
        """Yield the RIDs of some types that a node introduced."""
        ...

    def put(
        self, bundle: Bundle, *, source: str | None, verified: bool, later: bool = False
    ) -> Bundle:
        """Store the bundle; the source of a RID is the node that introduced it first."""
        ...

    def delete(self, rid: RID, *, later: bool = False) -> None:
        """Delete the bundle, if there is one."""
        ...


def records_of(cache: BundleCache, store: Store) -> Records:
    """Return a `Cache` itself; for any other cache, keep the sources of its objects in `store`."""
    return cache if isinstance(cache, Cache) else _SeparateRecords(cache, store)


class _SeparateRecords:
    """Objects without a row in the table `source` are this node's own."""

    def __init__(self, cache: BundleCache, store: Store) -> None:
        self._cache = cache
        self._store = store
        with store.change() as connection:
            connection.execute(SOURCE_TABLE)

    def record(self, rid: RID) -> Record | None:
        bundle = self._cache.read(rid)
        if bundle is None:
            return None
        row = self._store.row("SELECT node FROM source WHERE rid=?", (str(rid),))
        return Record(bundle.manifest, row[0] if row else None, verified=True)

    def introduced_by(self, source: RID, rid_types: Sequence[RIDType]) -> Iterator[RID]:
        rows = self._store.rows("SELECT rid FROM source WHERE node=?", (str(source),))
        rids = (RID.from_string(rid) for (rid,) in rows)
        return (rid for rid in rids if type(rid) in rid_types)

    def put(
        self, bundle: Bundle, *, source: str | None, verified: bool, later: bool = False
    ) -> Bundle:
        del verified, later  # the cache commits by itself, and hashes are checked when it is read
        if not self._cache.exists(bundle.rid):
            with self._store.change(later=True) as connection:
                connection.execute("REPLACE INTO source VALUES (?, ?)", (str(bundle.rid), source))
            # First, because after a crash an object without a source would count as this node's.
            self._store.commit()
        return self._cache.write(bundle)

    def delete(self, rid: RID, *, later: bool = False) -> None:
        self._cache.delete(rid)
        with self._store.change(later=later) as connection:
            connection.execute("DELETE FROM source WHERE rid=?", (str(rid),))


class Tombstones:
    """Records of forgotten objects, so that a late copy does not restore them.

    A tombstone is a time: manifests of the RID up to that time are rejected.
    """

    def __init__(self, store: Store) -> None:
        self._store = store

    def add(
        self, rid: RID, stamp: datetime, *, sender: str = EVERYBODY, later: bool = False
    ) -> None:
        """Reject manifests up to `stamp` from now on.

        With a `sender`, only manifests from that node are rejected: it sent a FORGET for a RID
        that this node did not hold, so its right to forget the object could not be checked.
        """
        row = (str(rid), sender, stamp.isoformat(timespec="microseconds"))
        with self._store.change(later=later) as connection:
            connection.execute(
                "INSERT INTO tombstone VALUES (?, ?, ?) ON CONFLICT (rid, sender)"
                " DO UPDATE SET stamp=max(stamp, excluded.stamp)",
                row,
            )

    def stamp(self, rid: RID, sender: KoiNetNode | None) -> datetime | None:
        """Return the time up to which manifests of the RID from this sender are rejected."""
        return self.stamps(rid, sender)[0]

    def stamps(
        self, rid: RID, sender: KoiNetNode | None
    ) -> tuple[datetime | None, datetime | None]:
        """Return the same, and the latest time for any sender."""
        row = self._store.row(
            "SELECT max(stamp) FILTER (WHERE sender IN (?, ?)), max(stamp)"
            " FROM tombstone WHERE rid=?",
            (EVERYBODY, "" if sender is None else str(sender), str(rid)),
        )
        mine, latest = (datetime.fromisoformat(text) if text else None for text in row)
        return mine, latest


_PUT = f"""
INSERT INTO bundle (rid, type, source, verified, manifest, contents, at)
VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT (rid) DO UPDATE SET id=excluded.id,
source=iif(source='{IMPORTED}', excluded.source, source),
verified=excluded.verified, manifest=excluded.manifest, contents=excluded.contents, at=excluded.at
"""
_MAKE_OWN = "UPDATE bundle SET source=NULL WHERE rid=? AND source IS NOT NULL"


def _row(bundle: Bundle, source: str | None, verified: bool, at: int) -> tuple[Any, ...]:
    manifest = bundle.manifest
    rid = str(manifest.rid)
    written = numberless_form(_Manifest(rid, manifest.timestamp, manifest.sha256_hash))
    kind = type(manifest.rid).text
    return rid, kind, source, verified, written, wire_form(bundle.contents), at


class _Manifest(msgspec.Struct, gc=False):
    """A manifest whose RID is already text."""

    rid: str
    timestamp: datetime
    sha256_hash: str


def _bundle(manifest: bytes, contents: bytes) -> Bundle:
    return Bundle(decode(manifest, Manifest), msgspec.json.decode(contents))
