"""When first pages are stored.

`tests/node/relay/files/test_lock_installs.py` has what a tool sees of that.
"""

from __future__ import annotations

import asyncio
from functools import partial

from tests.lib.timeouts import patient

from dpip.cache.pages.writes import LARGE_AT_ONCE, MAX_POSTPONED, SMALL, PageWrites
from dpip.simple.client import QUICK

LARGE = QUICK + 1


class Store:
    def __init__(self, longest: float = 3600) -> None:
        self.writes = PageWrites(patient(quiet_tools=0, postponed_page=longest))
        self.begun: list[str] = []
        self.has_begun, self.may_end = asyncio.Event(), asyncio.Event()
        self.may_end.set()

    def add(self, name: str, size: int = LARGE, *, is_needed: bool = False) -> None:
        self.writes.add(name, partial(self._write, name), size, postpone=not is_needed)

    async def settled(self) -> list[str]:
        """Return the pages whose writes begin without any time passing."""
        for _ in range(20):
            await asyncio.sleep(0)
        return self.begun

    async def _write(self, name: str) -> None:
        self.begun.append(name)
        self.has_begun.set()
        await self.may_end.wait()


def test_large_pages_that_nobody_needs_wait_for_a_pause() -> None:
    async def story() -> None:
        store = Store()
        with store.writes.answering():
            with store.writes.answering():
                store.add("large", SMALL + 1)
                store.add("small", SMALL)
                store.add("needed", is_needed=True)
            assert await store.settled() == ["small", "needed"]
        store.has_begun.clear()
        await asyncio.wait_for(store.has_begun.wait(), 60)
        assert store.begun[-1] == "large"

    asyncio.run(story())


def test_a_request_about_a_project_ends_only_its_postponement() -> None:
    async def story() -> None:
        store = Store()
        store.add("one")
        store.add("two")
        await store.writes.finish("two")
        assert (store.begun, store.writes.is_postponed("one")) == (["two"], True)
        await store.writes.finish_all()
        assert (store.begun, store.writes.is_postponed("one")) == (["two", "one"], False)

    asyncio.run(story())


def test_a_command_ends_after_all_pages_that_its_tool_has_read() -> None:
    async def story() -> None:
        store = Store()
        with store.writes.answering():
            store.add("only-locked")
            store.may_end.clear()
            store.add("read", is_needed=True)
            ending = asyncio.create_task(store.writes.finish_for_command())
            assert (await store.settled(), ending.done()) == (["read"], False)
            store.may_end.set()
            await ending
            assert store.writes.is_postponed("only-locked")

    asyncio.run(story())


def test_a_node_that_never_pauses_stores_pages_too() -> None:
    async def story() -> None:
        store = Store(longest=0)
        with store.writes.answering():
            store.add("large")
            await asyncio.wait_for(store.has_begun.wait(), 60)

    asyncio.run(story())


def test_the_memory_for_pages_is_limited() -> None:
    async def story() -> None:
        store = Store()
        store.may_end.clear()
        store.add("first", MAX_POSTPONED)
        for name in (names := list("abcde")):
            store.add(name)
        assert await store.settled() == names[:LARGE_AT_ONCE]
        store.may_end.set()
        await store.writes.finish_all()
        store.add("last", MAX_POSTPONED)
        assert store.writes.is_postponed("last")
        await store.writes.finish_all()

    asyncio.run(story())
