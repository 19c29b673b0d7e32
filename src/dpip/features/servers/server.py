"""The part of a node that only one of several servers has: its tasks, problems and metrics."""

from __future__ import annotations

import asyncio
import socket
import time
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from prometheus_client.core import GaugeMetricFamily

from dpip.archives import RemoteStoreError
from dpip.base.errors import DpipError
from dpip.base.units import format_duration
from dpip.features.servers.database_follower import (
    COPY_CHECK_INTERVAL,
    FOLLOW_INTERVAL,
    SHARING_INTERVAL,
    WATERMARK_INTERVAL,
    DatabaseFollower,
)
from dpip.features.servers.postgres.database import database_of
from dpip.features.servers.postgres.model import DatabaseIncomplete
from dpip.features.servers.postgres.servers import id_of_home
from dpip.node.health.problems import BUCKET_INTERVAL
from dpip.node.interfaces.service import Service
from dpip.node.lifecycle import RELOAD_INTERVAL
from dpip.store.archives.uploads import ObjectStoreUnavailable
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from prometheus_client import Metric

    from dpip.features.servers.bucket_pages import BucketPages
    from dpip.ipc.answers import ServiceHealth
    from dpip.node.core import NodeCore


class ServerInTeam(Service):
    """Keeps a node in step with the other servers, through their database and their bucket."""

    def __init__(self, core: NodeCore, bucket_pages: BucketPages) -> None:
        self._core = core
        self._bucket_pages = bucket_pages
        self._database = database_of(core.stored.state)
        self.follower = DatabaseFollower(core, self._database)
        core.problems.include(self._database_problem)
        core.problems.include(self._marker_problem)

    def prepare(self, url: str) -> None:
        """Give this server its name on the team's list."""
        name = f"{socket.gethostname()}:{urlsplit(url).port}"
        self._database.describe_server(name=name, home_id=id_of_home(self._core.stored.home))

    def start(self, url: str) -> None:  # noqa: ARG002 - every service gets it
        """Start the background tasks."""
        start, follower = self._core.supervisor.start, self.follower
        start("changes of other servers", follower.follow, every=FOLLOW_INTERVAL)
        start("watermark", follower.confirm_changes, every=WATERMARK_INTERVAL)
        start("check of the copy", follower.check_copy, every=COPY_CHECK_INTERVAL)
        start("marker", follower.update_marker, every=BUCKET_INTERVAL)
        start("first pins", follower.pins.fetch)
        start("pins of the team", follower.pins.fetch, every=SHARING_INTERVAL)
        start("pins of this server", follower.pins.share_new, every=RELOAD_INTERVAL)
        start("pages in the bucket", self._save_page_entries, every=SHARING_INTERVAL)

    def health(self, *, for_owner: bool) -> ServiceHealth:
        """Tell the owner where the state is."""
        state = f"in PostgreSQL, with the uploads in {self._database.bucket}"
        return {"state": state} if for_owner else {}

    async def metrics(self) -> list[Metric]:
        """Return whether the database can be used, and the age of the rules."""
        problems = await asyncio.to_thread(self._core.problems.current)
        is_up = all(problem.part != "database" for problem in problems)
        text = "1 if the team's database can be used, else 0."
        metrics: list[Metric] = [GaugeMetricFamily("dpip_database_up", text, is_up)]
        if (confirmed_at := self._database.confirmed_at) is not None:
            text = "Seconds since the team's database last confirmed this server's rules."
            age = time.time() - confirmed_at
            metrics.append(GaugeMetricFamily("dpip_rules_age_seconds", text, age))
        return metrics

    async def aclose(self) -> None:
        """Stop following the database, and save the entries of the last downloads."""
        await self.follower.aclose()
        await self._save_page_entries()

    async def _save_page_entries(self) -> None:
        """Let the other servers of the team find this one's files during an outage of upstream."""
        # While the bucket is down, that is the problem to report. The changes wait in the catalog.
        if self._core.problems.is_bucket_down:
            return
        problem = None
        try:
            await self._bucket_pages.save()
        except (DpipError, RemoteStoreError) as error:
            message = "New packages will be missing on the other servers during an outage."
            hint = "check that the credentials may write to the prefix pages/ in the bucket"
            problem = Problem("store", message, hint, f"({error})", is_degraded=True)
        self._core.problems.note("saving page entries", problem)

    def _database_problem(self) -> Problem | None:
        database = self._database
        if (failure := database.failure) is None:
            return None
        detail = f"({failure.message})"
        if database.confirmed_at is None:
            message = "This server has not reached the team's database yet, and serves nothing."
            if isinstance(failure, DatabaseIncomplete):
                message = "This server serves nothing until the team's database is restored."
            return Problem("database", message, failure.hint, detail)
        age = format_duration(max(0.0, time.time() - database.confirmed_at))
        message = f"Without the database, changes are refused. The rules in force are {age} old."
        return Problem("database", message, failure.hint, detail, is_degraded=True)

    def _marker_problem(self) -> Problem | None:
        if not (failure := self._database.restore_detector.failure):
            return None
        message = "Without the bucket, a restore of the database could make private names public."
        hint = ObjectStoreUnavailable.default_hint
        return Problem("bucket", message, hint, failure, is_degraded=True)
