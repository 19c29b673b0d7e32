"""A public page can list any hash. That must not publish the private file that has it."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.features.published.stored_files import store
from tests.features.snapshots.exporting import export
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, wheel

from dpip import settings
from dpip.__main__ import main
from dpip.features.published import ipfs_content
from dpip.features.published.own_index import publish
from dpip.ipfs import car
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.unixfs.traverse import walk
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases

COMPANY = "https://company.example/simple/"


def put_page(home: Path, name: str, archive: Archive, source: str = "upstream") -> None:
    file = File(archive.filename, "https://files.example/a", {"sha256": archive.sha256})
    with Databases(home) as databases:
        record = PageRecord(name, 1.0, source=source)
        databases.catalog.put_page(record, Project(name, (file,))).result()


def route(home: Path, archive: Archive) -> None:
    put_page(home, "inner", Archive("inner-1.0.tar.gz", archive.content), COMPANY)
    with Databases(home) as databases:
        databases.state.set_route("inner", COMPANY)


HIDE: dict[str, Callable[[Path, Archive], None]] = {
    "routed": route,
    # Only its mark is left of an upload that was deleted, a former route, or a team that was left.
    "marked": lambda home, archive: ReaderFiles(home).add(archive.sha256),
    "owned": lambda home, archive: OwnerFiles(home).add(archive.sha256),
}
PUBLIC = wheel("lamp", "1.0")
PRIVATE = {kind: wheel(kind, "1.0") for kind in HIDE}


def fill(home: Path) -> None:
    store(home, PUBLIC)
    for kind, archive in PRIVATE.items():
        HIDE[kind](home, archive)
        store(home, archive)


def published_files(progress: Callable[..., object] = lambda *_: None) -> set[str]:
    config = settings.load()
    done = publish(config, ipfs_content.keys(config).generate("index"), progress=progress)
    with opened(config.home) as archives:
        linked = {block.cid for block in walk(ArchiveBlockstore(archives), done.head.root)}
        return {archive.filename for archive in archives.listing() if archive.root in linked}


@pytest.mark.promise(name="private-files")
def test_a_published_index_has_no_private_file() -> None:
    fill(home := settings.load().home)
    for name, archive in {"lamp": PUBLIC, **PRIVATE}.items():
        put_page(home, name, archive)
    assert published_files() == {PUBLIC.filename}


@pytest.mark.parametrize("kind", ["marked", "owned"])
def test_nor_one_that_arrives_during_the_publication(kind: str) -> None:
    home, archive = settings.load().home, PRIVATE[kind]
    put_page(home, kind, archive)

    def arrive(_total: int, done: int, _name: str) -> None:
        if not done:
            HIDE[kind](home, archive)
            store(home, archive)

    assert not published_files(arrive)


@pytest.mark.parametrize("kind", HIDE)
def test_an_imported_snapshot_gets_no_private_file_from_the_home(
    kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    fill(settings.load().home)
    path, archive = tmp_path / "a.car", PRIVATE[kind]
    root = export(path, [archive]).root
    blocks = car.read(io.BytesIO(path.read_bytes()))
    rest = (block for block in blocks if block.data not in archive.content)
    path.write_bytes(b"".join(car.write([root], rest)))
    assert main(["snapshot", "use", str(path)]) == 1
    assert f"{archive.filename} is missing" in capsys.readouterr().err


@pytest.mark.promise(name="private-files")
@pytest.mark.process
def test_a_snapshot_has_a_private_file_only_if_that_is_asked_for(tmp_path: Path) -> None:
    fill(home := tmp_path / "home")
    (wanted := tmp_path / "requirements.txt").write_text("\n".join(["lamp", *PRIVATE]))
    file = tmp_path / "a.car"
    with FixtureIndex() as index, node(home, "--index-url", index.url):
        for name, archive in {"lamp": PUBLIC, **PRIVATE}.items():
            index.add(name, archive)
        done = dpip("snapshot", "create", str(wanted), "-o", str(file), DPIP_HOME=str(home))
    assert (done.returncode, file.exists()) == (2, False)
    assert f"from another index: {', '.join(sorted(PRIVATE))}\n" in done.stderr
