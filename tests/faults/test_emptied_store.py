"""People free a full disk by hand, while the node runs."""

from __future__ import annotations

import asyncio
import shutil
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.contract.make_home import fetch, upload
from tests.features.published.stored_files import store
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.home import Home
from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID
from dpip.node.maintenance import worker
from dpip.settings import Settings
from dpip.store.archives.content_store import opened
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.catalog.file_records import FileRecord
from dpip.store.databases import Databases
from dpip.store.stores import Stores

OLD, NEW, OIL = wheel("lamp", "1.0"), wheel("lamp", "2.0"), wheel("oil", "1.0")


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", OLD, NEW)
        yield index


def get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=30) as response:
        return bytes(response.read())


@pytest.mark.process
def test_a_node_goes_on_and_offers_only_what_is_left(index: FixtureIndex, tmp_path: Path) -> None:
    home, secret = tmp_path / "home", wheel("secret", "1.0")
    token = dpip("private", "token", "add", "ci", DPIP_HOME=str(home)).stdout.strip()
    with node(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        assert fetch(running.url, "lamp") == NEW.content
        shutil.rmtree(Home(home).archives)
        upload(running.url, token, secret)
        assert fetch(running.url, "secret") == secret.content
        shutil.rmtree(Home(home).archives)
        assert get(f"{running.url}/files/{OLD.sha256}/{OLD.filename}") == OLD.content
        index.switches.status = 503
        assert fetch(running.url, "lamp") == OLD.content
        running.run_tasks("deleted folders")
        assert (Home(home).reader_files / secret.sha256).exists()


@pytest.mark.process
def test_prefetch_notices_the_loss(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    (wanted := tmp_path / "requirements.txt").write_text("lamp\n")

    def prefetch(*argv: str) -> int:
        return dpip("prefetch", str(wanted), *argv, DPIP_HOME=str(home)).returncode

    with node(home, "--index-url", index.url):
        assert prefetch() == 0
        shutil.rmtree(Home(home).whole_archives)
        assert prefetch("--check") == 1
        assert prefetch() == 0
    assert [path.name for path in Home(home).whole_archives.rglob("*.whl")] == [NEW.filename]


def test_a_file_of_the_owner_is_marked_again_when_it_comes_again(tmp_path: Path) -> None:
    store(tmp_path, OIL)
    shutil.rmtree(Home(tmp_path).archives)
    file = FileRecord(OIL.sha256, OIL.filename, "oil", "u", OIL.sha256)
    file = file._replace(index_url="https://company.example/simple/")
    with Stores(tmp_path) as stored:
        asyncio.run(PrivateFiles.of(stored, stored.contents).before_storing(file, OIL.sha256))
    assert OIL.sha256 in OwnerFiles(tmp_path)


def test_the_marks_of_what_is_not_public_are_written_again(tmp_path: Path) -> None:
    """Files outlast their marks as chunks, and pages in the catalog."""
    marks, sharing = OwnerFiles(tmp_path), UpstreamSharing(Settings(home=tmp_path))
    marks.add(OLD.sha256)
    sharing.note_credentials()
    shutil.rmtree(Home(tmp_path).archives)
    marks.add(NEW.sha256)
    sharing.restore()
    assert set(OwnerFiles(tmp_path)) == {OLD.sha256, NEW.sha256}
    assert UpstreamSharing(Settings(home=tmp_path)).is_restricted()


@pytest.mark.parametrize("deleted", [Home.blocks, Home.packs])
def test_an_open_block_store_goes_on(deleted: Path, tmp_path: Path) -> None:
    first, second = (Block(CID.of(data), data) for data in (b"first", b"second"))
    with opened(tmp_path) as running:
        running.store.put([first])
        shutil.rmtree(tmp_path / deleted)
        running.store.reopen_if_deleted()
        running.store.put([second])
        with opened(tmp_path) as other:
            assert other.store.get(second.cid) == running.store.get(second.cid) == second.data


def test_lost_files_no_longer_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "lower_priority", lambda: None)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    store(tmp_path, OLD)
    shutil.rmtree(Home(tmp_path).archives)
    store(tmp_path, NEW)
    assert worker.main(tmp_path, 10**9, 0, split=False) == 0
    with Databases(tmp_path) as databases:
        assert [archive.filename for archive in databases.catalog.archives()] == [NEW.filename]
