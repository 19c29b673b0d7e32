"""Store for IPNS records: the best known record of each name."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from filelock import FileLock

from dpip.base.system.files import write_atomically

from ..errors import InvalidRecord, NotFound
from . import records

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from ..cid import CID


_FILES = "k*.ipns-record"
MAX_GUESTS = 1024


class DiskRecords:
    """IPNS records in a directory, one file for each. Several processes can share the directory.

    Records from unknown clients (`guest`) are stored in a subdirectory, which keeps the newest
    `MAX_GUESTS`.

    `directory` need not exist yet. `get` finds nothing for the names in `hidden`.
    """

    def __init__(self, directory: Path, hidden: Collection[CID] = ()) -> None:
        self._hidden = {name.multihash for name in hidden}
        self._directory = directory
        self._guests = directory / "guests"

    def get(self, name: CID) -> records.Record:
        """Return the record of a name, even if it has expired, or raise NotFound."""
        record = records.best(self._records_by_place(name).values())
        if record is None or name.multihash in self._hidden:
            raise NotFound(f"no IPNS record for {name.encode('k')}")
        return record

    def put(self, name: CID, raw: bytes, now: int | None, *, guest: bool = False) -> records.Record:
        """Store a record if it is better than the existing one. Raises InvalidRecord.

        Returns the best one. A guest's record also replaces an older one that is not from a guest.

        Args:
            name: The IPNS name, whose key must have signed the record.
            raw: The record in its protobuf encoding.
            now: The current time in nanoseconds since 1970, to check its expiry; None accepts
                an expired record.
            guest: Whether an unknown client has sent it, so that newer records may evict it.
        """
        record = records.verify(raw, name, now)
        self._directory.mkdir(parents=True, exist_ok=True)
        own, visiting = self._paths(name)
        with FileLock(self._directory / ".lock"):
            by_place = self._records_by_place(name)
            best = records.best([*by_place.values(), record]) or record
            place = visiting if guest and own not in by_place else own
            if place not in by_place or by_place[place].raw != best.raw:
                write_atomically(place, best.raw)
            if place == own:
                visiting.unlink(missing_ok=True)
            else:
                self._remove_old_guests(visiting)
        return best

    def remove(self, name: CID) -> None:
        """Forget the record of a name."""
        for path in self._paths(name):
            path.unlink(missing_ok=True)

    def _paths(self, name: CID) -> tuple[Path, Path]:
        """Return the paths for a regular record and for a guest's record."""
        file = f"{name.encode('k')}.ipns-record"
        return self._directory / file, self._guests / file

    def _records_by_place(self, name: CID) -> dict[Path, records.Record]:
        by_place = {}
        for path in self._paths(name):
            with contextlib.suppress(FileNotFoundError, InvalidRecord):
                by_place[path] = records.verify(path.read_bytes(), name)
        return by_place

    def _remove_old_guests(self, newest: Path) -> None:
        """Delete the oldest guest records if there are too many."""
        others = [path for path in self._guests.glob(_FILES) if path != newest]
        too_many = len(others) + 1 - MAX_GUESTS
        if too_many > 0:
            for path in sorted(others, key=lambda path: path.stat().st_mtime_ns)[:too_many]:
                path.unlink()
