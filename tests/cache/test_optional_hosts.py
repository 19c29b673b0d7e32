"""A node with a snapshot waits at most once for a host that is not there."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest
from tests.lib.stand_ins import raising
from tests.lib.timeouts import patient

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.cache import outages
from dpip.simple.repository import NoResponse, UpstreamUnavailable


def host(*, is_optional: bool = True, **timeouts: float) -> outages.HostHealth:
    health = outages.HostHealth(patient(**timeouts), lambda: is_optional)
    health.address = "https://index.example/simple/", ConnectionSettings()
    return health


def test_without_a_snapshot_nothing_is_checked() -> None:
    with patch.object(outages, "accepts_connections", raising(AssertionError("it is checked"))):
        asyncio.run(host(is_optional=False).fail_if_absent())


def test_a_host_that_is_back_is_used_at_once() -> None:
    async def ask(health: outages.HostHealth) -> None:
        with pytest.raises(NoResponse, match=r"index\.example cannot be reached"):
            await health.fail_if_absent()
        await health.fail_if_absent()

    answers = iter([False, True])
    with patch.object(
        outages, "accepts_connections", lambda *_, **__: asyncio.sleep(0, next(answers))
    ):
        asyncio.run(ask(host()))


def test_an_unresponsive_host_is_waited_for_only_once() -> None:
    async def ask(health: outages.HostHealth) -> None:
        answers = asyncio.Queue[bool]()
        answers.put_nowait(False)
        # Each look after the first gets no answer.
        with patch.object(outages, "accepts_connections", lambda *_, **__: answers.get()):
            for _ in range(3):
                with pytest.raises(NoResponse):
                    await health.fail_if_absent()

    asyncio.run(ask(host(second_look=0.05)))


def test_an_error_of_an_optional_host_is_still_a_problem() -> None:
    health = host()
    health.note_failure(NoResponse("no route"), 0)
    assert health.is_absent
    health.note_failure(UpstreamUnavailable("HTTP 503"), 0)
    assert not health.is_absent
