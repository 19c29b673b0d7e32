"""A mirror through the days: releases with new dependencies, yanks, and a restore."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.mirror.syncing import sync
from tests.features.published.following.commands import run
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.features.mirror import mirror
from dpip.ipfs import disk
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.process
DAY = 86400


@pytest.fixture
def index(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as made:
        made.add("lamp", wheel("lamp", "1.0"))
        monkeypatch.setenv("DPIP_INDEX_URL", made.url)
        yield made


def listed(home: Path, name: str = "lamp") -> list[str]:
    """Return the versions on a page; those that are yanked have a question mark."""
    with Databases(home) as databases:
        page = databases.catalog.project(name)
        files = page.files if page else ()
        return sorted(x.filename.split("-")[1] + "?" * (x.yanked is not None) for x in files)


def days_later(days: float):
    now = time.time
    return patch("time.time", lambda: now() + days * DAY)


def test_a_release_that_drops_out_stays_for_a_month(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("lamp", wheel("lamp", "0.9"))
    mirror.write(tmp_path, {"allow": ["lamp"], "latest": 1})
    sync(tmp_path, index)
    index.add("lamp", wheel("lamp", "2.0"))
    assert sync(tmp_path, index)[0].changes == ["lamp: added 2.0"]
    # A cache in front of the index sends its earlier page once more.
    index.switches.serial, newest = 999, index.projects["lamp"].pop()
    assert not sync(tmp_path, index)[1].complete
    index.switches.serial = 1001
    index.add("lamp", newest)
    with days_later(29):
        index.add("lamp", wheel("lamp", "3.0"))
        sync(tmp_path, index)
        assert listed(tmp_path) == ["1.0", "2.0", "3.0"]
    with days_later(31):
        assert sync(tmp_path, index)[1].complete
        assert listed(tmp_path) == ["2.0", "3.0"]
        mirror.write(tmp_path, {"allow": ["lamp"], "latest": 1, "keep": "0"})
        sync(tmp_path, index)
    assert listed(tmp_path) == ["3.0"]


def test_a_yanked_release_stays_marked_and_a_deleted_one_goes(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("lamp", wheel("lamp", "2.0"))
    mirror.write(tmp_path, {"allow": ["lamp"], "latest": 1})
    sync(tmp_path, index)
    index.projects["lamp"][-1] = wheel("lamp", "2.0", yanked="broken")
    assert sync(tmp_path, index)[0].changes == ["lamp: added 1.0; yanked 2.0"]
    assert listed(tmp_path) == ["1.0", "2.0?"]
    del index.projects["lamp"][-1]
    sync(tmp_path, index)
    assert listed(tmp_path) == ["1.0"]


def test_a_release_comes_with_its_dependencies_or_not_at_all(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("desk", wheel("desk", "1.0"))
    index.add("wick", wheel("wick", "1.0"))
    mirror.write(tmp_path, {"allow": ["lamp", "desk"], "with-dependencies": True, "latest": 1})
    sync(tmp_path, index)
    index.add("lamp", wheel("lamp", "2.0", requires=["wick"]))
    index.add("desk", wheel("desk", "2.0", requires=["wick>5"]))
    assert sync(tmp_path, index)[1].complete
    assert [listed(tmp_path, x) for x in ("lamp", "wick", "desk")] == [
        ["1.0", "2.0"],
        ["1.0"],
        ["1.0"],
    ]
    index.add("lamp", wheel("lamp", "3.0"))
    sync(tmp_path, index)
    assert listed(tmp_path, "wick") == ["1.0"]
    mirror.write(tmp_path, {**mirror.read(tmp_path).table, "sdists": False})
    sync(tmp_path, index)
    assert listed(tmp_path, "wick") == ["1.0"]
    with days_later(31):
        sync(tmp_path, index)
        assert (listed(tmp_path), listed(tmp_path, "wick")) == (["3.0"], [])


def test_a_failure_has_the_explanation_of_the_resolver(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("desk", wheel("desk", "1.0", requires=["lamp>5"]))
    mirror.write(tmp_path, {"allow": ["desk"], "with-dependencies": True})
    [problem] = sync(tmp_path, index)[1].problems
    assert "lamp>5" in problem


def test_what_only_another_platform_needs_is_mirrored_or_named(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    windows = [f"{name}; sys_platform == 'win32'" for name in ("colors", "registry")]
    index.add("desk", wheel("desk", "1.0", requires=windows))
    index.add("colors", wheel("colors", "1.0"))
    index.add(
        "registry",
        replace(wheel("registry", "1.0"), filename="registry-1.0-py3-none-win_amd64.whl"),
    )
    mirror.write(tmp_path, {"allow": ["desk"], "with-dependencies": True, "platforms": ["linux"]})
    assert sync(tmp_path, index)[1].complete
    assert (listed(tmp_path, "colors"), listed(tmp_path, "registry")) == (["1.0"], [])
    assert (
        'lack registry; to mirror those, set `platforms = ["linux", "windows"]`'
        in capsys.readouterr().err
    )


def test_a_file_is_split_only_when_its_complete_copy_goes(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("lamp", large := wheel("lamp", "2.0", size=300_000))
    run(tmp_path, "mirror", "init", "--allow", "lamp", "--publish", "self")
    sync(tmp_path, index)
    with opened(tmp_path) as archives:
        assert [each.recipe for each in archives.listing()] == [None, None]
        assert disk.trim(archives, 2**30, keep=0, split=True).dropped == 0
        assert disk.store_size(archives) < 1.1 * len(large.content)
        assert disk.trim(archives, 0, keep=-10, split=True).dropped == 2
    run(tmp_path, "store", "gc", "--grace", "0")
    run(tmp_path, "store", "verify")
    with opened(tmp_path) as archives, archives.open(large.sha256).open() as rebuilt:
        assert rebuilt.read() == large.content


def test_a_backup_has_the_list_of_projects(index: FixtureIndex, tmp_path: Path) -> None:
    home, folder = tmp_path / "home", tmp_path / "lists"
    folder.mkdir()
    (folder / "all.txt").write_text("-r more.txt\n")
    (folder / "more.txt").write_text("lamp\n")
    run(home, "mirror", "init", "-r", str(folder / "all.txt"))
    sync(home, index)
    run(home, "node", "backup", str(tmp_path / "backup.tar"))
    shutil.rmtree(folder)
    run(tmp_path / "restored", "node", "restore", str(tmp_path / "backup.tar"))
    index.add("lamp", wheel("lamp", "2.0"))
    for _ in range(2):
        assert sync(tmp_path / "restored", index)[1].complete
    assert listed(tmp_path / "restored") == ["1.0", "2.0"]


def test_a_home_that_serves_installs_becomes_a_mirror_only_on_request(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lamp = wheel("lamp", "1.0")
    with node(tmp_path) as running:
        running.ask("/simple/lamp/")
        assert running.ask(f"/files/{lamp.sha256}/{lamp.filename}").status == 200
    run(tmp_path, "mirror", "init", "--allow", "desk", code=2)
    assert "until you delete its mirror.toml" in capsys.readouterr().err
    assert not (tmp_path / "mirror.toml").exists()
    run(tmp_path, "mirror", "init", "--allow", "desk", "--yes")
    run(tmp_path, "mirror", "init", "--allow", "lamp")
