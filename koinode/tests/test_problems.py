"""What fails in the background of a node is reported until it works again."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from tests.nodes import make, until

from koinode.errors import UnusableAnswer
from koinode.network.contact import Contact, introduce

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_a_queue_that_cannot_be_processed_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = make(tmp_path / "node", use_kobj_processor_thread=True)
    take = node.inbox.take

    def fails() -> None:
        raise OSError("the disk is broken")

    monkeypatch.setattr(node.inbox, "take", fails)
    node.start()
    try:
        until(lambda: node.problems["event processing"] == "the disk is broken")
        monkeypatch.setattr(node.inbox, "take", take)
        until(lambda: not any(node.problems.values()))
    finally:
        node.close()


def test_a_delivery_that_this_node_cannot_make_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = make(tmp_path / "node")
    delivery, target = node.network.delivery, node.identity.rid
    broken = True

    async def deliver(_: object) -> bool:
        if broken:
            raise OSError("the disk is broken")
        return False

    monkeypatch.setattr(delivery, "is_webhook", lambda _: True)
    monkeypatch.setattr(delivery, "deliver", deliver)
    try:
        delivery.wake([target])
        until(lambda: node.problems["event delivery"] == "the disk is broken")
        broken = False
        until(lambda: not any(node.problems.values()))
    finally:
        node.close()


def test_a_first_contact_is_tried_again_after_any_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    tried = []

    class Caller:
        def __init__(self) -> None:
            self.failing_contacts: dict[str, str] = {}

        async def peer(self, *_: object) -> None:
            tried.append("peer")
            if len(tried) == 1:
                raise OSError("too many open files")
            if len(tried) == 2:  # a node of koi-net 2, called without its RID
                raise UnusableAnswer("http://127.0.0.1:1 answered 422", status=422)

        async def introduce(self, _: object) -> None:
            tried.append("introduced")

    class Runner:
        async def sleep(self, _: float) -> None:
            await asyncio.sleep(0)

    caller: Any = Caller()
    runner: Any = Runner()
    asyncio.run(introduce(Contact("http://127.0.0.1:1"), caller, runner))
    assert tried == ["peer"] * 3 + ["introduced"]
    assert ["RID@URL" in line for line in caplog.messages] == [False, True]
