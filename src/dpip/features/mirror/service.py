"""Takes what is blocked out of a mirror's publication at once, and not only at the next sync."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from dpip.features.mirror import mirror
from dpip.features.published.own_index import has_other_rules, head_status, publish_mirror
from dpip.features.published.own_names import IndexBehind
from dpip.node.interfaces.service import Service
from dpip.node.lifecycle import RELOAD_INTERVAL

if TYPE_CHECKING:
    from dpip.features.guard.policy.policy import Guard
    from dpip.node.core import NodeCore


class MirrorService(Service):
    """Publishes a mirror again when the node's rules have changed, also while it was down."""

    def __init__(self, core: NodeCore, guard: Guard) -> None:
        self._core = core
        self._policy = guard.policy
        self._published: int | None = None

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
