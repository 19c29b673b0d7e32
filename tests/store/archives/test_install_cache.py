from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest
from tests.node.nodes import dpip
from tests.simple.fixture_index import noise
from tests.systems import not_on_windows

from dpip.home import Home, prepare
from dpip.installer.unpacked_wheel import FolderWriter
from dpip.store.archives.content_store import opened
from dpip.store.archives.install_cache import InstallCache
from dpip.store.checks.damage import forget_mended
from dpip.store.databases import Databases


def keep(cache: InstallCache, wheel: str, content: bytes = b"code") -> Path:
    """Add an unpacked wheel of the project `wheel`, and return its only file."""
    assert cache.open_unpacked()
    with cache.adding(wheel) as folder:
        writer = FolderWriter(folder, f"{wheel}-1.0-py3-none-any.whl")
        writer.add("lamp.py", io.BytesIO(content))
        writer.finish()
    return cache.unpacked_folder / wheel / "files/lamp.py"


def test_bytecode_is_for_one_wheel_and_one_python(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    cache.put_bytecode("a", "3.12", {"lamp.py": b"code"})
    assert cache.bytecode("a", "3.12") == {"lamp.py": b"code"}
    assert cache.bytecode("a", "3.13") == {}
    (entry,) = Home(tmp_path).install_cache.iterdir()
    entry.rename(entry.with_name(f"b{entry.name[1:]}"))
    assert cache.bytecode("b", "3.12") == {}


def test_the_least_recently_used_bytecode_gives_way_at_a_quarter_of_the_limit(
    tmp_path: Path,
) -> None:
    cache = InstallCache(tmp_path)
    for wheel in "abc":
        cache.put_bytecode(wheel, "3.12", {"lamp.py": noise(1000)})
    for entry in Home(tmp_path).install_cache.iterdir():
        os.utime(entry, (0, 0))
    cache.bytecode("a", "3.12")
    assert cache.trim(0, 0).bytecode > 3000
    assert 1000 < cache.trim(8000, 0).bytecode < 2000
    assert [wheel for wheel in "abc" if cache.bytecode(wheel, "3.12")] == ["a"]


def test_unpacked_wheels_get_only_what_archives_and_bytecode_leave(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    cache.put_bytecode("a", "3.12", {"lamp.py": noise(1000)})
    for wheel in "abc":
        os.utime(keep(cache, wheel, noise(2000)).parents[1], (0, 0))
    cache.unpacked("b", "copy")
    assert cache.trim(10_000, 2000).unpacked == 6000
    assert cache.trim(10_000, 6000, dry_run=True).unpacked == 2000
    assert cache.size().unpacked == 6000
    cache.trim(10_000, 6000)
    assert [wheel for wheel in "abc" if cache.unpacked(wheel, "copy")] == ["b"]
    assert cache.trim(10_000, 12_000) == cache.size()
    assert not any(cache.unpacked_folder.iterdir())
    assert cache.bytecode("a", "3.12")


def test_what_a_kill_has_left_is_removed_after_a_while(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    (keep(cache, "a").parents[1] / "manifest").write_text("[1, ")
    with cache.temporary_folder() as unfinished:
        cache.trim(0, 0)
        assert list(cache.unpacked_folder.iterdir()) == [unfinished]
        os.utime(unfinished, (0, 0))
        cache.trim(0, 0)
        assert not unfinished.exists()


def test_of_two_installs_that_keep_one_wheel_the_first_wins(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    keep(cache, "a", b"first")
    assert keep(cache, "a", b"second").read_bytes() == b"first"
    assert len(list(cache.unpacked_folder.iterdir())) == 1


def test_gc_obeys_the_limit_and_empties_the_cache(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    cache = InstallCache(home)
    cache.put_bytecode("a", "3.12", {"lamp.py": b"code"})
    small, large = keep(cache, "a"), keep(cache, "b", bytes(3 * 10**6))
    assert "Nothing to remove" in dpip("store", "gc", "--home", str(home)).stdout
    done = dpip("store", "gc", "--home", str(home), DPIP_STORE_SIZE="2MB")
    assert "MB of unpacked wheels" in done.stdout
    assert (small.exists(), large.exists()) == (True, False)
    assert cache.bytecode("a", "3.12")
    done = dpip("store", "gc", "--cache", "--home", str(home))
    assert done.returncode == 0
    assert "of bytecode" in done.stdout
    assert cache.size() == (0, 0)


@pytest.mark.parametrize("is_repaired", [False, True])
def test_verify_finds_an_edit_that_keeps_size_and_time(tmp_path: Path, is_repaired: bool) -> None:
    prepare(home := tmp_path / "home")
    cache = InstallCache(home)
    cache.put_bytecode("a", "3.12", {"lamp.py": b"perhaps compiled from the edit"})
    file, other = keep(cache, "a"), keep(cache, "b")
    before = file.stat()
    file.write_bytes(b"edit")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    verify = ("store", "verify", "--home", str(home))
    assert "2 unpacked wheels: no errors" in dpip(*verify, "--quick").stdout
    assert "1 unpacked wheel: no errors" in dpip(*verify, "b").stdout
    done = dpip(*verify, *["--repair"] * is_repaired)
    assert "a-1.0-py3-none-any.whl: lamp.py has another hash" in done.stdout
    assert (done.returncode, file.exists()) == ((0, False) if is_repaired else (1, True))
    assert known_damage(home) == ([] if is_repaired else ["a-1.0-py3-none-any.whl"])
    assert cache.unpacked("a", "copy") is None
    assert not cache.bytecode("a", "3.12")
    assert other.exists()
    assert known_damage(home) == [], "an install has discarded it"


def known_damage(home: Path) -> list[str]:
    """Return the files that the list of known problems names, as a node would check it."""
    with Databases(home) as databases, opened(home) as archives:
        return [finding.name for finding in forget_mended(databases, archives)]


def test_a_backup_has_none_of_it(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    keep(InstallCache(home), "a")
    done = dpip("node", "backup", str(tmp_path / "backup.tar"), "--home", str(home))
    assert done.returncode == 0, done.stderr
    with tarfile.open(tmp_path / "backup.tar") as backup:
        assert not [name for name in backup.getnames() if "unpacked" in name]


def test_linked_bytecode_goes_with_its_wheel(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    keep(cache := InstallCache(home), "a")
    with cache.adding("a", "3.12") as folder:
        writer = FolderWriter(folder, "a-1.0-py3-none-any.whl")
        writer.add("lamp.pyc", io.BytesIO(b"c"))
        writer.finish()
    assert cache.trim(cache.size().unpacked - 1, 0).unpacked == 0
    assert not list(cache.unpacked_folder.iterdir())


@not_on_windows("files have no owners there")
def test_unpacked_wheels_are_used_only_where_nobody_else_can_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = InstallCache(tmp_path)
    cache.unpacked_folder.mkdir(parents=True)
    assert cache.open_unpacked()
    assert cache.unpacked_folder.stat().st_mode & 0o077 == 0
    assert not InstallCache(tmp_path / "missing" / "home").open_unpacked()
    monkeypatch.setattr("dpip.store.archives.install_cache.user_id", lambda: -1)
    assert not cache.open_unpacked()


def test_bytecode_without_its_checksum_is_not_used(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    cache.put_bytecode("wheel", "python", {"a.py": b"code"})
    (path,) = tmp_path.rglob("wheel-*")
    path.write_bytes(path.read_bytes()[:-4])
    assert cache.bytecode("wheel", "python") == {}
