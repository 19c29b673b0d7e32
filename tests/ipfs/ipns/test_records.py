from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.in_memory import MemoryRecords, has_record

from dpip.ipfs import ipns
from dpip.ipfs.errors import InvalidRecord, NotFound
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.ipns.record_stores import DiskRecords

if TYPE_CHECKING:
    from pathlib import Path

KEY = PrivateKey.from_seed(bytes(32))
NOW = 1_800_000_000 * ipns.SECOND


def signed(sequence: int, lifetime: int = ipns.DEFAULT_LIFETIME) -> bytes:
    return ipns.create(KEY, "/ipfs/bafkqaaa", sequence=sequence, expires=NOW + lifetime).raw


class RecordStoreConformance:
    @pytest.fixture
    def records(self, tmp_path: Path) -> DiskRecords:
        raise NotImplementedError

    def test_keeps_the_best(self, records: DiskRecords) -> None:
        with pytest.raises(NotFound):
            records.get(KEY.name)
        assert records.put(KEY.name, signed(2), NOW).sequence == 2
        assert records.put(KEY.name, signed(1), NOW).sequence == 2
        assert records.put(KEY.name, signed(3), NOW).raw == signed(3)
        assert records.get(KEY.name).raw == signed(3)

    def test_invalid_records_are_refused(self, records: DiskRecords) -> None:
        for raw in (b"", signed(1)[:-1], signed(1, lifetime=0)):
            with pytest.raises(InvalidRecord):
                records.put(KEY.name, raw, NOW)
        other = PrivateKey.generate().name
        with pytest.raises(InvalidRecord):
            records.put(other, signed(1), NOW)
        assert not has_record(records, KEY.name)
        assert not has_record(records, other)


class TestMemoryRecords(RecordStoreConformance):
    @pytest.fixture
    def records(self, tmp_path: Path) -> DiskRecords:
        return MemoryRecords()


class TestDiskRecords(RecordStoreConformance):
    @pytest.fixture
    def records(self, tmp_path: Path) -> DiskRecords:
        return DiskRecords(tmp_path / "ipns")

    def test_records_persist_and_damaged_ones_are_replaced(self, tmp_path: Path) -> None:
        DiskRecords(tmp_path).put(KEY.name, signed(1), NOW)
        assert DiskRecords(tmp_path).get(KEY.name).sequence == 1
        next(tmp_path.glob("k*")).write_bytes(b"damaged")
        with pytest.raises(NotFound):
            DiskRecords(tmp_path).get(KEY.name)
        assert DiskRecords(tmp_path).put(KEY.name, signed(1), NOW).sequence == 1

    def test_only_the_newest_guest_records_are_kept(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("dpip.ipfs.ipns.record_stores.MAX_GUESTS", 3)
        records, expires = DiskRecords(tmp_path), NOW + ipns.DEFAULT_LIFETIME
        own, *guests = [PrivateKey.from_seed(bytes([number]) * 32) for number in range(7)]
        signed = {key: ipns.create(key, "/ipfs/bafkqaaa", sequence=1, expires=expires).raw
                  for key in (own, *guests)}  # fmt: skip
        records.put(own.name, signed[own], NOW)
        for age, key in enumerate(guests):
            records.put(key.name, signed[key], NOW, guest=True)
            for path in tmp_path.rglob(f"{key.name.encode('k')}*"):
                os.utime(path, (age, age))
        assert {key for key in signed if has_record(records, key.name)} == {own, *guests[-3:]}
        assert records.get(guests[-1].name).raw == signed[guests[-1]]
        records.put(guests[-3].name, signed[guests[-3]], NOW)
        for key in guests[:3]:
            records.put(key.name, signed[key], NOW, guest=True)
        kept = {key for key in signed if has_record(records, key.name)}
        assert kept == {own, guests[-3], *guests[:3]}

    def test_newer_guest_record_replaces_the_older(self, tmp_path: Path) -> None:
        records = DiskRecords(tmp_path)
        records.put(KEY.name, signed(2), NOW, guest=True)
        assert records.put(KEY.name, signed(1), NOW).sequence == 2
        assert records.put(KEY.name, signed(3), NOW, guest=True).sequence == 3
        assert list(tmp_path.glob("k*")), "it stays one of the home's own"
        assert not list((tmp_path / "guests").glob("k*"))
