from __future__ import annotations

import errno
import hashlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.archives import made
from tests.ipfs.disk.checks import check
from tests.ipfs.disk.conftest import path_of
from tests.store.homes import make_unreadable

from dpip.archives.store import LocalArchives as Whole
from dpip.base.errors import DiskFull, HomeNotWritable
from dpip.ipfs import errors
from dpip.ipfs.disk.index import store_errors
from dpip.node.maintenance.schedule import arguments
from dpip.settings import Settings
from dpip.store.archives.content_store import (
    BadContent,
    NotInStore,
    StoreBusy,
    StoreDamaged,
    ipfs_errors,
    maintain,
    opened,
)

if TYPE_CHECKING:
    from dpip.ipfs.disk.archives import Archive

NAME = "demo-1.0-py3-none-any.whl"


def test_downloads_are_split_in_place(tmp_path: Path) -> None:
    whole = Whole(tmp_path / "archives")
    part = whole.scratch / "made.part"
    part.write_bytes(made.wheel())
    sha256 = hashlib.sha256(made.wheel()).hexdigest()
    kept = whole.put(part, sha256, NAME)
    with opened(tmp_path) as archives:
        assert maintain(archives, hot_size=0).taken == 1
        assert maintain(archives, hot_size=0).taken == 0
        found = archives.find(sha256)
        assert found is not None
        assert archives.whole(found) == kept
        assert found.recipe is not None


def test_unused_archive_is_dropped_and_rebuilt_at_the_same_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = Whole(tmp_path / "archives")
    part = whole.scratch / "made.part"
    part.write_bytes(made.wheel())
    sha256 = hashlib.sha256(made.wheel()).hexdigest()
    whole.put(part, sha256, NAME)
    with opened(tmp_path) as archives:
        maintain(archives, hot_size=0)
        now = archives.store.clock() + 1000
        monkeypatch.setattr(archives.store, "clock", lambda: now)
        assert maintain(archives, hot_size=0).dropped == 1
        assert whole.find(sha256, NAME) is None
        archives.open(sha256)
    again = whole.find(sha256, NAME)
    assert again is not None
    assert again.read() == made.wheel()


def test_an_archive_can_stay_whole(tmp_path: Path) -> None:
    [(sha256, data)] = several(tmp_path, 1).items()
    with opened(tmp_path) as archives:
        assert maintain(archives, hot_size=0, split=False).taken == 1
        found = archives.find(sha256)
        assert found is not None
        assert found.recipe is None
        assert maintain(archives, hot_size=0).dropped == 0, "it is the only copy"
        assert archives.open(sha256).read() == data


@pytest.mark.parametrize(
    ("setting", "is_mirror", "hot_size", "whole"),
    [
        ("", False, 2**31, True),
        ("on", False, 2**31, False),
        ("0B", False, 0, False),
        ("", True, 2**31, True),
        ("500MB", True, 500 * 10**6, False),
        ("off", True, 2**31, True),
    ],
)
def test_mirrors_split_archives_and_others_if_set(
    tmp_path: Path, setting: str, is_mirror: bool, hot_size: int, whole: bool
) -> None:
    if is_mirror:
        (tmp_path / "mirror.toml").touch()
    settings = Settings(home=tmp_path, deduplicate=setting)
    assert arguments(settings, 0)[1] == str(hot_size)
    assert ("whole" in arguments(settings, 0)) is whole
    assert ("split-cold" in arguments(settings, 0)) is (not whole or (is_mirror and not setting))


def several(home: Path, count: int) -> dict[str, bytes]:
    """Store new wheels and sdists, and return them by SHA-256."""
    whole, kept = Whole(home / "archives"), {}
    for number in range(count):
        files = {**made.PACKAGE, "demo/own.txt": made.text(number, 40_000)}
        data = made.sdist(files) if number % 2 else made.wheel(files)
        part = whole.scratch / f"{number}.part"
        part.write_bytes(data)
        sha256 = hashlib.sha256(data).hexdigest()
        whole.put(part, sha256, f"demo-{number}.tar.gz" if number % 2 else NAME)
        kept[sha256] = data
    return kept


def test_archives_are_split_in_parallel(tmp_path: Path) -> None:
    kept = several(tmp_path, 9)
    with opened(tmp_path) as archives:
        assert maintain(archives, hot_size=10**9).taken == 9
        assert {archive.sha256 for archive in archives.listing()} == set(kept)
        assert all(archive.recipe for archive in archives.listing())
        assert list(check(archives)) == []
        for archive in archives.listing():
            path_of(archives, archive).unlink()
            assert archives.open(archive.sha256).read() == kept[archive.sha256]


def test_unreadable_archive_does_not_block_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = sorted(several(tmp_path, 5))
    with opened(tmp_path) as archives:
        add = archives.add

        def failing(sha256: str, **rest: Any) -> Archive:
            if sha256 == kept[2]:
                raise errors.OutOfSpace("no space left")
            return add(sha256, **rest)

        with monkeypatch.context() as patched:
            patched.setattr(archives, "add", failing)
            with pytest.raises(DiskFull):
                maintain(archives, hot_size=10**9)
        assert {one.sha256 for one in archives.listing()} >= set(kept[:2])
        assert maintain(archives, hot_size=10**9).taken >= 1
        assert sorted(one.sha256 for one in archives.listing()) == kept


def test_a_file_that_stays_unreadable_ends_no_round(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad, *good = sorted(several(tmp_path, 4))
    make_unreadable(monkeypatch, bad, OSError(errno.EACCES, "Permission denied"))
    with opened(tmp_path) as archives:
        assert maintain(archives, hot_size=10**9).taken == 3
        assert sorted(one.sha256 for one in archives.listing()) == good


def test_stops_on_request(tmp_path: Path) -> None:
    whole = Whole(tmp_path / "archives")
    part = whole.scratch / "made.part"
    part.write_bytes(made.wheel())
    whole.put(part, hashlib.sha256(made.wheel()).hexdigest(), NAME)
    with opened(tmp_path) as archives:
        assert maintain(archives, hot_size=0, stop=lambda: True).taken == 0


@pytest.mark.parametrize(
    ("inner", "outer"),
    [
        (errors.NotFound("x"), NotInStore),
        (errors.Damaged("x"), StoreDamaged),
        (errors.Unavailable("x"), StoreBusy),
        (errors.OutOfSpace("no space left"), DiskFull),
        (errors.Unwritable("permission denied"), HomeNotWritable),
        (errors.InvalidArchive("x"), BadContent),
    ],
)
def test_errors_are_mapped(inner: errors.IpfsError, outer: type[Exception]) -> None:
    with pytest.raises(outer), ipfs_errors():
        raise inner


@pytest.mark.parametrize(
    ("code", "expected"),
    [(errno.ENOSPC, DiskFull), (errno.EDQUOT, DiskFull), (errno.EACCES, HomeNotWritable)],
)
def test_the_error_number_decides_whether_the_disk_is_full(
    code: int, expected: type[Exception]
) -> None:
    with pytest.raises(expected), ipfs_errors(), store_errors(Path("workspace", "fullstack")):
        raise OSError(code, os.strerror(code))


def test_unwritable_home_is_reported(tmp_path: Path) -> None:
    (tmp_path / "blocks").write_text("a file where the folder should be")
    with pytest.raises(HomeNotWritable), opened(tmp_path):
        pass
