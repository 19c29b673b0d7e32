"""Which files and blocks are private."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.cache.fakes import FakeIndex
from tests.features.private.uploads import NOW, upload
from tests.ipfs.disk.conftest import Adder
from tests.lib.stand_ins import raising, recorded_calls
from tests.lib.wheels import wheel

from dpip.base.system.read_pool import ReadPool
from dpip.cache.files import restricted_files
from dpip.cache.files.restricted_files import PrivateFiles, PublicBlocks, PublicCopies, ReaderBlocks
from dpip.cache.sharing import UpstreamSharing
from dpip.features.private.packages import PrivatePackages
from dpip.features.servers.pinned_content import FileOrigin, add_origin
from dpip.home import Home
from dpip.ipfs import Blockstore
from dpip.ipfs.cid import CID, DAG_PB, RAW
from dpip.ipfs.disk.archives import Archive
from dpip.ipfs.errors import ContentMismatch
from dpip.ipfs.unixfs import get
from dpip.ipfs.unixfs.traverse import walk
from dpip.settings import Settings
from dpip.simple.model import File, Project
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import DEFAULT_SOURCE, Routes
from dpip.store.archives.content_store import StoreDamaged, opened
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import FileRecord, record_on_disk
from dpip.store.catalog.page_values import DecodedPages
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases
from dpip.store.state.state import State

A, B, C = "a" * 64, "b" * 64, "c" * 64
TOOL = wheel("tool", "1", size=2**19)  # So large that no CID of it is that of its bytes.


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
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        databases.catalog = catalog
        private_files = PrivateFiles(databases, archives, "tool".__eq__, OwnerFiles(tmp_path))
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
        reads = iter(range(good_reads + 1))

        def read(store: Blockstore, cid: CID) -> bytes:
            if next(reads) == good_reads:
                raise OSError(errno.EMFILE, "Too many open files")
            return get(store, cid)

        with (
            patch.object(restricted_files, "get", read),
            pytest.raises(OSError, match="Too many open files"),
        ):
            private_files.scan_blocks()
        private_files.scan_blocks()
        assert parts
        assert all(map(private_files.is_private_block, parts))


@pytest.mark.parametrize("reason", ["upload", "mark", "page", "found on disk"])
def test_a_command_looks_up_a_private_file_without_listing_the_others(
    tmp_path: Path, reason: str
) -> None:
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        databases.state.set_route("tool", "https://inner/simple/")
        if reason == "upload":
            PrivatePackages(databases.state).add_file(upload(content=TOOL.content), NOW)
        elif reason == "mark":
            ReaderFiles(tmp_path).add(TOOL.sha256)
        elif reason == "page":
            lists(databases.catalog, "tool", TOOL.sha256)
        else:
            databases.catalog.put_unlisted_file(record_on_disk(TOOL.sha256, TOOL.filename)).result()
        with (
            recorded_calls(State, "uploaded_hashes") as uploads,
            recorded_calls(ReaderFiles, "load") as marks,
            recorded_calls(Catalog, "file_keys") as routes,
        ):
            files = PrivateFiles.of(databases, archives)
            assert [files.is_private(key) for key in (TOOL.sha256, A)] == [True, False]
            assert files.is_whole_file(CID.of(TOOL.content))
        assert uploads + marks + routes == []
        assert files.hashes() == {TOOL.sha256}


def test_a_public_route_below_a_private_prefix_publishes_no_earlier_file(tmp_path: Path) -> None:
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        databases.state.set_route("acme-*", "https://inner/simple/")
        lists(databases.catalog, "acme-tool", A)
        databases.state.set_route("acme-tool", DEFAULT_SOURCE)
        files = PrivateFiles.of(databases, archives)
        assert files.is_private(A)
        assert files.hashes() == {A}
        assert files.is_private(A), "also once all keys are loaded"


def test_a_start_keeps_no_private_page_in_memory(catalog: Catalog, tmp_path: Path) -> None:
    lists(catalog, "tool", A)
    with closing(Catalog(catalog.path)) as reopened, recorded_calls(DecodedPages, "put") as kept:
        files = private_files_by(reopened, tmp_path, {"tool": "private"})
    assert (files.hashes(), kept) == ({A}, [])


def test_a_scan_looks_only_at_new_archives(tmp_path: Path) -> None:
    counts = []
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        files = PrivateFiles(databases, archives, bool, OwnerFiles(tmp_path))
        for waiting in (1, 600):
            secret = wheel("acme-tool", f"1.{waiting}")
            files.add([secret.sha256, *(f"{number:064x}" for number in range(waiting))])
            files.scan_blocks()
            recipe = Adder(archives)(secret.content, secret.filename).recipe
            with recorded_calls(ReadPool, "all") as queries:
                files.scan_blocks()
            assert recipe is not None
            assert files.is_private_block(recipe)
            counts.append(len(queries))
    assert counts[0] == counts[1]


def test_a_damaged_private_block_is_reported_without_its_cid(tmp_path: Path) -> None:
    secret = wheel("acme-tool", "1.0")
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        recipe = Adder(archives)(secret.content, secret.filename).recipe
        private_files = PrivateFiles.of(databases, archives)
        private_files.add([secret.sha256])
        damage = ContentMismatch(f"block {recipe} is damaged on disk")
        with (
            patch.object(restricted_files, "get", raising(damage)),
            pytest.raises(StoreDamaged) as raised,
        ):
            private_files.scan_blocks()
    assert str(recipe) not in raised.value.message


def test_a_catch_all_route_hides_all_files_but_those_of_its_exceptions(
    catalog: Catalog, tmp_path: Path
) -> None:
    lists(catalog, "demo", A, B)
    lists(catalog, "tool", B)
    files = private_files_by(catalog, tmp_path, {"*": "private", "demo": DEFAULT_SOURCE})
    assert files
    assert [files.is_private(key) for key in (A, B, C)] == [False, True, True]


def test_a_page_from_before_a_route_is_no_public_listing(catalog: Catalog, tmp_path: Path) -> None:
    lists(catalog, "tool", A)
    files = private_files_by(catalog, tmp_path, {"tool": "private"})
    asyncio.run(files.mark_public(A))
    assert files.is_private(A)
    assert files.public_listing(A) is None
    assert files.any_listing(A) is not None


@pytest.mark.parametrize(
    ("project", "index_url", "audience"),
    [("demo", "", "all"), ("tool", "", "readers"), ("demo", "https://extra.example/", "owner")],
)
def test_a_file_gets_its_audience_before_it_is_stored(
    catalog: Catalog, tmp_path: Path, project: str, index_url: str, audience: str
) -> None:
    files = private_files_by(catalog, tmp_path, {"tool": "private"})
    record = FileRecord(A, f"{project}-1.tar.gz", project, "u", A, index_url=index_url)
    files.before_download(record)
    assert (A in files.owner_files) == (audience == "owner")
    asyncio.run(files.before_storing(record._replace(sha256=None), B))
    whole = CID.parse(f"f01551220{B}")
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        after_restart = PrivateFiles.of(databases, archives)
        assert bool(after_restart) == (audience != "all")
        views = (
            PublicBlocks(archives, after_restart),
            after_restart.blocks_for_indexes(archives),
            ReaderBlocks(archives, after_restart),
        )
        hidden = [audience != "all", audience != "all", audience == "owner"]
        assert [view.hides_archive(B) for view in views] == hidden
        assert [view.hides_block(whole) for view in views] == hidden


@pytest.mark.parametrize("reason", ["catch-all route", "owner"])
def test_the_root_of_a_hidden_file_is_hidden_before_any_scan(tmp_path: Path, reason: str) -> None:
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        archive = Adder(archives)(TOOL.content, TOOL.filename)
        if reason == "owner":
            OwnerFiles(tmp_path).add(TOOL.sha256)
        else:
            databases.state.set_route("*", "private")
        assert PrivateFiles.of(databases, archives).is_private_block(archive.root)


@pytest.mark.parametrize(
    ("url", "served", "settings", "is_public"),
    [
        ("https://files.example/a", b"same", {"max_file_size": 4}, True),
        ("https://files.example/a", b"else", {}, False),
        ("https://files.example/a", b"same", {"max_file_size": 3}, False),
        ("https://files.example/a", b"same", {"offline": True}, False),
        ("ipfs://own-store", b"same", {}, False),
    ],
)
def test_a_private_file_is_public_only_if_upstream_sends_its_bytes(
    catalog: Catalog,
    tmp_path: Path,
    *,
    url: str,
    served: bytes,
    settings: dict[str, Any],
    is_public: bool,
) -> None:
    key, upstream = hashlib.sha256(b"same").hexdigest(), FakeIndex(files={url: served})
    page = Project("a", (File("a-1.zip", url, {"sha256": key}),))
    catalog.put_page(PageRecord("a", 1.0), page).result()
    files = private_files_by(catalog, tmp_path, {})
    files.add([key])
    files.owner_files.add(key)
    copies = PublicCopies(files, lambda _: upstream, Settings(home=tmp_path, **settings))
    with contextlib.suppress(UpstreamInvalid):
        assert asyncio.run(copies.is_public(key)) == is_public
    assert (key in files.owner_files) != is_public
    files.owner_files.discard(key)
    assert files.is_private(key) != is_public


@pytest.mark.parametrize(
    ("chosen", "before", "after"), [(None, False, True), (True, False, False), (False, True, True)]
)
def test_an_index_that_has_needed_credentials_stays_restricted(
    tmp_path: Path, chosen: bool | None, before: bool, after: bool
) -> None:
    settings = Settings(home=tmp_path, share_upstream=chosen)
    running = UpstreamSharing(settings)
    running.restore()
    assert running.is_restricted() == before
    running.note_credentials()
    Home(tmp_path).upstream_credentials_mark.unlink()
    assert running.is_restricted() == after
    running.restore()
    assert UpstreamSharing(settings).is_restricted() == after


@pytest.mark.parametrize("reason", ["upload", "mark", "found on disk", "owner"])
def test_each_address_of_a_hidden_file_is_hidden(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    sha256 = TOOL.sha256
    root, profile, recipe = (CID.of(data) for data in (b"root", b"profile", b"recipe"))
    archive = Archive(1, sha256, TOOL.filename, 1, root, profile, recipe, used=0)
    with opened(tmp_path) as archives, Databases(tmp_path) as databases:
        monkeypatch.setattr(archives, "find_all", lambda hashes: [archive] * (sha256 in hashes))
        if reason == "upload":
            PrivatePackages(databases.state).add_file(upload(content=TOOL.content), NOW)
        elif reason == "found on disk":
            databases.state.set_route("tool", "private")
            databases.catalog.put_unlisted_file(record_on_disk(sha256, "tool-1.tar.gz")).result()
        files = PrivateFiles.of(databases, archives)
        files.scan_blocks()
        if reason == "mark":
            asyncio.run(files.mark([sha256]))
        elif reason == "owner":
            files.owner_files.add(sha256)
        files.scan_blocks()
        assert all(map(files.is_private_block, (root, profile, recipe)))


def test_a_page_of_a_former_route_is_no_public_listing(catalog: Catalog, tmp_path: Path) -> None:
    page = Project("tool", (File("tool-1.tar.gz", "u", {"sha256": A}),))
    catalog.put_page(PageRecord("tool", 1.0, source="https://company.example/"), page).result()
    assert private_files_by(catalog, tmp_path, {}).public_listing(A) is None


@pytest.mark.parametrize("upstream_lists", [B, A], ids=["another file", "the same hash"])
def test_a_pin_from_a_former_route_is_no_public_listing(
    catalog: Catalog, tmp_path: Path, upstream_lists: str
) -> None:
    lists(catalog, "tool", upstream_lists)
    company = "https://company.example/"
    pinned = FileRecord(A, "tool-1.tar.gz", "tool", f"{company}tool-1.tar.gz", A)
    add_origin(catalog, FileOrigin(pinned, company))
    listing = private_files_by(catalog, tmp_path, {}).public_listing(A)
    assert (listing and listing.url) == ("u" if upstream_lists == A else None)
