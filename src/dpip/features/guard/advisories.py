"""The local copies of OSV feeds: one SQLite file for each, which `feeds.py` replaces whole."""

from __future__ import annotations

import contextlib
import sqlite3
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.cache_directory import state
from dpip.base.errors import DpipError
from dpip.base.system.read_pool import ReadPool
from dpip.features.guard.osv import decode_advisory
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.features.guard.osv import Advisory


class NoOsvData(DpipError):
    """An OSV feed is not configured, not loaded yet, or cannot be read."""

    slug = "no-osv-data"
    default_hint = "check the setting osv_feeds, then run `dpip rules osv update`"


def copy_of(home: Path, feed: str) -> Path:
    """Return the path of the local copy of a feed."""
    return Home(home).advisories(blake2b(feed.encode(), digest_size=8).hexdigest())


class Advisories:
    """The records of all feeds. Of two with the same ID, the later one counts. Thread-safe."""

    def __init__(self, home: Path, feeds: Sequence[str]) -> None:
        self._paths = [copy_of(home, feed) for feed in dict.fromkeys(feeds)]
        self._pools: list[ReadPool] = []
        self._retired: list[ReadPool] = []
        self.version: tuple[str, ...] = ()
        """Changes when a copy is replaced."""
        self.reload()

    @property
    def is_complete(self) -> bool:
        """Whether there are feeds, and each has a copy."""
        return 0 < len(self._pools) == len(self._paths)

    def reload(self) -> None:
        """Open the copies again if one was replaced."""
        version = tuple(state(str(path)) for path in self._paths)
        if version == self.version:
            return
        with _mapped():
            pools = [ReadPool(path) for path in self._paths if path.exists()]
        # Other threads may be about to use the current ones.
        for pool in self._retired:
            pool.close()
        self._retired, self._pools, self.version = self._pools, pools, version

    def close(self) -> None:
        """Close the copies."""
        for pool in (*self._pools, *self._retired):
            pool.close()

    def about(self, name: str, *, malicious: bool = False) -> list[Advisory]:
        """Return the records about a project, without withdrawn ones."""
        query = "SELECT body FROM records WHERE name=? AND malicious>=?"
        found = _newest(self._all(query, name, malicious))
        return [record for record, _ in found if not record.withdrawn]

    def malicious_among(self, names: Sequence[str]) -> set[str]:
        """Return those of the projects that a malicious-package record names."""
        query = "SELECT name FROM json_each(?) CROSS JOIN records ON name=value WHERE malicious"
        return {name for (name,) in self._all(query, msgspec.json.encode(names).decode())}

    def malicious(self) -> dict[str, list[Advisory]]:
        """Return the records about malware by project, without withdrawn ones."""
        rows: dict[str, list[tuple[Any, ...]]] = {}
        for name, body in self._all("SELECT name, body FROM records WHERE malicious ORDER BY id"):
            rows.setdefault(name, []).append((body,))
        found = {name: [r for r, _ in _newest(rows[name]) if not r.withdrawn] for name in rows}
        return {name: records for name, records in found.items() if records}

    def records(self) -> Iterator[tuple[str, bytes]]:
        """Stream the ID and JSON of all records."""
        last, batch = "", 1000
        query = "SELECT DISTINCT id FROM records WHERE id>? ORDER BY id LIMIT ?"
        while rows := sorted(set(self._all(query, last, batch)))[:batch]:
            for (last,) in rows:
                for _, body in _newest(self._all("SELECT body FROM records WHERE id=?", last)):
                    yield last, body

    def _all(self, query: str, *values: Any) -> list[tuple[Any, ...]]:
        with _mapped():
            return [row for pool in self._pools for row in pool.all(query, values)]


def _newest(rows: list[tuple[Any, ...]]) -> list[tuple[Advisory, bytes]]:
    pairs = sorted(((decode_advisory(body), body) for (body,) in rows), key=lambda p: p[0].modified)
    return list({pair[0].id: pair for pair in pairs}.values())


@contextlib.contextmanager
def _mapped() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        hint = "run `dpip rules osv update --force`"
        raise NoOsvData(f"cannot read the OSV data: {error}", hint=hint) from None
