from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from tests.ipfs.conformance.archive_store import (
    DATA,
    NAME,
    SHA256,
    ArchiveStoreConformance,
    finished,
    put,
)
from tests.ipfs.in_memory import MemoryArchives

from dpip.archives.store import ArchiveStore, LocalArchives


class TestMemoryArchives(ArchiveStoreConformance):
    @pytest.fixture
    def store(self, tmp_path: Path) -> ArchiveStore:
        return MemoryArchives(tmp_path / "scratch")


class TestLocalArchives(ArchiveStoreConformance):
    @pytest.fixture
    def store(self, tmp_path: Path) -> ArchiveStore:
        return LocalArchives(tmp_path)


def test_paths_are_unchanged_since_version_1(tmp_path: Path) -> None:
    kept = put(LocalArchives(tmp_path))
    assert kept.path == tmp_path / "whole" / SHA256[:2] / SHA256 / NAME
    assert list(LocalArchives(tmp_path)) == [kept]


def test_a_file_is_visible_only_after_it_is_on_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = LocalArchives(tmp_path)
    part = finished(store, DATA)

    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patched:
        patched.setattr("os.fsync", full)
        with pytest.raises(OSError, match="No space"):
            store.put(part, SHA256, NAME)
    assert store.find(SHA256, NAME) is None
    assert store.put(part, SHA256, NAME).read() == DATA
