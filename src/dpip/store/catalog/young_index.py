"""The files that an index may have deleted while they were young, in memory.

Each request for a file asks whether it is one of them, and most homes have none. A file stays
here for a while after it is listed again, so `deletions.py` has the last word about those found.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.errors import DpipError
from dpip.store.catalog.tombstones import ENTRIES_VERSION, YOUNG_DAYS

if TYPE_CHECKING:
    from collections.abc import Callable

# It starts at the marks of `keep_entries`, so that it reads nothing of other projects.
_YOUNG = f"""
SELECT files.key, project FROM marks
CROSS JOIN files ON files.key=substr(marks.key, 9, 64)
CROSS JOIN tombstones USING (index_url, project, filename)
WHERE marks.key>'deleted ' AND marks.key<'deleted!' AND reason='deleted' AND circumstance=''
AND since - strftime('%s', json_extract(marks.value, '$[1]')) <= {YOUNG_DAYS * 86400 + 1}
"""


class YoungDeleted(NamedTuple):
    """The hashes of such files of all indexes, and their projects."""

    hashes: frozenset[str] = frozenset()
    projects: frozenset[str] = frozenset()


class YoungIndex:
    """Follows a catalog. `read` runs a query, and `commits` counts the writes of this process."""

    def __init__(
        self, read: Callable[..., list[tuple[Any, ...]]], commits: Callable[[], int]
    ) -> None:
        self._read, self._commits = read, commits
        self._known: tuple[object, object, YoungDeleted] = None, None, YoungDeleted()

    def current(self) -> YoungDeleted:
        """Return the files; the last known ones if the catalog is damaged. Thread-safe."""
        checked_at, version, files = self._known
        # Another process may write too.
        if (now := (self._commits(), time.monotonic() // 1)) != checked_at:
            with contextlib.suppress(DpipError):
                latest = self._read("SELECT value FROM marks WHERE key=?", ENTRIES_VERSION)
                if latest != version:
                    files = YoungDeleted(*map(frozenset, zip(*self._read(_YOUNG), strict=True)))
                self._known = now, latest, files
        return files
