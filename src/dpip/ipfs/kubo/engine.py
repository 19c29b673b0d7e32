"""Export of stored content to a Kubo daemon, by a persistent job queue.

The node stores content first and adds a job for the daemon. This engine does the jobs one by one in
its own thread, so a slow or stopped daemon neither blocks users nor loses anything. DAGs are sent
as CAR files, which preserves their CIDs. Published indexes are added to MFS (`/dpip/<index>`), and
their IPNS records are signed by the node, so the key never leaves it.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..cid import CID
from ..database import DatabaseFormat, connect_or_replace
from ..disk.index import store_errors
from ..errors import IpfsError, NotFound, Unavailable
from .http import RpcError

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator
    from pathlib import Path

    from .rpc import Kubo


log = logging.getLogger(__name__)
MFS_ROOT = "/dpip"
POLL_INTERVAL = 1.0
"""Seconds between two checks for new jobs."""
CarOf = Callable[[CID, CID | None], Iterable[bytes]]
"""`car_of(root, base)` returns the chunks of a CAR file with the DAG below `root`, without the
blocks below `base`, which the daemon has. Raises NotFound if blocks are missing."""


class KuboEngine:
    """Sends content to one Kubo daemon. Use `start` and `stop` for its thread, or call `step`."""

    def __init__(
        self,
        kubo: Kubo,
        jobs: JobQueue,
        car_of: CarOf,
        *,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._kubo = kubo
        self._jobs = jobs
        self._car_of = car_of
        self._clock = clock
        self._wake = threading.Event()
        self._stopping = False
        self._thread: threading.Thread | None = None
        self._refusal = self._fault = ""
        self._perform: dict[str, Callable[[KuboJob], None]] = {
            "import": self._import,
            "mount": self._mount,
            "record": self._record,
        }

    @property
    def problem(self) -> str:
        """Why the daemon does not accept jobs, or an empty string."""
        return self._fault or self._refusal

    def step(self) -> bool:
        """Do one job that is due. Return whether there was one."""
        job = self._jobs.next(self._clock())
        if job is None:
            return False
        try:
            self._perform[job.kind](job)
        except IpfsError as error:
            self._refusal = str(error)
            self._jobs.failed(job, self._refusal, self._clock())
        else:
            self._jobs.done(job)
            self._refusal = ""
        return True

    def start(self) -> None:
        """Start the thread. Jobs of an earlier run are retried at once."""
        self._jobs.retry()
        self._thread = threading.Thread(target=self._run, name="kubo-engine", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop after the current job. The others stay in the queue."""
        self._stopping = True
        self._wake.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self) -> None:
        while not self._stopping:
            try:
                busy = self.step()
                self._fault = ""
                if busy:
                    continue
            except Exception as error:  # the thread must survive any error
                log.exception("job for the IPFS daemon failed, retrying")
                self._fault = str(error) or type(error).__name__
            # Other processes add jobs too, but cannot wake this thread.
            self._wake.wait(POLL_INTERVAL)
            self._wake.clear()

    def _import(self, job: KuboJob) -> None:
        root = CID.parse(job.subject)
        self._kubo.dag_import(lambda: self._car_of(root, None))
        if not self._kubo.is_pinned(root):
            raise Unavailable(f"the daemon did not pin {root}")

    def _mount(self, job: KuboJob) -> None:
        head, path = CID.parse(job.body.decode()), f"{MFS_ROOT}/{job.subject}"
        before = self._mounted(path)
        self._import_changes(head, before)
        self._kubo.files_mkdir(MFS_ROOT)
        self._kubo.files_replace(head, path)
        self._kubo.files_flush(path)
        if before is not None and before != head:
            try:
                self._kubo.pin_rm(before)
            except NotFound:
                return

    def _import_changes(self, head: CID, base: CID | None) -> None:
        """Send only the blocks that are not below `base`; all, if the daemon lacks blocks."""
        if base is not None:
            try:
                self._kubo.dag_import(lambda: self._car_of(head, base))
            except (NotFound, RpcError):
                base = None
        if base is None:
            self._kubo.dag_import(lambda: self._car_of(head, None))

    def _mounted(self, path: str) -> CID | None:
        try:
            return self._kubo.files_stat(path).cid
        except NotFound:
            return None

    def _record(self, job: KuboJob) -> None:
        self._kubo.name_put(job.subject, job.body)


# Persistent job queue. A job is removed only after the daemon has confirmed it, so jobs must be
# idempotent. A new job replaces an older one with the same subject, because only the newest root of
# an index matters. Jobs run in order, but failed ones wait and let others pass.


MIN_RETRY_DELAY = 1.0
MAX_RETRY_DELAY = 300.0

_DDL = """
CREATE TABLE IF NOT EXISTS jobs (
  id INTEGER PRIMARY KEY AUTOINCREMENT, kind TEXT NOT NULL, subject TEXT NOT NULL,
  body BLOB NOT NULL, attempts INTEGER NOT NULL DEFAULT 0, due REAL NOT NULL DEFAULT 0,
  problem TEXT, UNIQUE (kind, subject)
);
CREATE INDEX IF NOT EXISTS jobs_by_due ON jobs (due, id);
"""
FORMAT = DatabaseFormat(1, lambda _, __: _DDL, ("jobs",))


@dataclass(frozen=True, slots=True)
class KuboJob:
    """A job in the queue. `problem` is the error of the last attempt; times are seconds."""

    id: int
    kind: str
    subject: str
    body: bytes
    attempts: int = 0
    due: float = 0.0
    problem: str | None = None


def retry_delay(attempts: int) -> float:
    """Return the seconds to wait after this number of failed attempts."""
    return min(MAX_RETRY_DELAY, MIN_RETRY_DELAY * 2.0 ** min(max(attempts - 1, 0), 16))


_COLUMNS = "id, kind, subject, body, attempts, due, problem"


class JobQueue:
    """Persistent queue in an SQLite file. Thread-safe. Raises the same errors as `BlockIndex`."""

    def __init__(self, path: Path) -> None:
        self._lock = threading.Lock()
        with store_errors(path):
            self._database, _ = connect_or_replace(path, FORMAT)

    def close(self) -> None:
        """Close the file."""
        with self._lock:
            self._database.close()

    def put(self, kind: str, subject: str, body: bytes = b"") -> None:
        """Add a job durably. It replaces a job of the same kind and subject."""
        with self._writing() as database:
            database.execute(
                "REPLACE INTO jobs (kind, subject, body) VALUES (?,?,?)", (kind, subject, body)
            )

    def next(self, now: float) -> KuboJob | None:
        """Return the oldest job that is due, or None."""
        rows = self._rows(f"SELECT {_COLUMNS} FROM jobs WHERE due<=? ORDER BY id LIMIT 1", now)
        return rows[0] if rows else None

    def done(self, job: KuboJob) -> None:
        """Remove a finished job. A newer one with the same subject has another ID and stays."""
        with self._writing() as database:
            database.execute("DELETE FROM jobs WHERE id=?", (job.id,))

    def failed(self, job: KuboJob, problem: str, now: float) -> None:
        """Record the error and retry later, after a longer delay each time."""
        attempts = job.attempts + 1
        with self._writing() as database:
            database.execute(
                "UPDATE jobs SET attempts=?, due=?, problem=? WHERE id=?",
                (attempts, now + retry_delay(attempts), problem, job.id),
            )

    def waiting(self) -> list[KuboJob]:
        """Return all jobs, oldest first."""
        return self._rows(f"SELECT {_COLUMNS} FROM jobs ORDER BY id")

    def retry(self) -> None:
        """Make all jobs due now."""
        with self._writing() as database:
            database.execute("UPDATE jobs SET due=0")

    def _rows(self, query: str, *values: float) -> list[KuboJob]:
        with self._lock:
            return [KuboJob(*row) for row in self._database.execute(query, values)]

    @contextlib.contextmanager
    def _writing(self) -> Iterator[sqlite3.Connection]:
        with self._lock:
            yield self._database
