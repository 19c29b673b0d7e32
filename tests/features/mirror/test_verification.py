"""`dpip store verify`: differences, and resuming."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.peers.processes import fetch
from tests.node.nodes import dpip, node
from tests.simple.fixture_index import Archive, FixtureIndex, wheel

from dpip.features.mirror.verify import verification
from dpip.features.private.packages import PrivatePackages
from dpip.ipfs.archive.store import LocalArchives
from dpip.settings import load
from dpip.simple.archive_metadata import Distribution
from dpip.simple.upload import Upload
from dpip.store import scan
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.content_store import opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.process

PROJECTS = verification.BATCH + 2


def sync(home: Path) -> None:
    with node(home):
        done = dpip("mirror", "sync", "--home", str(home))
    assert done.returncode == 0, done.stderr


def mirrored(home: Path, index: FixtureIndex, count: int) -> None:
    for number in range(count):
        name = f"demo-{number:03}"
        index.add(name, wheel(name, "1.0"))
    made = dpip("mirror", "init", "--home", str(home), "--index-url", index.url)
    assert made.returncode == 0, made.stderr
    sync(home)


def verify(home: Path, *words: str) -> tuple[int, dict[str, Any]]:
    done = dpip("store", "verify", "--home", str(home), "--upstream", "--json", *words)
    return done.returncode, json.loads(done.stdout)


def test_interrupted_comparison_is_resumed_with_its_findings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scan, "SAVE_EVERY", 0)

    def interrupt(_total: int, done: int, _name: str) -> None:
        if done > PROJECTS:
            raise InterruptedError

    with FixtureIndex() as index:
        mirrored(tmp_path, index, PROJECTS)
        extra = index.projects["demo-000"].pop()
        index.add("demo-000", wheel("demo-000", "2.0"))
        options = verification.Options(upstream=True)
        with pytest.raises(InterruptedError):
            verification.verify(load({"home": tmp_path}), options, progress=interrupt)
        index.requests.clear()
        code, found = verify(tmp_path)
        assert (code, found["projects"], found["archives"]) == (1, PROJECTS, PROJECTS)
        assert found["resumed"]
        assert index.count("/simple/demo-000") == 0, "what was compared is not compared again"
        assert ("extra", extra.filename) in {
            (one["kind"], one["name"]) for one in found["findings"]
        }
        code, again = verify(tmp_path)
        assert (code, again["resumed"], again["projects"]) == (1, False, PROJECTS)


def test_archives_that_were_taken_apart_are_hashed_and_not_put_back(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=50_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        sync(tmp_path)
        with opened(tmp_path) as archives:
            archives.add(archive.sha256)
            archives.files.delete(archive.sha256)
        code, found = verify(tmp_path, "demo")
        assert (code, found["size"]) == (0, len(archive.content))
        assert not list((tmp_path / "archives" / "whole").rglob(archive.filename))
        with opened(tmp_path) as archives:
            known = archives.find(archive.sha256)
            assert known is not None
            assert known.recipe is not None
            archives.store.delete([known.recipe])
        code, found = verify(tmp_path, "demo")
        assert code == 1
        [finding] = found["findings"]
        assert (finding["kind"], finding["hashes"]["index"]) == ("lost-archive", archive.sha256)


def test_archives_that_no_page_lists_are_extra(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 1)
        index.projects["demo-000"].clear()
        index.add("demo-000", wheel("demo-000", "2.0"))
        index.switches.serial = 2000
        sync(tmp_path)
        assert verify(tmp_path)[0] == 0, "what upstream deleted has a tombstone"
        stray, uploaded = wheel("stray", "1.0"), wheel("ours", "1.0")
        put(tmp_path, stray)
        with Databases(tmp_path) as databases:
            put(tmp_path, uploaded)
            about = Distribution(uploaded.filename, "ours", "1.0", True, b"", None)
            upload = Upload(about, tmp_path, len(uploaded.content), uploaded.sha256, "me")
            PrivatePackages(databases.state).add_file(upload, "2026-01-01T00:00:00Z")
        code, found = verify(tmp_path)
    [difference] = found["findings"]
    assert (code, difference["kind"], difference["name"]) == (1, "extra", stray.filename)
    assert difference["hashes"]["store"] == stray.sha256


def put(home: Path, archive: Archive) -> None:
    """Store an archive that no page lists."""
    archives = LocalArchives(home / "archives")
    part = archives.scratch / f"{archive.sha256}.part"
    part.write_bytes(archive.content)
    archives.put(part, archive.sha256, archive.filename)
    with closing(Catalog(home / "cache.db")) as catalog:
        size = len(archive.content)
        record = ArchiveRecord(archive.sha256, archive.filename, size, None, "upstream", 0.0)
        catalog.put_archive(record).result()


def test_what_could_not_be_compared_is_told_apart(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 1)
    code, found = verify(tmp_path)
    assert (code, found["findings"]) == (9, [])
    assert "cannot read from upstream" in str(found["problems"])
    assert dpip("store", "verify", "--home", str(tmp_path)).returncode == 0
    refused = dpip("store", "verify", "--upstream", "--home", str(tmp_path), DPIP_OFFLINE="1")
    assert (refused.returncode, "offline" in refused.stderr) == (2, True)


def test_upstream_is_not_asked_for_private_names(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 2)
        home = {"DPIP_HOME": str(tmp_path)}
        for pattern in ("acme-*", "demo-000"):
            assert dpip("rules", "route", "set", pattern, "private", **home).returncode == 0
        index.requests.clear()
        verify(tmp_path)
        verify(tmp_path, "demo-000", "acme-tool", "Acme_Tool")
        assert {seen.path for seen in index.requests} == {"/simple/demo-001/"}


@pytest.mark.parametrize("percent", ["0", "-1", "101"])
def test_a_sample_is_a_percentage(tmp_path: Path, percent: str) -> None:
    done = dpip("store", "verify", "--sample", percent, "--home", str(tmp_path))
    assert done.returncode == 2
    assert "greater than 0 and at most 100" in done.stderr


def test_the_upstream_is_that_of_the_node(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        with node(tmp_path, "--index-url", index.url) as running:
            fetch(f"{running.simple}demo/")
        index.requests.clear()
        code, found = verify(tmp_path)
        assert (code, found["projects"], found["problems"]) == (0, 1, [])
        assert index.count("/simple/demo/") == 1
