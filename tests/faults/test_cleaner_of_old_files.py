"""A scratch disk deletes files by their age. A home that is in use keeps its rules and settings."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.home import Home, prepare
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles

DAY = 24 * 3600


def let_days_pass(home: Path, days: int) -> None:
    then = time.time() - days * DAY
    for path in filter(Path.is_file, home.rglob("*")):
        os.utime(path, (then, then))


def delete_files_older_than(home: Path, days: int) -> None:
    for path in filter(Path.is_file, list(home.rglob("*"))):
        if path.stat().st_mtime < time.time() - days * DAY:
            path.unlink()


@pytest.mark.parametrize("used_by", ["a command", "a node that keeps running"])
def test_a_home_in_use_keeps_its_rules_settings_and_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, used_by: str
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(home := tmp_path / "home"))
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        assert dpip("config", "set", "index_url", index.url).returncode == 0
        assert dpip("block", "lamp", "--why", "steals tokens").returncode == 0
        with node(home) as running:
            key = Home(home).owner_key.read_bytes()
            let_days_pass(home, 40)
            if used_by == "a command":
                dpip("resolve", "lamp")
            else:
                running.run_tasks()
        delete_files_older_than(home, 30)
        assert index.url in dpip("config", "get", "index_url").stdout
        assert Home(home).owner_key.read_bytes() == key
        with node(home):
            assert "steals tokens" in dpip("resolve", "lamp").stderr


@pytest.mark.parametrize("marks", [OwnerFiles, ReaderFiles])
def test_private_files_stay_private(tmp_path: Path, marks: type[OwnerFiles | ReaderFiles]) -> None:
    """Each install reads the archive, so the cleaner would leave that, and take only its mark."""
    assert dpip("block", "lamp", "--why", "x", "--home", str(tmp_path)).returncode == 0
    marks(tmp_path).add(sha256 := "a" * 64)
    let_days_pass(tmp_path, 40)
    prepare(tmp_path)
    delete_files_older_than(tmp_path, 30)
    assert sha256 in marks(tmp_path)


@pytest.mark.parametrize(("days_since_mark", "is_edited"), [(0, False), (2, False), (4, True)])
def test_a_shell_can_still_tell_whether_the_settings_were_edited(
    tmp_path: Path, days_since_mark: int, *, is_edited: bool
) -> None:
    home = Home(tmp_path)
    for path, days in {home.config: 3, home.no_rules_mark: days_since_mark}.items():
        path.touch()
        os.utime(path, (then := time.time() - days * DAY - 60, then))
    prepare(tmp_path)
    assert (home.config.stat().st_mtime_ns > home.no_rules_mark.stat().st_mtime_ns) == is_edited
