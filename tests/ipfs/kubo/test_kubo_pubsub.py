"""Names that are followed over the PubSub of a Kubo daemon, scripted and real."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.ipfs.in_memory import MemoryRecords
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.ipfs.swarms import pair
from tests.lib.waiting import until

from dpip.ipfs import ipns
from dpip.ipfs.errors import NotFound, Unavailable
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.kubo.follow import NameFollower
from dpip.ipfs.kubo.http import RpcError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.ipfs.kubo import daemon as scratch

pytestmark = pytest.mark.process

KEY = PrivateKey.from_seed(b"follow".ljust(32))
NAME = KEY.name.encode("k")


@contextlib.contextmanager
def clients(folder: Path, *, pubsub: bool) -> Iterator[tuple[KuboClient, KuboClient]]:
    with (
        pair(folder, pubsub=pubsub) as daemons,
        KuboClient(daemons[0].api) as first,
        KuboClient(daemons[1].api) as second,
    ):
        yield first, second


def record(sequence: int, key: PrivateKey = KEY) -> bytes:
    expires = time.time_ns() + ipns.DEFAULT_LIFETIME
    return ipns.create(key, f"/ipfs/bafkqaaa/{sequence}", sequence=sequence, expires=expires).raw


class Daemon:
    """Daemon with the methods that a follower uses."""

    def __init__(self, *, enabled: bool = True) -> None:
        self.enabled, self.raw, self.asked = enabled, b"", 0

    def uses_pubsub_for_names(self) -> bool:
        return self.enabled

    def name_get(self, name: str) -> bytes:
        self.asked += 1
        if not self.raw:
            raise NotFound(name)
        return self.raw


class Clock:
    def __init__(self) -> None:
        self.now = time.time_ns()

    def __call__(self) -> int:
        self.now += 2 * ipns.SECOND
        return self.now


def follower(daemon: Daemon, kept: MemoryRecords) -> NameFollower:
    return NameFollower(cast("Any", daemon), kept, clock=Clock())


def test_only_newer_valid_records_are_stored() -> None:
    daemon, kept = Daemon(), MemoryRecords()
    following = follower(daemon, kept)
    assert following.step([NAME]) == 0
    daemon.raw = record(5)
    assert sum(following.step([NAME]) for _ in range(5)) == 1
    assert kept.get(KEY.name).sequence == 5
    for other in (record(3), record(9, PrivateKey.generate()), b"no record"):
        daemon.raw = other
        following.step([NAME])
        assert kept.get(KEY.name).sequence == 5


def test_names_are_not_searched_without_pubsub() -> None:
    daemon = Daemon(enabled=False)
    daemon.raw = record(1)
    following = follower(daemon, MemoryRecords())
    assert following.step([NAME]) == 0
    assert daemon.asked == 0
    daemon.enabled = True
    assert following.step([NAME]) == 1


def test_missing_names_are_checked_less_and_less_often() -> None:
    daemon = Daemon()
    following = follower(daemon, MemoryRecords())
    looks = []
    for _ in range(200):
        before = daemon.asked
        following.step([NAME])
        looks.append(daemon.asked - before)
    assert 6 < sum(looks) < 30
    daemon.raw = record(1)
    steps = 0
    while not following.step([NAME]):
        steps += 1
        assert steps < 40
    before = daemon.asked
    for _ in range(5):
        following.step([NAME])
    assert daemon.asked - before == 5
    assert following.step([NAME]) == 0


def test_a_daemon_says_that_it_has_no_pubsub(kubo: scratch.Kubo) -> None:
    with KuboClient(kubo.api) as client:
        assert client.uses_pubsub_for_names() is False


@pytest.mark.process
def test_names_published_on_one_daemon_are_followed_on_another(tmp_path: Path) -> None:
    with clients(tmp_path, pubsub=True) as (first, second):
        assert second.uses_pubsub_for_names()
        kept = MemoryRecords()
        following = NameFollower(second, kept)
        first.name_put(NAME, record(1))
        until(lambda: following.step([NAME]) == 1)
        assert second.followed_names() == [NAME]
        [topic] = second.topics()
        until(lambda: len(first.subscribers(topic)) == 1)
        first.name_put(NAME, record(2))
        until(lambda: following.step([NAME]) == 1)
        assert kept.get(KEY.name).sequence == 2


@pytest.mark.process
def test_without_pubsub_or_another_router_a_name_stays_unknown(tmp_path: Path) -> None:
    with clients(tmp_path, pubsub=False) as (first, second):
        first.name_put(NAME, record(1))
        with pytest.raises((NotFound, RpcError, Unavailable)):
            second.name_resolve(NAME, cached=False)


@pytest.mark.process
def test_a_daemon_takes_a_renewed_record_and_no_older_one(tmp_path: Path) -> None:
    with clients(tmp_path, pubsub=True) as (daemon, _):
        daemon.name_put(NAME, first := record(2))
        renewed = ipns.renew(KEY, ipns.verify(first, KEY.name), time.time_ns() + ipns.SECOND).raw
        daemon.name_put(NAME, renewed)
        with contextlib.suppress(RpcError):
            daemon.name_put(NAME, record(1))
        assert daemon.name_get(NAME) == renewed
