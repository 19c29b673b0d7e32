from __future__ import annotations

import os
from pathlib import Path

from tests.node.nodes import dpip
from tests.simple.fixture_index import noise

from dpip.home import Home, prepare
from dpip.store.archives.bytecode import BytecodeStore


def test_an_entry_is_for_one_wheel_and_one_python(tmp_path: Path) -> None:
    store = BytecodeStore(tmp_path)
    store.put("a", "3.12", {"lamp.py": b"code"})
    assert store.get("a", "3.12") == {"lamp.py": b"code"}
    assert store.get("a", "3.13") == {}
    (entry,) = Home(tmp_path).bytecode.iterdir()
    entry.rename(entry.with_name(f"b{entry.name[1:]}"))
    assert store.get("b", "3.12") == {}


def test_the_least_recently_used_give_way_at_a_quarter_of_the_limit(tmp_path: Path) -> None:
    store = BytecodeStore(tmp_path)
    for wheel in "abc":
        store.put(wheel, "3.12", {"lamp.py": noise(1000)})
    for entry in Home(tmp_path).bytecode.iterdir():
        os.utime(entry, (0, 0))
    store.get("a", "3.12")
    assert store.trim(0) > 3000
    assert 1000 < store.trim(8000) < 2000
    assert [wheel for wheel in "abc" if store.get(wheel, "3.12")] == ["a"]


def test_emptying_the_cache_deletes_the_bytecode(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    BytecodeStore(home).put("a", "3.12", {"lamp.py": b"code"})
    assert dpip("store", "gc", "--home", str(home)).returncode == 0
    assert BytecodeStore(home).get("a", "3.12")
    done = dpip("store", "gc", "--cache", "--home", str(home))
    assert done.returncode == 0
    assert "of bytecode" in done.stdout
    assert not BytecodeStore(home).get("a", "3.12")
