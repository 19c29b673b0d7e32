from __future__ import annotations

import sqlite3
import subprocess
import sys
import threading
import time
from contextlib import closing
from pathlib import Path

import pytest

from dpip.resolver.fetch.cache import CachedPage, ResolveCache

pytestmark = pytest.mark.process

PAGE = CachedPage('"tag"', None, 50.0, b"digest", b"record")


def test_cache_persists_between_runs(tmp_path: Path) -> None:
    path = tmp_path / "facts.sqlite"
    store = ResolveCache(path)
    store.put_page("url", PAGE)
    store.put_metadata("key", b"record")
    store.refresh_page("url", 99.0)
    store.close()
    again = ResolveCache(path)
    assert again.page("url") == PAGE._replace(fresh_until=99.0)
    assert again.metadata("key") == b"record"
    assert again.page("other") is None
    again.close()


@pytest.mark.parametrize("damage", ["garbage", "truncated", "overwritten"])
def test_damaged_cache_is_replaced_with_a_warning(tmp_path: Path, damage: str) -> None:
    path = tmp_path / "facts.sqlite"
    store = ResolveCache(path)
    for number in range(500):
        store.put_metadata(str(number), b"x" * 500)
    store.close()
    data = bytearray(path.read_bytes())
    if damage == "garbage":
        data = bytearray(b"this is no database" * 100)
    elif damage == "truncated":
        del data[len(data) // 2 :]
    else:
        data[4096:] = b"\xff" * (len(data) - 4096)
    path.write_bytes(data)
    said: list[str] = []
    store = ResolveCache(path, warn=said.append)
    for number in range(500):
        assert store.metadata(str(number)) in {None, b"x" * 500}
    store.put_metadata("new", b"fact")
    assert store.metadata("new") == b"fact"
    store.close()
    assert len(said) == 1
    assert said[0].startswith("the cache was damaged")
    assert "\n" not in said[0]
    assert list(tmp_path.glob("*.damaged-*"))


def test_unwritable_directory_does_not_fail(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    said: list[str] = []
    store = ResolveCache(tmp_path / "file" / "facts.sqlite", warn=said.append)
    store.put_metadata("key", b"record")
    assert store.metadata("key") == b"record"
    store.close()
    assert len(said) == 1


WRITER = """
import sys
from pathlib import Path
from dpip.resolver.fetch.cache import ResolveCache
store = ResolveCache(Path(sys.argv[1]))
for number in range(300):
    store.put_metadata(f"{sys.argv[2]} {number}", sys.argv[2].encode())
store.close()
"""


def test_many_processes_write_at_once(tmp_path: Path) -> None:
    path = tmp_path / "facts.sqlite"
    running = [
        subprocess.Popen(
            [sys.executable, "-c", WRITER, path, name], stderr=subprocess.PIPE, text=True
        )
        for name in "abcd"
    ]
    for process in running:
        _, said = process.communicate(timeout=60)
        assert (process.returncode, said) == (0, "")
    store = ResolveCache(path)
    assert all(store.metadata(f"{n} {i}") == n.encode() for n in "abcd" for i in range(300))
    store.close()


def test_a_cache_that_another_process_is_creating_is_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "facts.sqlite"
    with closing(sqlite3.connect(path)) as other, monkeypatch.context() as patch:
        other.execute("BEGIN IMMEDIATE")
        patch.setattr(time, "sleep", lambda _: other.rollback())
        store = ResolveCache(path)
    store.put_metadata("key", b"record")
    store.close()
    with closing(ResolveCache(path)) as again:
        assert again.metadata("key") == b"record"


def test_killed_run_leaves_a_usable_cache(tmp_path: Path) -> None:
    path = tmp_path / "facts.sqlite"
    code = WRITER.replace("store.close()", "import os; os.kill(os.getpid(), 9)")
    done = subprocess.run([sys.executable, "-c", code, path, "a"], check=False, timeout=60)
    assert done.returncode != 0
    store = ResolveCache(path, warn=pytest.fail)
    assert store.metadata("a 0") == b"a"
    store.close()


def test_threads_share_a_cache_and_may_write_after_close(tmp_path: Path) -> None:
    store = ResolveCache(tmp_path / "facts.sqlite", warn=pytest.fail)

    def write(name: str) -> None:
        for number in range(200):
            store.put_metadata(f"{name} {number}", b"fact")
            store.metadata(f"{name} {number - 1}")

    threads = [threading.Thread(target=write, args=(str(n),)) for n in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    store.close()
    store.put_metadata("late", b"fact")
    assert store.metadata("late") is None
