"""Reading files from gateways: few requests from a good one, and the right bytes from any."""

from __future__ import annotations

import contextlib
import itertools
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, get_args

import pytest
from tests.ipfs import costly
from tests.ipfs.remote.distant_gateway import DistantGateway, Habit, distant_gateway
from tests.ipfs.trees import add_wrapped
from tests.lib.wheels import noise

from dpip.features.published.tree import put_file
from dpip.ipfs import CID, MemoryBlockstore, stopping_when
from dpip.ipfs.errors import ContentMismatch, LimitExceeded, RateLimited, Unavailable, WalkStopped
from dpip.ipfs.remote import (
    DirectHttp,
    FetchingBlockstore,
    GatewayBlockstore,
    GatewayClient,
    RateLimits,
)
from dpip.ipfs.remote.connections import Body

if TYPE_CHECKING:
    from collections.abc import Iterator

STORE = MemoryBlockstore()
# With equal leaves, which some gateways send only once.
CONTENT = noise(3 * 2**20) + bytes(2 * 2**20) + noise(1_500_000, b"end")
FILES = {
    "standard": put_file(STORE, CONTENT).cid,
    "wrapped, three levels": add_wrapped(STORE, CONTENT, 2**16, 10).cid,
}
SMALL = put_file(STORE, b"small").cid


@contextlib.contextmanager
def reading(
    *gateways: DistantGateway, limits: RateLimits | None = None
) -> Iterator[FetchingBlockstore]:
    clients = [GatewayClient(DirectHttp(gateway.url, timeout=3600)) for gateway in gateways]
    network = GatewayBlockstore(clients, hedge_after=3600, rate_limits=limits)
    with contextlib.closing(network):
        yield FetchingBlockstore(MemoryBlockstore(), network)


def read(store: FetchingBlockstore, cid: CID, start: int = 0) -> bytes:
    return b"".join(store.read_file(cid, start))


def test_a_small_file_takes_one_request() -> None:
    with distant_gateway(STORE) as gateway, reading(gateway) as store:
        assert read(store, SMALL) == b"small"
    assert gateway.requests == ["raw"]


@pytest.mark.parametrize("layout", FILES)
@pytest.mark.parametrize("start", [0, 2**20, 3_000_000])
def test_a_large_file_takes_two_requests(layout: str, start: int) -> None:
    with distant_gateway(STORE) as gateway, reading(gateway) as store:
        assert read(store, FILES[layout], start) == CONTENT[start:]
    assert gateway.requests == ["raw", "car"]
    assert gateway.sent_bytes < len(CONTENT) - start + 2**20


@pytest.mark.parametrize("layout", FILES)
@pytest.mark.parametrize("habit", sorted(set(get_args(Habit)) - {"honest", "lies always"}))
def test_the_file_arrives_whatever_a_gateway_does_to_streams(layout: str, habit: Habit) -> None:
    with distant_gateway(STORE, habit) as gateway, reading(gateway) as store:
        assert read(store, FILES[layout]) == CONTENT
    if habit in {"no CAR", "block for a CAR", "children first"}:
        assert gateway.requests.count("car") == 1, "it is not asked again and again"


@pytest.mark.parametrize("layout", FILES)
def test_a_stream_that_breaks_off_is_resumed(layout: str) -> None:
    with distant_gateway(STORE, "breaks off") as gateway, reading(gateway) as store:
        read(store, FILES[layout])
    # The root, three streams, and perhaps the last leaf alone.
    assert gateway.requests[:4] == ["raw", "car", "car", "car"]
    assert len(gateway.requests) <= 5


def test_no_wrong_byte_is_passed_on_and_another_gateway_takes_over() -> None:
    with distant_gateway(STORE, "lies in streams") as liar, distant_gateway(STORE) as honest:
        with reading(liar) as store:
            pieces = store.read_file(FILES["standard"])
            assert next(pieces) == CONTENT[: 2**20]
            liar.habit = "lies always"
            with pytest.raises(ContentMismatch):
                list(pieces)
        with reading(liar, honest) as store:
            assert read(store, FILES["standard"]) == CONTENT
        assert honest.requests == ["raw", "car"]


def test_the_budget_of_a_walk_holds_across_streams() -> None:
    store = MemoryBlockstore()
    bomb = costly.padded_bomb(store, 100)
    with (
        distant_gateway(store, "endless") as gateway,
        reading(gateway) as fetching,
        pytest.raises(LimitExceeded),
    ):
        read(fetching, bomb)


def test_memory_does_not_grow_with_a_file() -> None:
    store = MemoryBlockstore()
    large = costly.repeated(store, costly.add_leaf(store, bytes(2**20)), 2**20, 100)
    with distant_gateway(store) as gateway, reading(gateway) as fetching:
        tracemalloc.start()
        try:
            assert sum(map(len, fetching.read_file(large))) == 100 * 2**20
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < 20 * 2**20


def test_a_body_that_trickles_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = itertools.count()
    monkeypatch.setattr(time, "monotonic", lambda: next(seconds))
    assert len(Body("url", itertools.repeat(bytes(1000)), 1000).read(10**6)) == 10**6
    # A fast start does not pay for a slow rest.
    chunks = itertools.chain([bytes(10**6)], itertools.repeat(b"x", 100))
    with pytest.raises(Unavailable, match="too slowly"):
        Body("url", chunks, 1000).read(2 * 10**6)


@pytest.mark.parametrize("status", [429, 503])
def test_all_requests_share_one_pause(status: int) -> None:
    store, said = MemoryBlockstore(), list[str]()
    files = [put_file(store, b"%d" % number).cid for number in range(150)]
    with (
        distant_gateway(store) as gateway,
        reading(gateway, limits=RateLimits(3600, said.append)) as fetching,
        ThreadPoolExecutor(8) as threads,
    ):
        gateway.refusal_status = status
        gateway.allow(100, seconds=1)
        assert list(threads.map(fetching.get, files)) == list(map(store.get, files))
    assert 1 <= gateway.refused <= 8
    limit = f"{gateway.url} limits the rate of requests (status {status})"
    assert said[0] == f"{limit}; waiting for 1 s"


def test_another_gateway_is_asked_during_a_pause() -> None:
    with distant_gateway(STORE) as limited, distant_gateway(STORE, "no CAR") as other:
        limited.allow(1, seconds=3000)
        with reading(limited, other, limits=RateLimits(3600, pytest.fail)) as store:
            assert read(store, FILES["standard"]) == CONTENT
    assert (limited.requests, limited.refused) == (["raw"], 1)


def test_a_pause_is_waited_for_although_another_gateway_lies() -> None:
    with distant_gateway(STORE, "lies always") as liar, distant_gateway(STORE) as limited:
        refusals = iter(["1"])
        limited.retry_after = lambda: next(refusals, None)
        with reading(liar, limited, limits=RateLimits(3600)) as store:
            assert read(store, SMALL) == b"small"


def test_a_pause_that_is_too_long_fails_each_request_with_its_reason() -> None:
    with distant_gateway(STORE) as gateway, reading(gateway, limits=RateLimits(70)) as store:
        gateway.retry_after = lambda: "300"
        for cid in FILES.values():
            with pytest.raises(RateLimited, match=r"status 429\), and takes none for \d+ s"):
                read(store, cid)
    assert gateway.refused == 1


def test_pauses_in_a_row_add_up() -> None:
    with distant_gateway(STORE) as gateway, reading(gateway, limits=RateLimits(1.5)) as store:
        gateway.retry_after = lambda: "1"
        with pytest.raises(RateLimited):
            read(store, SMALL)
    assert gateway.refused <= 2


def test_a_wait_ends_when_its_caller_has_gone() -> None:
    said: list[str] = []
    with (
        distant_gateway(STORE) as gateway,
        reading(gateway, limits=RateLimits(3600, said.append)) as store,
        stopping_when(lambda: bool(said)),
    ):
        gateway.retry_after = lambda: "3000"
        with pytest.raises(WalkStopped):
            read(store, SMALL)
