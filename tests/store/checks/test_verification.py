from __future__ import annotations

import asyncio
import errno
import hashlib
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.lib.wheels import wheel
from tests.store.homes import flip_a_bit, make_unreadable
from tests.store.state.secondaries import secondary_of

from dpip.__main__ import main
from dpip.archives import RemoteStoreError
from dpip.home import Home as HomePaths
from dpip.ipfs.disk.archives import Archives as Contents
from dpip.settings import load
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from dpip.store.archives.shared_packages import copy_pages
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.checks import scan
from dpip.store.checks.rebuild import compute_missing_cids
from dpip.store.checks.verification import verify


class Home:
    """A home with stored archives, some of them as recipes."""

    def __init__(self, folder: Path, contents: Contents) -> None:
        self.catalog = Catalog(folder / "cache.db")
        self.archives = contents.files
        self.contents = contents
        self.settings = load({"home": folder})

    def verify(self, **options: Any) -> scan.Report:
        return verify(self.settings, **options)

    def store(self, name: str, size: int = 1000) -> str:
        archive = wheel(name, "1.0", size=size)
        part = self.archives.scratch / f"{name}.part"
        part.write_bytes(archive.content)
        self.archives.put(part, archive.sha256, archive.filename)
        record = ArchiveRecord(
            archive.sha256, archive.filename, len(archive.content), None, "upstream", 0.0
        )
        self.catalog.put_archive(record).result()
        file = File(archive.filename, "", {"sha256": archive.sha256})
        self.catalog.put_page(PageRecord(name, 0.0), Project(name, (file,))).result()
        return archive.sha256

    def path(self, sha256: str) -> Path:
        whole = self.archives.find(sha256, "any")
        assert whole is not None
        assert whole.path is not None
        return whole.path


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with opened(tmp_path) as contents:
        made = Home(tmp_path, contents)
        yield made
        made.catalog.close()


@pytest.mark.parametrize("quick", [True, False])
def test_intact_store(home: Home, quick: bool) -> None:
    for name in ("a", "b", "c"):
        home.store(name)
    done = home.verify(quick=quick)
    assert (done.archives, done.hashed, done.findings) == (3, 0 if quick else 3, [])
    assert bool(done.size) != quick


def test_damage_found_by_each_depth(home: Home) -> None:
    lost, cut, flipped = home.store("lost"), home.store("cut"), home.store("flipped")
    home.path(lost).unlink()
    home.path(cut).write_bytes(b"short")
    damaged = bytearray(home.path(flipped).read_bytes())
    damaged[100] ^= 1
    home.path(flipped).write_bytes(damaged)
    quick = {one.hashes["index"]: one.detail for one in home.verify(quick=True).findings}
    assert quick == {lost: "the file is missing", cut: "the file is damaged"}
    assert {one.hashes["index"]: one.hashes["store"] for one in home.verify().findings} == {
        lost: None,
        cut: hashlib.sha256(b"short").hexdigest(),
        flipped: hashlib.sha256(damaged).hexdigest(),
    }
    assert [one.hashes["index"] for one in home.verify(names=("cut",)).findings] == [cut]


def test_damaged_file_with_a_recipe_is_restored(home: Home) -> None:
    sha256 = home.store("thing", size=100_000)
    home.contents.add(sha256)
    home.path(sha256).write_bytes(b"rot")
    [found] = home.verify(repair=True).findings
    assert (found.kind, found.repaired) == ("damaged-archive", True)
    assert not home.verify().findings
    assert home.contents.open(sha256).hash() == sha256


def test_progress_counts_each_archive(home: Home) -> None:
    for number in range(3):
        home.store(f"p{number}")
    seen: list[tuple[int, int]] = []
    verify(home.settings, progress=lambda total, done, _: seen.append((done, total)))
    assert seen == [(1, 3), (2, 3), (3, 3)]


def test_repair_forgets_an_archive_that_it_cannot_restore(home: Home) -> None:
    sha256 = home.store("thing")
    home.path(sha256).write_bytes(b"rot")
    assert main(["store", "verify", "--repair", "--home", str(home.settings.home)]) == 0
    assert home.catalog.archive(sha256) is None
    assert not home.verify().findings


def test_a_lost_pinned_file_is_reported_until_it_is_back(home: Home) -> None:
    sha256 = home.store("thing")
    home.contents.pins.add(home.contents.add(sha256, split=False).root, "mine")
    flip_a_bit(home.path(sha256))
    [found] = home.verify(repair=True).findings
    assert (found.repaired, "from a backup" in found.detail) == (False, True)
    assert len(home.verify().findings) == 1
    home.store("thing")
    assert not home.verify().findings


def test_a_pin_that_loses_blocks_in_a_repair_is_reported(home: Home, tmp_path: Path) -> None:
    (tmp_path / "page").write_bytes(random.Random(0).randbytes(1000))
    assert main(["ipfs", "add", str(tmp_path / "page"), "--home", str(tmp_path)]) == 0
    flip_a_bit(next(tmp_path.rglob("*.pack")), 500)
    found = {one.kind: one.repaired for one in home.verify(repair=True).findings}
    assert found == {"damaged-blocks": True, "damaged-pin": False}
    assert [one.kind for one in home.verify().findings] == ["damaged-pin"]
    assert main(["ipfs", "add", str(tmp_path / "page"), "--home", str(tmp_path)]) == 0
    assert not home.verify().findings


@pytest.mark.parametrize(
    ("error", "is_damage"),
    [
        (OSError(errno.EIO, "bad sector"), True),
        (OSError(errno.EACCES, "denied"), False),
        (RemoteStoreError(errno.EIO, "the bucket is down"), False),
    ],
)
def test_an_unreadable_file_ends_no_check_and_only_a_damaged_one_is_deleted(
    home: Home, monkeypatch: pytest.MonkeyPatch, error: OSError, is_damage: bool
) -> None:
    unreadable, flipped = home.store("a"), home.store("b")
    flip_a_bit(home.path(flipped))
    make_unreadable(monkeypatch, unreadable, error)
    report = home.verify(repair=True)
    assert (len(report.findings), len(report.problems)) == ((2, 0) if is_damage else (1, 1))
    assert home.contents.has(unreadable) != is_damage


def test_an_unreadable_file_keeps_no_other_from_its_cid(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = sorted(map(home.store, "ab"))
    make_unreadable(monkeypatch, first, OSError(errno.EIO, "bad sector"))
    asyncio.run(compute_missing_cids(home.catalog, home.archives))
    assert [each.sha256 for each in home.catalog.archives() if each.cid] == [second]


def test_a_secondary_repairs_no_file_of_the_primary(home: Home) -> None:
    flip_a_bit(home.path(home.store("flipped")))
    cold = home.contents.add(home.store("cold", size=100_000))
    home.path(cold.sha256).unlink()
    secondary = secondary_of(home.settings.home, f"{home.settings.home.name}-secondary")
    copy_pages(HomePaths(secondary))
    [found] = verify(load({"home": secondary}), repair=True).findings
    assert (found.repaired, "on the primary" in found.detail) == (False, True)


def test_damaged_catalog_is_reported(tmp_path: Path) -> None:
    settings = load({"home": tmp_path})
    verify(settings)
    (tmp_path / "cache.db").write_bytes(b"garbage" * 999)
    assert [one.kind for one in verify(settings).findings] == ["damaged-catalog"]


def test_empty_home_says_that_nothing_was_checked(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["store", "verify"]) == 0
    printed = capsys.readouterr()
    assert (printed.out, "nothing was checked" in printed.err) == ("", True)
    assert main(["store", "verify", "typo"]) == 9
