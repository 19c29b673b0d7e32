"""The hashes of a lock: those of an earlier one hold, and those of files are checked."""

from __future__ import annotations

import hashlib
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.lib.stand_ins import raising
from tests.lib.wheels import wheel
from tests.resolver.indexes import LINUX, given

from dpip.base.errors import DpipError
from dpip.base.http.errors import HttpFailure
from dpip.base.http.transport import Transport
from dpip.resolver import Resolver
from dpip.resolver.config import IndexConfig
from dpip.resolver.download_pins import download
from dpip.resolver.errors import HashMismatch, MetadataDiffers
from dpip.resolver.fetch.cache import ResolveCache
from dpip.resolver.fetch.downloads import Downloads
from dpip.resolver.formats.earlier_lock import EarlierLock, EarlierPin
from dpip.resolver.kept_hashes import with_kept_hashes
from dpip.resolver.missing_hashes import with_hashes
from dpip.resolver.search.facts import CandidateFile, Dependencies, Requirement
from dpip.resolver.search.request import ResolveRequest
from dpip.resolver.search.result import Pin, Solution

LAMP, OLD, NEW = wheel("lamp", "1.0"), "a" * 64, "b" * 64
FILE = CandidateFile(LAMP.filename, "https://files.example/lamp.whl", "wheel", NEW)
LOCKED = EarlierPin("lamp", "1", files=(("", OLD),), has_hashes=True)


def solution(*files: CandidateFile, requires: tuple[Requirement, ...] = ()) -> Solution:
    record = Dependencies("lamp", "1.0", requires)
    return Solution((Pin("lamp", "1.0", files[0], files, record, files[0]),))


def is_accepted(
    files: list[CandidateFile], *earlier: EarlierPin, hashes: tuple[str, ...] = ()
) -> bool:
    request = ResolveRequest((msgspec.structs.replace(given("lamp")[0], hashes=hashes),), LINUX)
    try:
        with_kept_hashes(solution(*files), EarlierLock(earlier), request)
    except DpipError:
        return False
    return True


@pytest.mark.parametrize(
    "change",
    [
        {"name": "wick"},
        {"version": "2"},
        {"version": ""},
        {"url": FILE.url},
        {"marker": "os_name == 'nt'"},
    ],
)
def test_the_hash_of_another_pin_does_not_excuse_a_changed_file(change: dict[str, Any]) -> None:
    other = msgspec.structs.replace(LOCKED, files=(("", NEW),), **change)
    assert not is_accepted([FILE], LOCKED, other)


def test_a_locked_hash_holds_under_a_new_marker_until_the_user_states_another() -> None:
    assert not is_accepted([FILE], msgspec.structs.replace(LOCKED, marker="os_name == 'nt'"))
    assert is_accepted([FILE], LOCKED, hashes=(f"sha256:{NEW}",))


@pytest.mark.parametrize(
    ("locked", "expected"), [(LAMP.filename, True), ("lamp-1.0-py2-none-any.whl", False)]
)
def test_a_new_file_is_an_error_if_no_locked_one_can_be_installed(
    locked: str, expected: bool
) -> None:
    assert is_accepted([FILE, CandidateFile(locked, "", "wheel", OLD)], LOCKED) == expected


@pytest.mark.parametrize(
    ("status", "is_chosen", "is_left_out"),
    [(403, False, True), (410, False, True), (503, False, False), (404, True, False)],
)
def test_a_file_is_left_out_of_a_lock_only_if_it_is_gone_and_not_needed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, is_chosen: bool, is_left_out: bool
) -> None:
    unhashed = CandidateFile("lamp-1.0.tar.gz", "", "sdist")
    solved = solution(unhashed, FILE) if is_chosen else solution(FILE, unhashed)
    downloads = Downloads(tmp_path, Transport())
    monkeypatch.setattr(downloads, "hashed", raising(HttpFailure("failed", status=status)))
    if is_left_out:
        assert with_hashes(solved, downloads).pins[0].files == (FILE,)
    else:
        with pytest.raises(HttpFailure):
            with_hashes(solved, downloads)


@pytest.fixture
def url(tmp_path: Path) -> str:
    (tmp_path / LAMP.filename).write_bytes(LAMP.content)
    return (tmp_path / LAMP.filename).as_uri()


def test_a_local_file_is_checked(tmp_path: Path, url: str) -> None:
    with pytest.raises(HashMismatch):
        Downloads(tmp_path, Transport()).get(url, LAMP.filename, OLD)


def test_each_hash_in_a_url_is_checked(tmp_path: Path, url: str) -> None:
    with closing(ResolveCache(None)) as cache:
        reader = Resolver(IndexConfig(()), cache, tmp_path, now=0).readers.direct_urls
        reader._from_archive(f"{url}#md5={hashlib.md5(LAMP.content).hexdigest().upper()}")
        with pytest.raises(HashMismatch):
            reader._from_archive(f"{url}#sha256={LAMP.sha256}&md5={'0' * 32}")


def test_a_wheel_with_other_dependencies_than_announced_is_not_kept(
    tmp_path: Path, url: str
) -> None:
    file = CandidateFile(LAMP.filename, url, "wheel", LAMP.sha256)
    solved = solution(file, requires=(given("wick")[0].requirement,))
    with pytest.raises(MetadataDiffers):
        download(solved.pins, tmp_path / "out", Downloads(tmp_path, Transport()))
    assert not list((tmp_path / "out").iterdir())
