from __future__ import annotations

import contextlib
import os
import tarfile
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.systems import not_on_windows
from tests.lib.wheels import noise
from tests.store.archives.cache_entries import write_entry

from dpip.home import Home, prepare
from dpip.store.archives.content_store import opened
from dpip.store.archives.install_cache import InstallCache
from dpip.store.checks.damage import forget_mended
from dpip.store.databases import Databases


def keep(cache: InstallCache, wheel: str, content: bytes = b"code") -> Path:
    """Add a prepared wheel of the project `wheel`, and return its only file."""
    assert cache.open_prepared()
    with cache.temporary_folder() as folder:
        write_entry(folder, wheel, {"lamp.py": content})
        with contextlib.suppress(OSError):
            cache.add(wheel, folder)
    return cache.prepared_folder / wheel / "0"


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


def test_prepared_wheels_get_only_what_archives_and_bytecode_leave(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    cache.put_bytecode("a", "3.12", {"lamp.py": noise(1000)})
    for wheel in "abc":
        os.utime(keep(cache, wheel, noise(2000)).parent, (0, 0))
    cache.prepared("b")
    assert 6000 < cache.trim(10_000, 2000).prepared < 7000
    assert 2000 < cache.trim(10_000, 6000, dry_run=True).prepared < 3000
    assert cache.size().prepared > 6000
    cache.trim(10_000, 6000)
    assert [wheel for wheel in "abc" if cache.prepared(wheel)] == ["b"]
    assert cache.trim(10_000, 12_000) == cache.size()
    assert not any(cache.prepared_folder.iterdir())
    assert cache.bytecode("a", "3.12")


def test_what_a_kill_has_left_is_removed_after_a_while(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    (keep(cache, "a").parent / "manifest").write_text("[1, ")
    with cache.temporary_folder() as unfinished:
        cache.trim(0, 0)
        assert list(cache.prepared_folder.iterdir()) == [unfinished]
        os.utime(unfinished, (0, 0))
        cache.trim(0, 0)
        assert not unfinished.exists()


def test_of_two_installs_that_keep_one_wheel_the_first_wins(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    keep(cache, "a", b"first")
    assert keep(cache, "a", b"second").read_bytes() == b"first"
    assert len(list(cache.prepared_folder.iterdir())) == 1


def test_gc_obeys_the_limit_and_empties_the_cache(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    cache = InstallCache(home)
    cache.put_bytecode("a", "3.12", {"lamp.py": b"code"})
    small, large = keep(cache, "a"), keep(cache, "b", bytes(3 * 10**6))
    assert "Nothing to remove" in dpip("store", "gc", "--home", str(home)).stdout
    done = dpip("store", "gc", "--home", str(home), DPIP_STORE_SIZE="2MB")
    assert "MB of prepared wheels" in done.stdout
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
    file, other = keep(cache, "a"), keep(cache, "b")
    before = file.stat()
    file.write_bytes(b"edit")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    verify = ("store", "verify", "--home", str(home))
    assert "2 prepared wheels: no errors" in dpip(*verify, "--quick").stdout
    assert "1 prepared wheel: no errors" in dpip(*verify, "b").stdout
    done = dpip(*verify, *["--repair"] * is_repaired)
    assert "a-1.0-py3-none-any.whl: lamp.py has another hash" in done.stdout
    assert (done.returncode, file.exists()) == ((0, False) if is_repaired else (1, True))
    assert known_damage(home) == ([] if is_repaired else ["a-1.0-py3-none-any.whl"])
    assert cache.prepared("a") is None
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
        assert not [name for name in backup.getnames() if "prepared" in name]


def test_entries_of_older_versions_count_as_missing_and_gc_removes_them(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    cache = InstallCache(home)
    keep(cache, "a")
    (old := Home(home).install_cache / "unpacked").mkdir()
    (old / "b.seen").touch()
    (old / "b").mkdir()
    (old / "b/manifest").write_text('[2, "b-1.0-py3-none-any.whl", 0, 0]\n{}\n')
    (old_bytecode := old.with_name("b-0123456789abcdef")).write_bytes(b"code")
    cache.put_bytecode("a", "cpython", {"a.py": b"code"})
    assert cache.prepared("b") is None
    assert "1 prepared wheel: no errors" in dpip("store", "verify", "--home", str(home)).stdout
    assert dpip("store", "gc", "--home", str(home)).returncode == 0
    assert not old.exists()
    assert not old_bytecode.exists()
    assert cache.bytecode("a", "cpython")
    assert cache.prepared("a")


@not_on_windows("files have no owners there")
def test_prepared_wheels_are_used_only_where_nobody_else_can_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = InstallCache(tmp_path)
    cache.prepared_folder.mkdir(parents=True)
    assert cache.open_prepared()
    assert cache.prepared_folder.stat().st_mode & 0o077 == 0
    assert not InstallCache(tmp_path / "missing" / "home").open_prepared()
    monkeypatch.setattr("dpip.store.archives.install_cache.user_id", lambda: -1)
    assert not cache.open_prepared()


def test_bytecode_without_its_checksum_is_not_used(tmp_path: Path) -> None:
    cache = InstallCache(tmp_path)
    cache.put_bytecode("wheel", "python", {"a.py": b"code"})
    (path,) = tmp_path.rglob("wheel-*")
    path.write_bytes(path.read_bytes()[:-4])
    assert cache.bytecode("wheel", "python") == {}
