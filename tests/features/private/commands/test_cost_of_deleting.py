"""A deletion costs as much as its own files need, whatever else has been uploaded."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.lib.nodes import LocalNode, dpip
from tests.lib.stand_ins import raising, recorded_calls, rows_read
from tests.lib.wheels import Archive, wheel

from dpip.features.private import changes
from dpip.store.archives.content_store import open_uploads
from dpip.store.archives.uploads import UploadStore
from dpip.store.databases import Databases
from dpip.store.state.state import State


def add(home: Path, name: str, count: int) -> list[Archive]:
    builds = [wheel(name, f"1.{number}") for number in range(count)]
    with Databases(home) as databases:
        for build in builds:
            (path := home.parent / build.filename).write_bytes(build.content)
            changes.add_upload(databases, str(path), name, build.filename, build.sha256)
    return builds


def delete(home: Path, *arguments: str) -> int:
    """Run the command, and return how many rows it and the node have read."""
    with rows_read(State, "read") as rows:
        done = dpip("private", "delete", *arguments, "--home", str(home))
    assert done.returncode == 0, done.stderr
    return len(rows)


@pytest.mark.process
def test_the_files_of_other_projects_are_not_read(running_node: LocalNode) -> None:
    home, counts = running_node.home, []
    for name in ("one", "two"):
        add(home, name, 2)
    for name, others in (("one", 1), ("two", 6)):
        add(home, "nightly", others)
        counts.append(delete(home, f"{name}==1.0"))
        assert running_node.ask(f"/simple/{name}/").json()["versions"] == ["1.1"]
    assert counts[0] == counts[1]


def test_sparing_releases_reads_no_uploads_or_blocks_of_other_projects(tmp_path: Path) -> None:
    home, counts = tmp_path / "home", []
    for name in ("one", "two", "nightly"):
        add(home, name, 3)
    for name, others in (("one", 4), ("two", 9)):
        add(home, "nightly", others)
        blocks = (f"{name}==1.2", *(f"malware{number}" for number in range(others)))
        assert dpip("block", *blocks, "--why", "steals", "--home", str(home)).returncode == 0
        counts.append(delete(home, name, "--keep", "1"))
        with Databases(home) as databases:
            left = [each.filename for each in databases.state.each_listed_upload([name])]
        assert wheel(name, "1.1").filename in left, "a blocked release does not count as kept"
        assert wheel(name, "1.0").filename not in left
    assert counts[0] == counts[1]


def test_many_files_are_one_transaction_and_are_moved_in_turns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.store.state.sql.AT_ONCE", 5)
    monkeypatch.setattr(changes, "RELEASE_SECONDS", 0)
    *old, kept = add(home := tmp_path / "home", "nightly", 12)
    with recorded_calls(State, "transaction") as transactions:
        delete(home, "nightly", "--keep", "1")
    assert len(transactions) == 1
    store = open_uploads(home)
    assert [file.sha256 for file in store] == [kept.sha256]
    assert {file.sha256 for file in store.cache} == {build.sha256 for build in old}


def test_the_files_of_a_killed_deletion_are_moved_later(tmp_path: Path) -> None:
    [build] = add(home := tmp_path / "home", "nightly", 1)
    with Databases(home) as databases:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(UploadStore, "release", raising(SystemExit(9)))
            with pytest.raises(SystemExit):
                changes.delete_files(databases, [build.filename], "me")
        store = open_uploads(home)
        store.release_deleted(databases.state)
    assert (list(store), [file.sha256 for file in store.cache]) == ([], [build.sha256])


def test_gc_frees_the_files_of_a_killed_deletion(tmp_path: Path) -> None:
    *old, kept = add(home := tmp_path / "home", "nightly", 3)
    with Databases(home) as databases, pytest.MonkeyPatch.context() as patch:
        patch.setattr(UploadStore, "release", raising(SystemExit(9)))
        with pytest.raises(SystemExit):
            changes.delete_files(databases, [build.filename for build in old], "me")
    assert dpip("store", "gc", "--cache", "--grace", "0", "--home", str(home)).returncode == 0
    assert [file.sha256 for file in open_uploads(home).with_cache()] == [kept.sha256]
