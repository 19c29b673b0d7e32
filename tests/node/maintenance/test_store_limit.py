"""The limit of a node's store: its default, when it is enforced, and what the owner is told."""

from __future__ import annotations

import asyncio
import hashlib
import os
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from operator import methodcaller
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.cli.commands.store.stored_files import FETCHED, UPLOADED, store
from tests.features.peers.transfer.lab import CountingIndex
from tests.features.prefetch.reading.first_step import read
from tests.lib.nodes import node
from tests.lib.timeouts import expiring, patient
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.cli.commands.status import _store_field
from dpip.features.prefetch.fetching.protection import protect_files
from dpip.features.prefetch.planning.plan import Plan
from dpip.home import Home
from dpip.ipfs.disk import size_limit
from dpip.node.maintenance import worker
from dpip.node.maintenance.default_limit import limit_in_force
from dpip.node.maintenance.schedule import StoreMaintenance
from dpip.resolver.search.facts import CandidateFile
from dpip.settings import Settings
from dpip.simple.model import File, Project
from dpip.store.archives import partial_and_metadata
from dpip.store.archives.content_store import Limit, maintain, opened
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.archives.partial_files import delete_partial_files
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.databases import Databases

GB = 10**9


@pytest.mark.parametrize(
    ("settings", "stored", "free", "total", "limit"),
    [
        pytest.param({}, 3, 200, 500, 50, id="laptop"),
        pytest.param({}, 30, 6, 500, 18, id="laptop that fills up"),
        pytest.param({}, 3, 0, 500, 1.5, id="full disk"),
        pytest.param({}, 0, 25, 32, 10, id="small disk"),
        pytest.param({}, 0, 1, 1, 0.8, id="tiny disk"),
        pytest.param({"host": "0.0.0.0"}, 30, 60, 100, 70, id="server"),
        pytest.param({"allowed_hosts": ("a.example",)}, 0, 900, 4000, 450, id="behind a proxy"),
        pytest.param({"offline": True}, 3, 0, 500, 0, id="offline"),
        pytest.param({"archive_url": "s3://bucket"}, 3, 0, 500, 0, id="object store"),
        pytest.param({"store_size": 0}, 3, 0, 500, 0, id="turned off"),
        pytest.param({"store_size": 70 * GB}, 3, 0, 500, 70, id="chosen"),
    ],
)
def test_the_limit_suits_the_machine(
    tmp_path: Path, settings: dict[str, Any], *, stored: int, free: int, total: int, limit: float
) -> None:
    disk = {"stored": stored * GB, "free": free * GB, "total": total * GB}
    assert limit_in_force(Settings(home=tmp_path, **settings), **disk) == limit * GB


def catalog_with(totals: dict[str, int]) -> Any:
    """Return a catalog that has only these totals, and no count of additions."""
    return SimpleNamespace(
        totals=lambda: {"metadata_bytes": 0} | totals, additions=lambda: 0, stored_absences=0
    )


@pytest.mark.parametrize("options", [{"host": "0.0.0.0"}, {"offline": True}])
def test_a_large_store_survives_a_start_without_the_earlier_options(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]
) -> None:
    (tmp_path / "archives").mkdir()

    def limit_of_round(size: int, **given: Any) -> int:
        """Start a node with a store of some gigabytes, alone on a disk of 500."""
        disk, limits = (500 * GB, size * GB, (500 - size) * GB), []
        monkeypatch.setattr("shutil.disk_usage", lambda _: disk)
        totals = {"archives": 1, "archive_bytes": size * GB}
        settings = Settings(home=tmp_path, timeouts=patient(quiet_store=0), **given)
        maintenance = StoreMaintenance(settings, catalog_with(totals))

        async def run_round(limit: int) -> dict[str, int]:
            limits.append(limit)
            return {"size": size * GB, "protected": 0, "removed": 0}

        monkeypatch.setattr(maintenance, "_round", run_round)
        asyncio.run(maintenance.run_if_due())
        return limits[0] // GB

    limit_of_round(30, **options)
    assert [limit_of_round(60), limit_of_round(60)] == [50, 50], "it is still a laptop"
    limit_of_round(200, **options)
    assert [limit_of_round(200), limit_of_round(200)] == [400, 400]
    limit_of_round(30)
    assert limit_of_round(30) == 50


def test_a_mirror_keeps_its_files_whatever_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mirrored, of_extra_index = FETCHED, UPLOADED
    for archive in (mirrored, of_extra_index):
        store(tmp_path, archive, "upstream")
    OwnerFiles(tmp_path).add(of_extra_index.sha256)
    (tmp_path / "mirror.toml").touch()
    assert limit_in_force(Settings(home=tmp_path), stored=GB, free=0, total=GB) == 0
    with Databases(tmp_path) as databases, opened(tmp_path) as archives:
        maintain(archives, GB)
        later = archives.store.clock() + 86400
        monkeypatch.setattr(archives.store, "clock", lambda: later)
        done = maintain(archives, GB, limit=Limit(databases, 1))
        assert [archive.filename for archive in archives.listing()] == [mirrored.filename]
    assert done.protected == len(mirrored.content)


def test_a_round_that_has_begun_spares_what_a_prefetch_finds_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "requirements.txt").write_text("demo\n")
    tasks = read([tmp_path / "requirements.txt"])
    plans = [Plan(other_files=(CandidateFile(FETCHED.filename, "", "wheel"),)) for _ in tasks]
    for archive in (FETCHED, UPLOADED):
        store(tmp_path, archive, "upstream")
    with Databases(tmp_path) as databases, opened(tmp_path) as archives:
        maintain(archives, GB)
        with archives.store.index.write() as index:
            index.execute("UPDATE archives SET used = 1")
        enforce = size_limit.enforce_limit

        def after_prefetch(*arguments: Any, **options: Any) -> size_limit.LimitResult:
            protect_files(tmp_path, tasks, plans, is_final=True)
            return enforce(*arguments, **options)

        monkeypatch.setattr("dpip.ipfs.disk.enforce_limit", after_prefetch)
        maintain(archives, GB, limit=Limit(databases, 1))
        assert [archive.filename for archive in archives.listing()] == [FETCHED.filename]


def test_the_limit_is_that_of_the_disk_with_the_archives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (archives := tmp_path / "archives").mkdir()
    disks = {tmp_path: (20 * GB, 19 * GB, GB), archives: (1000 * GB, 0, 1000 * GB)}
    monkeypatch.setattr("shutil.disk_usage", disks.__getitem__)
    use = StoreMaintenance(
        Settings(home=tmp_path), catalog_with({"archives": 0, "archive_bytes": 0})
    ).use()
    assert use["limit"] == 100 * GB


@pytest.mark.process
def test_bytecode_counts_the_same_before_and_after_a_round(tmp_path: Path) -> None:
    settings = Settings(home=tmp_path, timeouts=patient(quiet_store=0))
    maintenance = StoreMaintenance(settings, catalog_with({"archives": 0, "archive_bytes": 0}))
    InstallCache(tmp_path).put_bytecode("a" * 64, "3.11", {"lamp.py": os.urandom(10**6)})
    assert maintenance.use()["size"] == pytest.approx(10**6, rel=0.1)
    asyncio.run(maintenance.run_if_due())
    assert maintenance.use()["size"] == pytest.approx(10**6, rel=0.1)


def test_a_node_that_is_never_quiet_keeps_its_limit_or_says_why_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    totals, rounds = {"archives": 0, "archive_bytes": 0}, []
    settings = Settings(home=tmp_path, store_size=2 * GB, timeouts=patient(store_round=0))
    maintenance = StoreMaintenance(settings, catalog_with(totals))

    async def run_round(limit: int) -> dict[str, int]:
        rounds.append(limit)
        return {"size": totals["archive_bytes"], "protected": 3 * GB, "removed": 0}

    monkeypatch.setattr(maintenance, "_round", run_round)
    for count in (1, 2, 3):
        assert (rounds, maintenance.use()["protected"]) == ([], 0)
        totals.update(archives=count, archive_bytes=count * GB)
        asyncio.run(maintenance.run_if_due())
    assert rounds == [2 * GB]
    field = _store_field(maintenance.use())
    assert field.text.startswith("3 GB of at most 2 GB; ")
    assert "3 GB are never removed" in field.details[0]


def test_a_round_follows_a_download_that_leaves_the_totals_as_they_were(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The round adds the file to the block store, from where Kubo gets it."""
    record, rounds = ArchiveRecord("a" * 64, "a-1.tar.gz", 1, None, "upstream", 1.0), []

    async def run_round(limit: int) -> dict[str, int]:
        rounds.append(limit)
        return {"size": 1, "protected": 0, "removed": 0}

    with Databases(tmp_path) as databases:
        catalog = databases.catalog
        settings = Settings(home=tmp_path, timeouts=patient(quiet_store=0))
        maintenance = StoreMaintenance(settings, catalog)
        monkeypatch.setattr(maintenance, "_round", run_round)
        for downloads in (1, 2):
            catalog.drop_archive(record.sha256).result()
            catalog.put_archive(record).result()
            asyncio.run(maintenance.run_if_due())
            asyncio.run(maintenance.run_if_due())
            assert len(rounds) == downloads


@pytest.mark.process
def test_a_quiet_node_maintains_its_store(tmp_path: Path) -> None:
    with node(tmp_path, "--offline", **expiring(quiet_store=0)) as running:
        running.run_tasks("store maintenance")
    assert "store maintenance: {" in (tmp_path / "node.log").read_text()


MB = 10**6


def cache_metadata(catalog: Catalog, project: str, count: int = 1) -> list[FileRecord]:
    """Store a page with wheels of versions down to 1.0, and a megabyte of metadata for each."""
    names = [f"{project}-{number}.0-py2-none-any.whl" for number in range(count, 0, -1)]
    hashes = {name: {"sha256": hashlib.sha256(name.encode()).hexdigest()} for name in names}
    files = tuple(File(name, f"https://files.example/{name}", hashes[name]) for name in names)
    catalog.put_page(PageRecord(project, 1.0), Project(project, files)).result()
    records = sorted(catalog.files(project), key=lambda file: names.index(file.filename))
    for file in records:
        catalog.put_sent_metadata(file, os.urandom(MB)).result()
    return records


def leave_part(home: Path, name: str, *, age: float) -> Path:
    part = Home(home).partial_downloads / f"{name}.part"
    part.parent.mkdir(exist_ok=True)
    part.write_bytes(bytes(MB))
    os.utime(part, (time.time() - age,) * 2)
    return part


@pytest.mark.promise(name="availability")
@pytest.mark.parametrize("by", ["the node", "gc", "gc --cache"])
def test_metadata_and_partial_files_count_and_are_freed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, by: str
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    monkeypatch.setenv("DPIP_STORE_SIZE", "0" if by == "gc --cache" else "11MB")
    monkeypatch.setattr(worker, "lower_priority", lambda: None)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    store(tmp_path, FETCHED, "upstream")
    interrupted = leave_part(tmp_path, "interrupted", age=100)
    staying = [leave_part(tmp_path, "running", age=15), leave_part(tmp_path, "import-1", age=100)]
    with Databases(tmp_path) as databases, opened(tmp_path) as archives:
        catalog = databases.catalog
        archives.pins.add(archives.add(FETCHED.sha256, split=False).root, "mine")
        # Only its own release is kept with a stored file, and not the whole project.
        *flood, of_stored = cache_metadata(catalog, "fetched", 9)
        kept = [of_stored, *cache_metadata(catalog, "colorama")]
        (tmp_path / "requirements.txt").write_text("demo\n")
        plan = Plan(for_metadata=(CandidateFile(kept[1].filename, "", "wheel"),))
        protect_files(tmp_path, read([tmp_path / "requirements.txt"]), [plan], is_final=True)
        maintenance = StoreMaintenance(Settings(home=tmp_path), catalog)
        assert maintenance.use()["size"] // MB == 13

        if by == "the node":
            assert worker.main(tmp_path, GB, 11 * MB, split=False) == 0
        else:
            assert main(["store", *by.split()]) == 0

        if by != "gc --cache":
            kept.append(flood.pop())  # The newest fits into a tenth of the limit.
        assert not any(map(catalog.metadata, flood))
        assert all(map(catalog.metadata, kept))
        assert len(catalog.files("fetched")) == 9, "pages stay"
        assert catalog.is_stored(FETCHED.sha256)
        assert maintenance.use()["size"] // MB == len(kept) + len(staying)
    assert not interrupted.exists()
    assert all(part.exists() for part in staying)
    assert (tmp_path / "cache.db").stat().st_size // MB == len(kept)


@pytest.mark.parametrize("why", ["it has room", "it is a mirror"])
def test_a_store_keeps_its_metadata(tmp_path: Path, why: str) -> None:
    if why == "it is a mirror":
        (tmp_path / "mirror.toml").touch()
    with Databases(tmp_path) as databases:
        files = cache_metadata(databases.catalog, "lamp", 2)
        partial_and_metadata.trim(databases, 3 * MB if why == "it has room" else 1, 0, time.time())
        assert all(map(databases.catalog.metadata, files))


def test_the_metadata_in_a_catalog_of_an_earlier_release_is_counted(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        catalog = databases.catalog
        catalog.write(lambda db: db.execute("DROP TRIGGER metadata_came")).result()
        catalog.write(lambda db: db.execute("DELETE FROM totals")).result()
        cache_metadata(catalog, "before")
        for statement in (
            "DROP TABLE tombstones",
            "CREATE TABLE tombstones (index_url, project, filename, key, reason, detail, since)",
            "CREATE INDEX quarantined ON tombstones (project)",
            "PRAGMA user_version=11",
        ):
            catalog.write(methodcaller("execute", statement)).result()
    with Databases(tmp_path) as databases:
        for _ in range(2):  # The second time replaces the row.
            cache_metadata(databases.catalog, "after")
        assert partial_and_metadata.measure(databases).metadata // MB == 2


@pytest.mark.process
def test_a_stalled_download_that_is_larger_than_the_limit_is_not_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.cache.files.downloads.RENEWAL_INTERVAL", 0.01)
    large = wheel("large", "1.0", size=2 * MB)
    with (
        CountingIndex() as index,
        node(tmp_path, "--index-url", index.url, DPIP_STORE_SIZE="1kB") as running,
        ThreadPoolExecutor(1) as client,
    ):
        index.add("large", large)
        index.hold_at = MB
        urllib.request.urlopen(f"{running.simple}large/").close()

        def download() -> bytes:
            url = f"{running.url}/files/{large.sha256}/{large.filename}"
            with urllib.request.urlopen(url) as response:
                return bytes(response.read())

        content = client.submit(download)
        try:
            [part] = until(lambda: list(Home(tmp_path).partial_downloads.glob("*.part")))
            until(lambda: part.stat().st_size >= MB // 2)
            # As if no byte had come for years. Twice, since the last ones may still have arrived.
            for _ in range(2):
                os.utime(part, (0, 0))
                until(lambda: part.stat().st_mtime)
            assert delete_partial_files(tmp_path, time.time(), needs_room=True) == 0
        finally:
            index.resume.set()
        assert content.result() == large.content
