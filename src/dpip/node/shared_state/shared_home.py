"""A node whose home other machines share: it applies what they change.

A command tells only the node of its own machine. So in such a home, and only there, the node looks
at the rules and the settings before it serves packages. For settings that it cannot apply, it ends
and `run.py` builds it again, in the same process.

See docs/design.md#a-shared-data-directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError
from dpip.home import Home, disk_errors
from dpip.store.archives.shared_packages import has_newer_pages
from dpip.store.state.shared_state import rules_version

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.node.admin.settings import LiveSettings
    from dpip.node.core import NodeCore

log = logging.getLogger(__name__)


class NodeRestarting(DpipError):
    """The node is restarting, because another machine has changed their shared data directory."""

    slug = "node-restarting"
    default_hint = "try again"
    http_status = 503


class SharedHome:
    """Follows the changes of other machines. `reload` applies changed rules."""

    def __init__(
        self, core: NodeCore, settings: LiveSettings, reload: Callable[[], Awaitable[None]]
    ) -> None:
        self._core = core
        self._home = Home(core.settings.home)
        self._settings = settings
        self._reload = reload
        self._looking = asyncio.Lock()
        self._looked_at = 0.0
        self._rules: str | None = None
        self._config: bytes | None = None

    async def require_current(self) -> None:
        """Return when all changes so far hold. Raises NodeRestarting, and errors of `State`."""
        await self.follow()
        if self._core.restarts:
            # pip and uv repeat the request.
            raise NodeRestarting("the node is restarting with changed settings", retry_after=1)

    async def catch_up(self, *, with_pages: bool) -> bool:
        """Get ready for a command, and return whether the node restarts for that.

        `with_pages`: no other command is using the node, so a secondary may copy the primary's
        pages.
        """
        await self.follow()
        wants_pages = with_pages and self._home.is_secondary
        if wants_pages and await asyncio.to_thread(has_newer_pages, self._home):
            self._restart("the stored pages")
        return self._core.restarts

    async def follow(self) -> None:
        """Apply what has changed. Raises the errors of `State`."""
        if not self._home.has_secondaries():
            return
        asked_at = time.monotonic()
        async with self._looking:
            # One look serves all requests that came before it began.
            if self._looked_at > asked_at:
                return
            began = time.monotonic()
            rules, config = await asyncio.to_thread(self._look)
            if rules != self._rules:
                await asyncio.to_thread(self._core.stored.state.catch_up)
                await self._reload()
            if config != self._config:
                await self._apply_settings()
            self._rules, self._config, self._looked_at = rules, config, began

    def _look(self) -> tuple[str, bytes]:
        config = b""
        with disk_errors(self._home.shared.root):
            # Unlike its size and time, NFS never takes the content of a file from an old answer.
            with contextlib.suppress(FileNotFoundError):
                config = self._home.config.read_bytes()
            return rules_version(self._home), config

    async def _apply_settings(self) -> None:
        try:
            reloaded = await self._settings.reload_settings("")
        except UsageError as error:
            log.warning("the changed settings are not used: %s", error.message)
        else:
            if reloaded["need_restart"]:
                self._restart(", ".join(reloaded["need_restart"]))

    def _restart(self, changed: str) -> None:
        if not self._core.stop.is_set():
            log.info("restarting, because of a change of %s", changed)
            self._core.restarts = True
            self._core.stop.set()
