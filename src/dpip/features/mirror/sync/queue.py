"""Queue of projects to update, stored in the catalog; coverage statistics.

An interrupted sync continues with the remaining projects.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.features.mirror.history import SyncHistory
from dpip.features.mirror.sync.due import FollowedProject, SyncItem
from dpip.features.mirror.sync.listed_files import incomplete_projects, listed_totals

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator, Sequence
    from concurrent.futures import Future

    from dpip.store.catalog.catalog import Catalog


CHUNK = 1000
SERIAL = "serial"
"""Key of the newest serial of the last project list in the catalog."""
_ROW = "name, serial, checked_at, listed, due_at, failures, problem"


class SyncQueue:
    """The mirrored projects of a catalog. Writes are committed when their future ends."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    def all(self) -> Iterator[FollowedProject]:
        """Stream all mirrored projects, sorted by name."""
        last = ""
        while rows := self._read("WHERE name>? ORDER BY name LIMIT ?", last, CHUNK):
            yield from rows
            last = rows[-1].name

    def has(self, name: str) -> bool:
        """Return whether a project is mirrored."""
        return bool(self._read("WHERE name=?", name))

    def due(self, now: float, limit: int) -> list[FollowedProject]:
        """Return projects that are due, oldest first."""
        return self._read("WHERE due_at<=? ORDER BY due_at LIMIT ?", now, limit)

    def next_due(self) -> float | None:
        """Return when the next project is due, in seconds since the epoch."""
        rows = self._catalog.read("SELECT min(due_at) FROM followed WHERE due_at IS NOT NULL")
        due: float | None = rows[0][0]
        return due

    def incomplete(self) -> list[SyncItem]:
        """Return the projects that are not due, although some of their files are not stored."""
        return [
            SyncItem(name, listed=project.listed)
            for name in incomplete_projects(self._catalog)
            for project in self._read("WHERE name=? AND due_at IS NULL", name)
        ]

    def failing(self, limit: int) -> list[FollowedProject]:
        """Return projects that failed and will be retried, most failures first."""
        return self._read(
            "WHERE due_at IS NOT NULL AND failures>0 ORDER BY failures DESC, name LIMIT ?", limit
        )

    def counts(self) -> dict[str, int]:
        """Return the numbers of mirrored, due and failing projects."""
        row = self._catalog.read(
            "SELECT count(*), count(due_at), coalesce(sum(due_at IS NOT NULL AND failures>0), 0)"
            " FROM followed"
        )[0]
        return {"followed": row[0], "due": row[1], "failing": row[2]}

    def add(self, due: Sequence[SyncItem], now: float) -> Future[None]:
        """Make projects due now, and reset their failures."""
        rows = [(one.name, one.serial, one.listed, now) for one in due]

        def write(connection: sqlite3.Connection) -> None:
            connection.executemany(
                "INSERT INTO followed (name, serial, checked_at, listed, due_at, failures, problem)"
                " VALUES (?,?,0,?,?,0,'') ON CONFLICT (name) DO UPDATE SET"
                " serial=coalesce(excluded.serial, serial), listed=excluded.listed,"
                " due_at=excluded.due_at, failures=0",
                rows,
            )

        return self._catalog.write(write)

    def add_all(self, now: float) -> Future[None]:
        """Make every project due, because the rules have changed."""
        return self._execute("UPDATE followed SET due_at=?, failures=0", now)

    def forget_serials(self, now: float) -> Future[None]:
        """Make every project due, because the serials are those of a former upstream."""
        return self._execute("UPDATE followed SET due_at=?, failures=0, serial=NULL", now)

    def mark_done(self, name: str, now: float) -> Future[None]:
        """Record that a project is complete."""
        return self._execute(
            "UPDATE followed SET due_at=NULL, failures=0, problem='', checked_at=? WHERE name=?",
            now,
            name,
        )

    def mark_failed(self, name: str, failures: int, due_at: float, problem: str) -> Future[None]:
        """Record a failure and the time of the next attempt."""
        return self._execute(
            "UPDATE followed SET due_at=?, failures=?, problem=? WHERE name=?",
            due_at,
            failures,
            problem,
            name,
        )

    def remove(self, name: str) -> Future[None]:
        """Stop mirroring a project."""
        return self._execute("DELETE FROM followed WHERE name=?", name)

    def _execute(self, statement: str, *values: object) -> Future[None]:
        def write(connection: sqlite3.Connection) -> None:
            connection.execute(statement, values)

        return self._catalog.write(write)

    def _read(self, condition: str, *values: object) -> list[FollowedProject]:
        rows = self._catalog.read(f"SELECT {_ROW} FROM followed {condition}", *values)
        return [FollowedProject(row[0], row[1], row[2], bool(row[3]), *row[4:]) for row in rows]


# Coverage statistics scan whole database indexes, which takes seconds for millions of files: use
# them in commands, not in requests.


@dataclass(frozen=True, slots=True)
class Coverage:
    """Completeness of a mirror; sizes are in bytes, as far as they are known.

    `late` projects are due, `failing` ones failed. `gone` counts tombstones by reason.
    `problems` are the reasons why the mirror may lack more than these numbers show. While `syncs`
    fail, it may lack all that is new.
    """

    projects: int
    late: int
    failing: int
    files: int
    size: int
    stored: int
    stored_size: int
    gone: dict[str, int]
    serial: int | None
    problems: Sequence[str] = ()
    syncs: SyncHistory = field(default_factory=SyncHistory)

    @property
    def complete(self) -> bool:
        """Whether nothing is late, failing or missing."""
        has_gaps = self.late or self.failing or self.problems or self.syncs.is_failing
        return not has_gaps and self.stored == self.files


def coverage(catalog: Catalog) -> Coverage:
    """Count the mirrored projects, and the listed and stored files."""
    counts = SyncQueue(catalog).counts()
    files, size, stored, stored_size = listed_totals(catalog)
    gone = catalog.read(
        "SELECT reason, count(*) FROM tombstones WHERE index_url='' GROUP BY reason ORDER BY reason"
    )
    serial = catalog.get_mark(SERIAL)
    return Coverage(
        projects=counts["followed"],
        late=counts["due"] - counts["failing"],
        failing=counts["failing"],
        files=files,
        size=size,
        stored=stored,
        stored_size=stored_size,
        gone=dict(gone),
        serial=int(serial) if serial else None,
    )
