"""A mirror in its running node: how its syncs fare, and blocks in its published index."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from prometheus_client.core import GaugeMetricFamily

from dpip.base.errors import DpipError
from dpip.base.times import moment
from dpip.features.mirror import history, mirror
from dpip.features.published.own_index import has_other_rules, head_status, publish_mirror
from dpip.features.published.own_names import IndexBehind
from dpip.node.interfaces.service import Service
from dpip.node.lifecycle import RELOAD_INTERVAL
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from prometheus_client import Metric

    from dpip.features.guard.policy.policy import Guard
    from dpip.node.core import NodeCore


class MirrorService(Service):
    """Publishes a mirror again when the node's rules have changed, and reports failing syncs."""

    def __init__(self, core: NodeCore, guard: Guard) -> None:
        self._core = core
        self._policy = guard.policy
        self._published: int | None = None
        core.problems.include(self._failing_syncs)

    async def metrics(self) -> list[Metric]:
        """Return when a sync has last succeeded and failed, as far as that has happened."""
        syncs = await asyncio.to_thread(self._history)
        return [
            GaugeMetricFamily(
                f"dpip_mirror_last_{outcome}_timestamp_seconds",
                f"When a sync of the mirror last ended in {outcome}, in seconds since 1970.",
                at,
            )
            for outcome, at in (("success", syncs.last_success), ("failure", syncs.last_failure))
            if at is not None
        ]

    def _history(self) -> history.SyncHistory:
        if self._core.stored.home.mirror_config.exists():
            # A damaged catalog is a problem of its own.
            with contextlib.suppress(DpipError):
                return history.read(self._core.stored.catalog)
        return history.SyncHistory()

    def _failing_syncs(self) -> Problem | None:
        if (syncs := self._history()).failing_since is None:
            return None
        return Problem(
            "mirror",
            f"Every sync of the mirror has failed since {moment(syncs.failing_since)}.",
            "See `dpip mirror status`. What is stored is served meanwhile.",
            syncs.reason,
            is_degraded=True,
        )

    def start(self, url: str) -> None:
        """Start the background task."""
        self._core.supervisor.start(
            "blocks in a mirror's index", self._apply, every=RELOAD_INTERVAL
        )

    async def _apply(self) -> None:
        if (version := self._policy.version) != self._published:
            await asyncio.to_thread(self._publish)
            self._published = version

    def _publish(self) -> None:
        settings = self._core.settings
        # If it is behind, the next sync says why, or publishes.
        with contextlib.suppress(mirror.NoMirror, IndexBehind):
            if not self._core.stored.home.published_names():
                return
            key = mirror.read(settings.home).selection.publish
            head = head_status(settings, key) if key else None
            if key and head and has_other_rules(settings, head["name"]):
                publish_mirror(settings, key)
