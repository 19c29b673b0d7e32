"""Uploads are out of the cache's reach, and their loss is noticed."""

from __future__ import annotations

import asyncio
import errno
import json
import shutil
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.contract.make_home import fetch
from tests.ipfs.s3 import s3_server
from tests.lib.nodes import dpip, node
from tests.lib.stand_ins import recorded_calls, rows_read
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel
from tests.store.homes import ACME, add_to_cache, add_uploads, erase_page_with, file_of, flip_a_bit

from dpip.archives import LocalArchives, StoredArchive
from dpip.ipfs import disk
from dpip.simple.upload import FileExists
from dpip.store.archives.content_store import open_local_uploads, opened
from dpip.store.bucket import connect
from dpip.store.checks.home_check import check_home
from dpip.store.checks.rebuild import compute_missing_cids
from dpip.store.databases import Databases
from dpip.store.state.state import State, StateLost
from dpip.store.stores import Stores

GC = ("store", "gc", "--cache", "--grace", "0")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    return add_uploads(tmp_path / "home", ACME)


def metrics_of(url: str) -> list[str]:
    with urllib.request.urlopen(f"{url}/metrics") as response:
        return str(response.read().decode()).splitlines()


def test_code_that_forgets_to_spare_an_upload_cannot_remove_it(home: Path) -> None:
    with opened(home) as archives:
        archives.add(ACME.sha256)
        disk.trim(archives, 0, keep=-1)
        disk.enforce_limit(archives, 1, keep=-1, grace=0)
        archives.remove(ACME.sha256)
        archives.files.delete(ACME.sha256)
    assert file_of(home, ACME).read_bytes() == ACME.content


def test_an_upload_outlasts_the_cached_file_with_the_same_bytes(tmp_path: Path) -> None:
    add_to_cache(tmp_path, ACME)
    add_uploads(tmp_path, ACME)
    assert dpip(*GC, "--home", str(tmp_path)).returncode == 0
    assert file_of(tmp_path, ACME).is_relative_to(tmp_path / "uploads")


@pytest.mark.parametrize("command", [f"delete {ACME.filename}", "give-back acme --delete"])
def test_a_deleted_upload_becomes_a_cached_file(home: Path, command: str) -> None:
    assert dpip("private", *command.split()).returncode == 0
    assert file_of(home, ACME).is_relative_to(home / "archives")
    assert dpip(*GC).returncode == 0
    assert not list(home.rglob(ACME.filename))


def test_unlisted_uploads_are_found_without_opening_the_listed_ones(home: Path) -> None:
    older, tool = (home / "state.db").read_bytes(), wheel("tool", "1.0")
    add_uploads(home, tool)
    (home / "state.db").write_bytes(older)
    with (
        Databases(home) as databases,
        recorded_calls(LocalArchives, "find") as searches,
    ):
        unlisted = open_local_uploads(databases.home).unlisted(databases.state)
    assert [file.filename for file in unlisted] == [tool.filename]
    assert len(searches) == 1


def test_a_refused_upload_leaves_no_file(home: Path) -> None:
    with pytest.raises(FileExists):
        add_uploads(home, wheel("acme", "1.0", size=10))
    assert file_of(home, ACME).read_bytes() == ACME.content
    assert dpip("store", "verify").returncode == 0


def test_a_home_with_uploads_never_gets_an_empty_state(home: Path) -> None:
    for path in home.glob("state.*"):
        path.unlink()
    with pytest.raises(StateLost):
        Databases(home)


@pytest.mark.parametrize("options", ["", "--quick", "--repair", "acme"])
def test_verify_reports_a_lost_upload_that_the_cache_knows_nothing_of(
    home: Path, options: str
) -> None:
    file_of(home, ACME).unlink()
    (home / "cache.db").unlink()
    done = dpip("store", "verify", *options.split())
    assert done.returncode == 1
    assert f"lost-upload: {ACME.filename}: the uploaded file is missing" in done.stdout
    assert "upload the same file again" in done.stderr


def test_a_new_catalog_keeps_the_record_of_a_damaged_upload(home: Path) -> None:
    flip_a_bit(file_of(home, ACME))
    (home / "cache.db").unlink()
    with Stores(home) as stored:
        asyncio.run(compute_missing_cids(stored.catalog, stored.contents.files))
        assert stored.catalog.archive(ACME.sha256) is not None


@pytest.mark.parametrize(("number", "is_lost"), [(errno.EMFILE, False), (errno.EIO, True)])
def test_a_lack_of_file_descriptors_is_no_loss(
    home: Path, monkeypatch: pytest.MonkeyPatch, number: int, *, is_lost: bool
) -> None:
    def fail(_: StoredArchive) -> str:
        raise OSError(number, "cannot read")

    with Stores(home) as stored:
        monkeypatch.setattr(StoredArchive, "hash", fail)
        checked = check_home(stored.state, stored.uploads)
        assert bool(checked.lost) == bool(stored.state.lost_uploads()) == is_lost
        assert bool(checked.unchecked) != is_lost


def test_a_cached_copy_repairs_an_upload(home: Path) -> None:
    path = file_of(home, ACME)
    flip_a_bit(path)
    add_to_cache(home, ACME)
    assert dpip("store", "verify").returncode == 0
    assert path.read_bytes() == ACME.content


@pytest.mark.process
@pytest.mark.parametrize("accident", [Path.unlink, flip_a_bit])
def test_a_known_loss_shows_until_the_file_is_back(
    home: Path, accident: Callable[[Path], None]
) -> None:
    path = file_of(home, ACME)
    accident(path)
    assert dpip("store", "verify").returncode == 1
    doctor = dpip("doctor")
    assert doctor.returncode == 1
    assert f"problem: 1 lost upload: {ACME.filename}" in doctor.stdout
    dpip("node", "stop")
    with node(home, "--offline") as running:
        assert "dpip_lost_uploads 1.0" in metrics_of(running.url)
        assert (
            f"status: damaged\n  uploads: 1 lost upload: {ACME.filename}" in dpip("status").stdout
        )
        path.write_bytes(ACME.content)
        assert "status: ok" in dpip("status").stdout
        assert "dpip_lost_uploads 0.0" in metrics_of(running.url)


@pytest.mark.process
def test_a_running_node_notices_losses_by_itself(home: Path) -> None:
    with node(home, "--offline") as running:
        file_of(home, ACME).unlink()
        running.run_tasks("check of the home")
        assert {"dpip_lost_uploads 1.0", "dpip_state_damaged 0.0"} <= set(metrics_of(running.url))
        (home / "state.db").rename(home.parent / "state.db")
        running.run_tasks("check of the home")
        assert "dpip_state_damaged 1.0" in metrics_of(running.url)
        assert json.loads(dpip("status", "--json").stdout)["problems"][0]["part"] == "state"


@pytest.mark.process
@pytest.mark.parametrize("command", ["store verify", "node run --port 0", "doctor"])
def test_damage_deep_in_the_state_is_found(home: Path, command: str) -> None:
    add_uploads(home, *(wheel("acme", f"2.{number}") for number in range(10, 50)))
    erase_page_with(home / "state.db", b"Version: 2.49")
    Databases(home).close()
    done = dpip(*command.split())
    assert done.returncode
    assert "dpip node recover" in done.stdout + done.stderr


@pytest.mark.full
def test_uploads_in_a_bucket_are_kept_apart_and_backed_up(tmp_path: Path, home: Path) -> None:
    newer, backup = wheel("acme", "2.0"), str(tmp_path / "backup.tar")
    key = f"uploads/{newer.sha256}/archive"
    with s3_server(tmp_path / "s3") as server:
        url = server.bucket("team")
        assert dpip("config", "set", "archive_url", url).returncode == 0
        with node(home, "--offline") as running:
            assert upload(running, token(running), newer)[0] == 200
            assert not list(home.rglob(newer.filename))
            assert dpip(*GC).returncode == 0
            assert fetch(running.url, "acme") == newer.content
        connect(url).delete(key)
        assert "lost-upload: acme-2.0" in dpip("store", "verify").stdout
        connect(url).put(key, newer.content)
        assert dpip("node", "backup", backup).returncode == 0

        server.stop()
        assert "is not replaced" in dpip("node", "backup", backup).stderr
        with Databases(home) as databases:
            assert not databases.state.lost_uploads(), "an outage is no loss"
        shutil.rmtree(home)
        assert dpip("node", "restore", backup).returncode == 0
        with node(home, "--offline") as running:
            assert fetch(running.url, "acme") == newer.content


@pytest.mark.process
def test_a_resolve_does_not_pass_over_a_lost_wheel(home: Path) -> None:
    newer = wheel("acme", "2.0")
    file_of(add_uploads(home, newer), newer).unlink()
    with node(home, "--offline") as running:
        assert "acme==2.0" in dpip("resolve", "acme", "-i", f"{running.url}/simple/").stdout


def test_a_check_holds_one_batch_of_uploads_and_misses_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.store.state.state.UPLOADS_AT_ONCE", 1)
    add_uploads(tmp_path, *(builds := [wheel("acme", f"1.{number}") for number in range(3)]))
    file_of(tmp_path, builds[-1]).unlink()
    with Databases(tmp_path) as databases, rows_read(State, "read") as rows:
        held: list[int] = []
        store = open_local_uploads(databases.home)
        result = check_home(databases.state, store, progress=lambda *_: held.append(len(rows)))
    assert [each.filename for each in result.lost] == [builds[-1].filename]
    assert [count - held[0] for count in held] == [0, 1, 2]
