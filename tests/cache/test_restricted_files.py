"""Which files and blocks are private."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import DEFAULT, patch

import pytest
from tests.ipfs.disk.conftest import Adder
from tests.simple.fixture_index import wheel

from dpip.cache.files import restricted_files
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.ipfs.cid import CID, DAG_PB, RAW
from dpip.ipfs.errors import ContentMismatch
from dpip.ipfs.unixfs import get
from dpip.ipfs.unixfs.traverse import walk
from dpip.simple.model import File, Project
from dpip.simple.routing import DEFAULT_SOURCE, Routes
from dpip.store.archives.content_store import StoreDamaged, opened
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases

A, B, C = "a" * 64, "b" * 64, "c" * 64


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    with closing(Catalog(tmp_path / "cache.db")) as found:
        yield found


def lists(catalog: Catalog, project: str, *keys: str) -> None:
    """Add a page with these files to the catalog."""
    files = (File(f"{project}-{n}.tar.gz", "u", {"sha256": key}) for n, key in enumerate(keys))
    catalog.put_page(PageRecord(project, 1.0), Project(project, tuple(files))).result()


def private_files_by(catalog: Catalog, home: Path, table: dict[str, str]) -> PrivateFiles:
    routes = Routes.from_patterns(table)
    with opened(home) as archives, Databases(home) as databases:
        databases.catalog = catalog
        private_files = PrivateFiles(
            databases,
            archives,
            lambda name: routes.source_of(name) != DEFAULT_SOURCE,
            OwnerFiles(home),
        )
    private_files.add_routes(routes)
    return private_files


def test_no_file_is_private_without_routes(catalog: Catalog, tmp_path: Path) -> None:
    lists(catalog, "demo", A)
    private_files = private_files_by(catalog, tmp_path, {"demo": DEFAULT_SOURCE})
    assert not private_files
    assert not private_files.is_private(A)


def test_all_files_of_routed_names_and_prefixes_are_private(
    catalog: Catalog, tmp_path: Path
) -> None:
    lists(catalog, "tool", A)
    lists(catalog, "acme", B)
    lists(catalog, "acme-z", C)
    lists(catalog, "acmeology", "d" * 64)
    private_files = private_files_by(
        catalog, tmp_path, {"tool": "private", "acme-*": "https://inner/simple/"}
    )
    assert [private_files.is_private(key) for key in (A, B, C, "d" * 64)] == [
        True,
        True,
        True,
        False,
    ]


def test_a_file_that_is_also_on_a_public_index_is_public(catalog: Catalog, tmp_path: Path) -> None:
    lists(catalog, "tool", A)
    private_files = private_files_by(catalog, tmp_path, {"tool": "private"})
    lists(catalog, "demo", A)
    assert private_files.is_private(A), "any index can list any hash"
    asyncio.run(private_files.mark_public(A))
    assert not private_files.is_private(A)


def test_files_of_a_private_page_are_private_before_it_is_served(
    catalog: Catalog, tmp_path: Path
) -> None:
    private_files = private_files_by(catalog, tmp_path, {"tool": "private"})
    private_files.add_page([FileRecord("url-1", "tool-1.tar.gz", "tool", "u", B)])
    assert private_files.is_private("url-1")
    assert private_files.is_private(B)
    block = CID.v1(RAW, bytes.fromhex("1220" + B))
    assert private_files.is_private_block(block)
    assert private_files.is_private_block(CID.v1(DAG_PB, block.multihash)), "the same bytes"
    assert not private_files.is_private_block(CID.v1(RAW, bytes.fromhex("1220" + A)))


def test_all_files_are_private_if_the_default_route_is(catalog: Catalog, tmp_path: Path) -> None:
    lists(catalog, "demo", A)
    private_files = private_files_by(catalog, tmp_path, {"*": "https://inner/simple/"})
    assert private_files
    assert private_files.is_private(A)
    assert private_files.is_private(B), "nobody knows it"


@pytest.mark.parametrize("good_reads", [0, 1])
def test_a_scan_that_fails_halfway_is_repeated(tmp_path: Path, good_reads: int) -> None:
    secret = wheel("acme-tool", "1.0")
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        archive = Adder(archives)(secret.content, secret.filename)
        assert archive.recipe is not None
        _, *parts = (block.cid for block in walk(archives.store, archive.recipe))
        private_files = PrivateFiles.of(databases, archives)
        private_files.add([secret.sha256])
        reads = [*[DEFAULT] * good_reads, OSError(errno.EMFILE, "Too many open files")]
        with (
            patch.object(restricted_files, "get", wraps=get, side_effect=reads),
            pytest.raises(OSError, match="Too many open files"),
        ):
            private_files.scan_blocks()
        private_files.scan_blocks()
        assert parts
        assert all(map(private_files.is_private_block, parts))


def test_a_damaged_private_block_is_reported_without_its_cid(tmp_path: Path) -> None:
    secret = wheel("acme-tool", "1.0")
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        recipe = Adder(archives)(secret.content, secret.filename).recipe
        private_files = PrivateFiles.of(databases, archives)
        private_files.add([secret.sha256])
        damage = ContentMismatch(f"block {recipe} is damaged on disk")
        with (
            patch.object(restricted_files, "get", side_effect=damage),
            pytest.raises(StoreDamaged) as raised,
        ):
            private_files.scan_blocks()
    assert str(recipe) not in raised.value.message
