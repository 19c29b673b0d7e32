"""Renewal of IPNS records."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest
from tests.lib.nodes import node
from tests.lib.waiting import until

from dpip.features.published import ipfs_content
from dpip.features.published.own_index import renew
from dpip.features.published.publish import Publisher
from dpip.home import Home
from dpip.ipfs import ipns
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.errors import NotFound
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.settings import Settings

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.process

HOUR = 3600 * ipns.SECOND
NOW = 1_800_000_000 * ipns.SECOND
VALUE = "/ipfs/bafkqaaa"
SEQUENCE = NOW // 10**6 + 7


def publish(settings: Settings, key: PrivateKey, now: int, lifetime: int = 48 * HOUR) -> None:
    record = ipns.create(key, VALUE, sequence=SEQUENCE, expires=now + lifetime, ttl=ipns.SECOND)
    ipfs_content.records(settings).put(key.name, record.raw, now)


def state_path(home: Path, key: PrivateKey) -> Path:
    Home(home).published_indexes.mkdir(parents=True, exist_ok=True)
    return Home(home).published_index(key.name.encode("k"))


def publish_index(settings: Settings, key: PrivateKey, store: MemoryBlockstore) -> str:
    publisher = Publisher(state_path(settings.home, key), store, key)
    head = publisher.publish((), NOW)
    publisher.close()
    ipfs_content.records(settings).put(key.name, head.record.raw, NOW)
    return head.record.value


def test_a_record_is_renewed_once_half_of_its_life_is_over(tmp_path: Path) -> None:
    settings, store = Settings(home=tmp_path), MemoryBlockstore()
    key, records = ipfs_content.keys(settings).get("self"), ipfs_content.records(settings)
    publish(settings, key, NOW)
    before = records.get(key.name)
    assert renew(settings, store, NOW + 23 * HOUR) == []
    assert records.get(key.name) == before
    (renewed,) = renew(settings, store, NOW + 25 * HOUR)
    assert records.get(key.name) == renewed
    assert renewed.expires == NOW + 73 * HOUR
    assert (renewed.value, renewed.sequence, renewed.ttl) == (VALUE, SEQUENCE, ipns.SECOND)
    assert renew(settings, store, NOW + 26 * HOUR) == []


def test_an_expired_record_is_renewed_at_the_start(tmp_path: Path) -> None:
    settings = Settings(home=tmp_path)
    key = ipfs_content.keys(settings).get("self")
    publish(settings, key, NOW)
    (renewed,) = renew(settings, MemoryBlockstore(), NOW + 1000 * HOUR)
    assert ipns.verify(renewed.raw, key.name, NOW + 1000 * HOUR).value == VALUE


def test_the_head_of_an_index_is_renewed_together_with_its_state(tmp_path: Path) -> None:
    settings, store = Settings(home=tmp_path), MemoryBlockstore()
    key, records = ipfs_content.keys(settings).generate("index"), ipfs_content.records(settings)
    value = publish_index(settings, key, store)
    (renewed,) = renew(settings, store, NOW + 25 * HOUR)
    assert renewed.value == value
    assert records.get(key.name) == renewed
    publisher = Publisher(state_path(tmp_path, key), store, key)
    head = publisher.head()
    assert head is not None
    assert head.record == renewed
    # The next publication is newer than the renewed head, so that followers take it.
    assert ipns.best([renewed, publisher.publish((), NOW).record]) is not renewed
    publisher.close()


def test_a_renewal_that_was_killed_before_it_put_the_record_is_finished(tmp_path: Path) -> None:
    settings, store = Settings(home=tmp_path), MemoryBlockstore()
    key = ipfs_content.keys(settings).get("self")
    publish_index(settings, key, store)
    publisher = Publisher(state_path(tmp_path, key), store, key)
    signed = publisher.renew(NOW + 25 * HOUR)
    publisher.close()
    assert signed is not None
    assert renew(settings, store, NOW + 25 * HOUR) == [signed.record]


def test_a_name_that_was_pointed_elsewhere_stays_there(tmp_path: Path) -> None:
    settings, store = Settings(home=tmp_path), MemoryBlockstore()
    key = ipfs_content.keys(settings).get("self")
    publish_index(settings, key, store)
    publish(settings, key, NOW)
    (renewed,) = renew(settings, store, NOW + 25 * HOUR)
    assert renewed.value == VALUE


def test_records_of_other_keys_are_not_renewed(tmp_path: Path) -> None:
    settings, other = Settings(home=tmp_path), PrivateKey.generate()
    mine = ipfs_content.keys(settings).get("self")
    publish(settings, other, NOW)
    assert renew(settings, MemoryBlockstore(), NOW + 47 * HOUR) == []
    with pytest.raises(NotFound):
        ipfs_content.records(settings).get(mine.name)


def test_a_running_node_renews(tmp_path: Path) -> None:
    settings, now = Settings(home=tmp_path), time.time_ns()
    key, records = ipfs_content.keys(settings).get("self"), ipfs_content.records(settings)
    publish(settings, key, now, lifetime=HOUR)
    with node(tmp_path, "--offline") as running:
        running.run_tasks("IPNS renewal")
        assert records.get(key.name).expires >= now + 47 * HOUR


def test_a_node_renews_as_soon_as_it_wakes_up(tmp_path: Path) -> None:
    settings, now = Settings(home=tmp_path), time.time_ns()
    key, records = ipfs_content.keys(settings).get("self"), ipfs_content.records(settings)
    publish(settings, key, now, lifetime=HOUR)
    with node(tmp_path, "--offline") as running:
        running.schedule_tasks("IPNS renewal")
        until(lambda: records.get(key.name).expires >= now + 47 * HOUR)
        later = now + 100 * HOUR
        with patch("time.time_ns", lambda: later), patch("time.time", lambda: later / 1e9):
            until(lambda: records.get(key.name).expires > later)
