"""The pages that the node needs for the files of a lock file share a few connections."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.lib.timeouts import patient, skip_time
from tests.simple.asking import request_for

from dpip.base.http.pauses import Pauses
from dpip.cache.outages import HostHealth
from dpip.ipc.relay_protocol import RelayContext
from dpip.node.relay.connections import LOOKUPS, ToolConnections
from dpip.node.relay.tool_request import ToolRequest
from dpip.settings import Settings


class Lookups:
    def __init__(self) -> None:
        self._hosts = ToolConnections(
            Settings(Path(), timeouts=patient()), HostHealth(patient()), Pauses()
        )
        self._tasks: list[asyncio.Task[None]] = []
        self.begun: list[str] = []
        self.may_end = asyncio.Event()

    async def start(self, host: str, count: int) -> None:
        """Start look-ups, and let them go as far as they can without any time passing."""
        self._tasks += [asyncio.create_task(self._look_up(host)) for _ in range(count)]
        for _ in range(20):
            await asyncio.sleep(0)

    async def finish(self) -> None:
        self.may_end.set()
        await asyncio.wait_for(asyncio.gather(*self._tasks), 60)

    async def _look_up(self, host: str) -> None:
        request = ToolRequest(request_for(), RelayContext("https"), f"https://{host}/simple/lamp/")
        async with self._hosts.turn_for_lookup(request):
            self.begun.append(host)
            await self.may_end.wait()


def test_each_host_is_asked_for_a_few_pages_at_a_time() -> None:
    async def story() -> None:
        lookups = Lookups()
        await lookups.start("one.invalid", 50)
        await lookups.start("two.invalid", 1)
        assert lookups.begun == ["one.invalid"] * LOOKUPS + ["two.invalid"]
        await lookups.finish()
        assert len(lookups.begun) == 51

    asyncio.run(story())


def test_slow_pages_do_not_hold_up_the_others() -> None:
    async def story() -> None:
        lookups = Lookups()
        await lookups.start("one.invalid", 50)
        skip_time(patient().lookup_turn)
        await lookups.start("one.invalid", 0)
        assert len(lookups.begun) == 50
        await lookups.finish()

        # Those that went without a turn have not added any.
        lookups.may_end.clear()
        await lookups.start("one.invalid", 50)
        assert len(lookups.begun) == 50 + LOOKUPS
        await lookups.finish()

    asyncio.run(story())
