"""The one list of a node's known problems, from which its status and its readiness follow.

`dpip status`, `dpip doctor`, the web page, `/readyz` and the metric `dpip_problem` all show this
list, so "ok" means that it is empty. A problem gets here in one of three ways:

- A part of the node has a record of its own health, such as upstream or the disk, and a method
  below reads that. A feature passes such a method to `KnownProblems.include`.
- It is recorded in `state.db`, because a command may have found it (`store/checks/problems.py`).
- Whoever runs into it calls `KnownProblems.note`, and again with None when the same step succeeds.

Without its database or its bucket, a running node is "degraded" but ready. All servers of a team
lose those at the same moment, and a load balancer would then be left with none. So is one that
has failed to store pages or files, because it still passes them on.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import shutil
import tempfile
import time
from math import inf
from typing import TYPE_CHECKING

from dpip.archives import RemoteStoreError
from dpip.base.errors import DpipError
from dpip.base.system.files import NO_SPACE
from dpip.cache.outages import is_notice
from dpip.ipfs.disk import SharedArchiveStore
from dpip.simple.repository import AccessDenied, UpstreamInvalid
from dpip.store.archives.uploads import ObjectStoreUnavailable
from dpip.store.checks.problems import DAMAGE, Problem, problems_of_home, status_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from dpip.ipc.answers import Readiness
    from dpip.node.health.losses import LossWatch
    from dpip.node.health.supervisor import Supervisor
    from dpip.node.index.index import Index
    from dpip.settings import Settings
    from dpip.store.stores import Stores

log = logging.getLogger(__name__)
PARTS = (
    "background", "bucket", "certificate", "database", "disk", "mirror", "peers", "pins",
    "restored", "routes", "rules", "sign-in", "store", "team", "upstream", *DAMAGE,
)  # fmt: skip
"""The values of `Problem.part`."""
CHECK_INTERVAL = 5.0
"""Seconds between checks for the log."""
BUCKET_INTERVAL = 3.0
"""The same for a bucket that fails, and for the marker that reveals a restored database."""
DISK_INTERVAL = 60.0
"""The same for the disk, which has to be written to."""
DISK_AGE = 5.0
"""Seconds for which requests get the last result about the disk."""
NEARLY_FULL = 256 * 2**20
"""Free bytes below which a disk is nearly full; for a small disk, a tenth of its size."""


class KnownProblems:
    """The problems of a node. Only the bucket needs a background task of its own to find them."""

    def __init__(
        self,
        settings: Settings,
        stored: Stores,
        index: Index,
        supervisor: Supervisor,
        losses: LossWatch,
    ) -> None:
        self._stored = stored
        self._losses = losses
        self._noted: dict[str, Problem] = {}
        self._included: list[Callable[[], Problem | None]] = []
        self._settings = settings
        self._bucket_checks: list[Callable[[], None]] = []
        self._archives = stored.contents.files
        self._store_failures = stored.catalog.failures
        self._bucket: Problem | None = None
        self._bucket_checked_at = -inf
        self._index = index
        self._supervisor = supervisor
        self._logged: tuple[Problem, ...] = ()
        self._disk: Problem | None = None
        self._disk_at = -inf

    def note(self, step: str, problem: Problem | None) -> None:
        """Note the outcome of a step, which any text identifies; None stands for success."""
        if problem is None:
            self._noted.pop(step, None)
        else:
            self._noted[step] = problem

    def include(self, problem: Callable[[], Problem | None]) -> None:
        """Also report what a function returns. It is called from any thread."""
        self._included.append(problem)

    def add_bucket_check(self, check: Callable[[], None]) -> None:
        """Have a function called in a thread whenever `check_bucket` has got an answer."""
        self._bucket_checks.append(check)

    @property
    def is_bucket_down(self) -> bool:
        """Whether the last `check_bucket` has failed."""
        return self._bucket is not None

    def has_failed(self, step: str) -> bool:
        """Return whether the last outcome of a step was a problem."""
        return step in self._noted

    async def describe(self, *, detailed: bool, part: str = "") -> Readiness:
        """Return the JSON of `/readyz`, for all parts or one; `detailed` is for the owner."""
        problems = [one for one in await asyncio.to_thread(self.current) if part in {"", one.part}]
        description: Readiness = {"status": status_of(problems)}
        if problems:
            description["problems"] = [problem.as_dict(detailed=detailed) for problem in problems]
        return description

    def current(self, disk_age: float = DISK_AGE) -> tuple[Problem, ...]:
        """Return the current problems.

        The disk is checked if the last check is older than `disk_age` seconds. That may block, so
        call this in a thread.
        """
        if time.monotonic() - self._disk_at > disk_age:
            self._disk, self._disk_at = disk_problem(self._settings.home), time.monotonic()
        problems = (
            *problems_of_home(self._stored.home, self._stored.state, self._losses.state_damage),
            *list(self._noted.values()),
            *(problem() for problem in self._included),
            self._bucket,
            self._upstream(),
            self._disk,
            *self._store(),
            self._routes(),
            self._background(),
        )
        return tuple(problem for problem in problems if problem is not None)

    async def log_changes(self) -> None:
        """Log new problems since the last call, and when all are solved."""
        before, now = self._logged, await asyncio.to_thread(self.current, DISK_INTERVAL)
        self._logged = now
        parts = {problem.part for problem in before}
        for problem in now:
            if problem.part not in parts:
                status = "degraded" if problem.is_degraded else "not ready"
                log.warning("%s: %s %s", status, problem.message, problem.detail)
        if before and not now:
            log.info("ready again")

    async def check_bucket(self) -> None:
        """Find out whether the bucket answers, and whose it is; seldom while all is well."""
        is_recent = (
            time.monotonic() - self._bucket_checked_at < self._settings.timeouts.bucket_check
        )
        if is_recent and not await asyncio.to_thread(self._is_bucket_in_doubt):
            return
        self._bucket_checked_at = time.monotonic()
        try:
            if isinstance(self._archives, SharedArchiveStore):
                await asyncio.to_thread(self._archives.check)
        except RemoteStoreError as error:
            message = "The bucket does not answer, so private files cannot be downloaded."
            hint = ObjectStoreUnavailable.default_hint
            self._bucket = Problem("bucket", message, hint, str(error.strerror), is_degraded=True)
        else:
            self._bucket = None
            for check in self._bucket_checks:
                await asyncio.to_thread(check)

    def _is_bucket_in_doubt(self) -> bool:
        """Return whether the last check of the bucket has found a problem, or a request since."""
        archives = self._archives
        if isinstance(archives, SharedArchiveStore) and archives.is_backing_off():
            return True
        return self._has_outage("bucket", "database")

    def _has_outage(self, *parts: str) -> bool:
        """Return whether the bucket is down, or a feature reports a problem of one of `parts`."""
        reported = (problem() for problem in self._included)
        return self.is_bucket_down or any(problem and problem.part in parts for problem in reported)

    def _upstream(self) -> Problem | None:
        health = self._index.upstream.health
        if (failure := health.shown_failure) is None or self._settings.offline or health.is_absent:
            return None
        return Problem(
            "upstream",
            f"The upstream index {fault_of(failure)}.",
            failure.hint
            or "Check the network and the setting index_url. Stored packages are served meanwhile.",
            failure.message,
        )

    def _store(self) -> list[Problem]:
        return [
            Problem(
                "store",
                f"The node cannot store {failure.kind}s, so they will be missing offline.",
                failure.hint or "See `dpip node logs`.",
                f"Reason: {failure.reason}",
                is_degraded=True,
            )
            for failure in self._store_failures.lasting()
        ]

    def _routes(self) -> Problem | None:
        try:
            self._index.routes()
        except DpipError as error:
            return Problem("routes", "The routing table cannot be read.", error.hint, str(error))
        return None

    def _background(self) -> Problem | None:
        failing = self._supervisor.failing
        if not failing:
            return None
        home = f"{self._settings.home}{os.sep}"
        reasons = (
            f"{name}: {failure.message}" if len(failing) > 1 else f"Reason: {failure.message}"
            for name, failure in sorted(failing.items())
        )
        hints = {failure.hint for failure in failing.values() if failure.hint}
        return Problem(
            "background",
            f"Failing background tasks: {', '.join(sorted(failing))}.",
            "; ".join(sorted(hints)) or "See node.log in the data directory. They are restarted.",
            "; ".join(reasons).replace(home, ""),
            tuple(sorted(failing)),
            # They most likely fail because of that outage.
            is_degraded=self._has_outage("database"),
        )


def fault_of(failure: DpipError) -> str:
    """Return what an index with this error does, in words that everybody may see."""
    if isinstance(failure, AccessDenied):
        return "refuses this node"
    if is_notice(failure) or isinstance(failure, UpstreamInvalid):
        return "sends something else than its pages, such as a notice"
    return "does not answer"


def disk_problem(home: Path) -> Problem | None:
    """Return a problem with the disk of a home, if there is one."""
    try:
        space = shutil.disk_usage(home)
        # Errors of the disk and exceeded quotas show only when writing.
        with tempfile.TemporaryFile(dir=home, buffering=0) as file:
            file.write(bytes(4096))
    except OSError as error:
        if error.errno in {errno.EMFILE, errno.ENFILE}:
            return None
        if error.errno not in NO_SPACE:
            reason = error.strerror or str(error)
            return Problem(
                "disk", "The node's data directory cannot be written.", _WRITE_HINT, reason
            )
        space = shutil.disk_usage(home)._replace(free=0)
    if space.free < min(NEARLY_FULL, space.total // 10):
        free = f"{space.free / 2**20:,.0f} MiB are free."
        return Problem(
            "disk", "The disk of the node's data directory is nearly full.", _FULL_HINT, free
        )
    return None


_WRITE_HINT = (
    "Stored packages are served, new ones are not kept. Look into the system's log for errors of"
    " the disk, and mount it for writing."
)
_FULL_HINT = "Free some space, or run `dpip store gc`. New packages may not be kept."
