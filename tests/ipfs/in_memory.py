"""Stores of archives and of IPNS records that need no disk."""

from __future__ import annotations

import io
import threading
import time
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from dpip.archives.store import StoredArchive, _is_filename, check_names
from dpip.ipfs import ipns
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import NotFound
from dpip.ipfs.ipns.record_stores import DiskRecords


class MemoryArchives:
    """Archives in memory. Like those in an object store, they have no local path."""

    def __init__(self, scratch: Path) -> None:
        self.scratch = scratch
        scratch.mkdir(parents=True, exist_ok=True)
        self._archives: dict[str, StoredArchive] = {}

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an archive."""
        is_name = filename is None or _is_filename(filename)
        return self._archives.get(sha256) if is_name else None

    def put(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Read a finished file and remove it."""
        check_names(sha256, filename)
        data, known = source.read_bytes(), self.find(sha256)
        name, opened = known.filename if known else filename, partial(io.BytesIO, data)
        found = StoredArchive(sha256, name, len(data), time.time(), opened)
        self._archives[sha256] = found
        source.unlink()
        return found

    def delete(self, sha256: str) -> None:
        """Forget an archive."""
        self._archives.pop(sha256, None)

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over all archives in order of their hash."""
        return iter([archive for _, archive in sorted(self._archives.items())])

    def strays(self) -> Iterable[Path]:
        """Return nothing: no files are kept."""
        return ()


class MemoryRecords(DiskRecords):
    """IPNS records in a dictionary."""

    def __init__(self) -> None:
        self._records: dict[bytes, tuple[CID, ipns.Record]] = {}
        self._lock = threading.Lock()

    def get(self, name: CID) -> ipns.Record:
        """Return the record of a name, or raise NotFound."""
        try:
            return self._records[name.multihash][1]
        except KeyError:
            raise NotFound(f"no IPNS record for {name.encode('k')}") from None

    def put(self, name: CID, raw: bytes, now: int | None, *, guest: bool = False) -> ipns.Record:
        """Store a record if it is better than the existing one. Raises InvalidRecord."""
        record = ipns.verify(raw, name, now)
        with self._lock:
            there = self._records.get(name.multihash)
            best = ipns.best([record] if there is None else [there[1], record])
            self._records[name.multihash] = name, best or record
            return best or record


def has_record(records: DiskRecords, name: CID) -> bool:
    try:
        records.get(name)
    except NotFound:
        return False
    return True
