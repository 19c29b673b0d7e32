"""A background task of the node that cleans uv's caches when rules change.

uv installs from its cache without any request. So a new block would not stop a `uv` that is run
without `dpip` in front, unless the blocked package is deleted from the cache at once. To *sweep* a
cache is to delete all that the user's rules forbid from it (`uv_cache.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.client.command.uv_caches import known_caches
from dpip.features.guard.copies.judge import RulesJudge
from dpip.features.guard.copies.uv_cache import UvCache
from dpip.home import Home
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.guard.copies.copies import Judge
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.node.core import NodeCore

log = logging.getLogger(__name__)
REPEAT = 600.0
"""Seconds after which caches are swept again: uv also fills them without the node."""


class _Sweep(NamedTuple):
    """What a sweep has covered. The next one is due when any of these values has changed."""

    rules: object
    caches: object
    period: float
    """The number of the period of `REPEAT` seconds in which the sweep was made."""


class UvSweeper:
    """Sweeps the caches that earlier commands have recorded (`client/command/uv_caches.py`).

    `guards.main.policy` has the rules. They include *quarantines*: projects that an index has
    marked as unsafe (PEP 792), which the node blocks.
    """

    def __init__(self, guards: GuardsByIndex, core: NodeCore) -> None:
        self._guards = guards
        self._core = core
        self._sweeping = asyncio.Lock()
        self._last_sweep: _Sweep | None = None
        self._withdrawals = self._current_withdrawals()
        self._is_marked: bool | None = None

    def _current_withdrawals(self) -> object:
        guard = self._guards.main
        return guard.policy.quarantines.version, guard.catalog.young_deleted()

    async def sweep_for_withdrawals(self) -> None:
        """Sweep if quarantines or young deletions have changed, as uv may run next."""
        if (withdrawals := self._current_withdrawals()) != self._withdrawals:
            await self.sweep_if_due()
            self._withdrawals = withdrawals

    def _mark_home(self, *, has_young: bool) -> None:
        """Tell commands that would do without the node that it withholds something."""
        if has_young != self._is_marked:
            mark = Home(self._core.settings.home).young_deletions_mark
            with contextlib.suppress(OSError):
                if has_young:
                    mark.parent.mkdir(exist_ok=True)
                    mark.touch()
                else:
                    mark.unlink(missing_ok=True)
                self._is_marked = has_young

    async def sweep_if_due(self) -> None:
        """Sweep if the rules or the list of caches have changed, and else once in each `REPEAT`."""
        async with self._sweeping:
            policy, routes = self._guards.main.policy, self._core.index.routes()
            young = self._guards.main.catalog.young_deleted().hashes
            self._mark_home(has_young=bool(young))
            if not (policy.has_blocks or young) and routes.sources == {DEFAULT_SOURCE}:
                # Without blocks and private names, nothing in a cache can be forbidden.
                self._last_sweep = None
                return
            caches = known_caches(self._core.settings.home)
            # `policy.version` would be simpler, but it also grows with each command that has a
            # lock file.
            rules = (policy.blocks, self._current_withdrawals(), policy.malware_version, routes)
            sweep = _Sweep(rules, caches, period=time.monotonic() // REPEAT)
            if sweep != self._last_sweep:
                if caches and policy.quarantines.in_force:
                    # A quarantine covers only the files of one index. So the judge has to know
                    # on which hosts the default indexes, such as PyPI, have their files.
                    with contextlib.suppress(DpipError):
                        await self._core.defaults.load()
                for cache in caches:
                    await asyncio.to_thread(_sweep, cache, RulesJudge(self._guards, self._core))
                self._last_sweep = sweep


def _sweep(folder: Path, judge: Judge) -> None:
    try:
        cache = UvCache(folder)
        forbidden = cache.forbidden(judge)
        cache.remove(forbidden)
    except DpipError as error:
        # This is only logged, because the node itself still enforces the rule. `dpip doctor`
        # reports the package that is left in the cache.
        log.warning("%s: %s", folder, error.message)
        return
    for message in dict.fromkeys(judgement.message for judgement in forbidden):
        log.warning("removed from uv's cache %s: %s", folder, message)
