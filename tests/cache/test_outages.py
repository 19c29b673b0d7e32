"""A host that is down: what ends that state, and who waits to find out."""

from __future__ import annotations

import asyncio
import time

import pytest
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.cache import outages
from dpip.simple.repository import NoResponse

INDEX = "https://index.example/simple/"


class Looks:
    """The tries to connect, each of which hangs until the test gives it a result."""

    def __init__(self) -> None:
        self.urls: list[str] = []
        self.results: list[asyncio.Future[bool]] = []

    def begin(self, url: str, *_: object, **__: object) -> asyncio.Future[bool]:
        self.urls.append(url)
        self.results.append(asyncio.get_running_loop().create_future())
        return self.results[-1]

    async def end(self, number: int, *, has_connected: bool) -> None:
        await until_async(lambda: len(self.results) > number)
        self.results[number].set_result(has_connected)


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> Looks:
    made = Looks()
    monkeypatch.setattr(outages, "accepts_connections", made.begin)
    return made


def down_host(**timeouts: float) -> outages.HostHealth:
    health = outages.HostHealth(patient(outage=3, **timeouts))
    health.address = INDEX, ConnectionSettings()
    health.last_connect_failed = True
    health.note_failure(NoResponse("no route"), time.monotonic() - 60)
    return health


async def request(health: outages.HostHealth, url: str | None = None) -> None:
    with health.noting():
        await health.fail_if_absent(url)


@pytest.mark.parametrize("is_back", [True, False])
def test_requests_share_one_new_attempt(looks: Looks, is_back: bool) -> None:
    async def story() -> None:
        health = down_host()
        asking = asyncio.gather(*(request(health) for _ in range(50)), return_exceptions=True)
        await looks.end(0, has_connected=is_back)
        assert set(map(type, await asking)) == {type(None) if is_back else outages.HostLost}
        assert health.is_down is not is_back

    asyncio.run(story())
    assert looks.urls == [INDEX]


def test_a_look_from_before_the_way_back_fails_no_request(looks: Looks) -> None:
    async def story() -> None:
        health = down_host(second_look=0)
        earlier = asyncio.create_task(request(health))
        await until_async(lambda: looks.urls)
        await asyncio.gather(request(health), looks.end(1, has_connected=True))
        await looks.end(0, has_connected=False)
        await earlier
        assert not health.is_down

    asyncio.run(story())


def test_a_file_is_tried_at_its_own_host(looks: Looks) -> None:
    async def story() -> None:
        asking = request(down_host(), "https://files.example/lamp.whl")
        await asyncio.gather(asking, looks.end(0, has_connected=True))

    asyncio.run(story())
    assert looks.urls == ["https://files.example/lamp.whl"]


@pytest.mark.parametrize("seconds", [None, 3600])
def test_stored_answers_do_not_wait_for_the_attempt(looks: Looks, seconds: float | None) -> None:
    async def story() -> None:
        health = down_host(second_look=0)
        asking = asyncio.create_task(request(health))
        await health.wait_for(asking, seconds)
        await health.look_again()
        assert not asking.done()
        assert not health.is_worth_asking
        for number in range(len(looks.results)):
            await looks.end(number, has_connected=True)
        await asking
        assert not health.is_unresponsive(patient=False)

    asyncio.run(story())


def test_a_host_that_was_only_slow_is_not_lost(looks: Looks) -> None:
    health = down_host(new_attempt=0)
    health.last_connect_failed = False
    with pytest.raises(NoResponse) as raised, health.noting():
        raise NoResponse("it did not answer in time")
    assert not isinstance(raised.value, outages.HostLost)
    assert looks.urls == []


def test_a_wake_ends_an_outage_but_time_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    health, wall, monotonic = down_host(), time.time, time.monotonic
    monkeypatch.setattr(time, "time", lambda: wall() + 3600)
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 3600)
    assert health.is_down
    monkeypatch.setattr(time, "time", lambda: wall() + 7200)
    assert not health.is_down
