"""Tests for every archive store: subclass `ArchiveStoreConformance` and define `store`."""

from __future__ import annotations

import hashlib
import threading
from typing import TYPE_CHECKING

import pytest

from dpip.archives.store import ArchiveStore, StoredArchive
from dpip.ipfs.errors import InvalidArgument

if TYPE_CHECKING:
    from pathlib import Path

NAME = "demo-1.0-py3-none-any.whl"
DATA = bytes(range(256)) * 5000
SHA256 = hashlib.sha256(DATA).hexdigest()


def finished(store: ArchiveStore, data: bytes, name: str = "made") -> Path:
    """Write a finished file where downloads are written."""
    part = store.scratch / f"{name}.part"
    part.write_bytes(data)
    return part


def put(store: ArchiveStore, data: bytes = DATA, filename: str = NAME) -> StoredArchive:
    """Store bytes under their hash."""
    sha256 = hashlib.sha256(data).hexdigest()
    return store.put(finished(store, data, sha256), sha256, filename)


class ArchiveStoreConformance:
    """The suite. `store` is an empty store of the implementation under test."""

    @pytest.fixture
    def store(self, tmp_path: Path) -> ArchiveStore:
        raise NotImplementedError

    def test_finds_what_was_put(self, store: ArchiveStore) -> None:
        part = finished(store, DATA)
        assert store.find(SHA256) is None
        assert list(store) == []
        kept = store.put(part, SHA256, NAME)
        assert (kept.sha256, kept.filename, kept.size) == (SHA256, NAME, len(DATA))
        assert not part.exists()
        for filename in (NAME, None, "another-name.whl"):
            assert store.find(SHA256, filename) == kept

    @pytest.mark.parametrize("data", [DATA, b""])
    def test_reads_all_and_ranges(self, store: ArchiveStore, data: bytes) -> None:
        kept = put(store, data)
        assert kept.read() == data
        assert kept.read(1000, 70_000) == data[1000:71_000]
        assert kept.read(len(data) - 3 if data else 0, 10) == data[-3:]
        assert kept.hash() == kept.sha256
        with kept.open() as file:
            assert file.seek(300) == 300
            assert file.read(5) + file.read(5) == data[300:310]

    def test_archive_is_available_as_a_local_file(self, store: ArchiveStore) -> None:
        kept = put(store)
        with kept.as_file() as path:
            assert (path.name, path.read_bytes()) == (NAME, DATA)
        assert kept.read() == DATA

    def test_put_is_idempotent(self, store: ArchiveStore) -> None:
        kept = put(store)
        assert put(store, filename="demo-1.0-1-py3-none-any.whl") == kept
        assert list(store) == [kept]

    def test_a_damaged_archive_is_replaced(self, store: ArchiveStore) -> None:
        damaged = store.put(finished(store, DATA[:100]), SHA256, NAME)
        assert damaged.hash() != SHA256
        put(store)
        found = store.find(SHA256, NAME)
        assert found is not None
        assert (found.size, found.hash()) == (len(DATA), SHA256)

    def test_iterates_in_order_of_the_hash(self, store: ArchiveStore) -> None:
        kept = [put(store, b"%d" % number) for number in range(30)]
        assert list(store) == sorted(kept, key=lambda one: one.sha256)

    def test_deletes(self, store: ArchiveStore) -> None:
        put(store)
        other = put(store, b"other")
        for sha256 in (SHA256, SHA256, "0" * 64, "no-hash", "../.."):
            store.delete(sha256)
        assert store.find(SHA256, NAME) is None
        assert list(store) == [other]
        assert put(store).read() == DATA

    @pytest.mark.parametrize("name", ["../a.whl", "a/b.whl", "a\\b.whl", ".hidden", "", "a\0b"])
    def test_names_that_are_paths_are_refused(self, store: ArchiveStore, name: str) -> None:
        part = finished(store, DATA)
        with pytest.raises(InvalidArgument):
            store.put(part, SHA256, name)
        assert part.read_bytes() == DATA
        put(store)
        assert store.find(SHA256, name) is None

    @pytest.mark.parametrize("sha256", ["", "..", "zz" * 32, "AB" * 32, "ab", "a/" * 32])
    def test_invalid_sha256_is_refused(self, store: ArchiveStore, sha256: str) -> None:
        assert store.find(sha256, NAME) is None
        with pytest.raises(InvalidArgument):
            store.put(finished(store, DATA), sha256, NAME)

    def test_a_missing_source_changes_nothing(self, store: ArchiveStore) -> None:
        kept = put(store)
        with pytest.raises(OSError, match="No such file"):
            store.put(store.scratch / "missing.part", SHA256, NAME)
        assert list(store) == [kept]

    def test_readers_see_all_of_an_archive_or_nothing(self, store: ArchiveStore) -> None:
        """While threads put and delete it again and again."""
        wrong: list[str] = []
        parts = [finished(store, DATA, f"{number}") for number in range(60)]
        done = threading.Event()

        def reads() -> None:
            while not done.is_set():
                if (found := store.find(SHA256, NAME)) is not None:
                    try:
                        if found.hash() != SHA256:
                            wrong.append("partial")
                    except FileNotFoundError:
                        pass  # deleted meanwhile

        def puts(mine: list[Path]) -> None:
            for part in mine:
                try:
                    store.put(part, SHA256, NAME)
                except OSError as error:
                    wrong.append(str(error))
                store.delete(SHA256)

        reader = threading.Thread(target=reads)
        writers = [threading.Thread(target=puts, args=(parts[n::2],)) for n in range(2)]
        for thread in (reader, *writers):
            thread.start()
        for thread in writers:
            thread.join()
        done.set()
        reader.join()
        assert wrong == []

    def test_leaves_no_stray_files(self, store: ArchiveStore) -> None:
        put(store)
        assert list(store.strays()) == []
