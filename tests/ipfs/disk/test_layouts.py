"""One archive under several CIDs: the standard one, that of snapshots, and other programs'."""

from __future__ import annotations

import random
import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.archives import made
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.disk.checks import check
from tests.ipfs.stores import delete
from tests.ipfs.trees import add_wrapped

from dpip.ipfs import CID, RAW, MemoryBlockstore, unixfs
from dpip.ipfs.disk import (
    INDEX,
    PIN,
    Archive,
    ArchiveBlockstore,
    Archives,
    DiskBlockstore,
    collect,
    enforce_limit,
    reindex,
    store_size,
    trim,
)
from dpip.ipfs.disk.layouts import member_layout
from dpip.ipfs.errors import LimitExceeded, OtherContent

if TYPE_CHECKING:
    from pathlib import Path

    from tests.ipfs.disk.conftest import Adder, Clock

MEMBERS = {f"demo/part{n}.txt": random.Random(n).randbytes(6000) for n in range(300)}
WHEEL = made.wheel(MEMBERS)
_hasher = unixfs.FileHasher()
_hasher.update(WHEEL)
STANDARD = _hasher.finish().cid
BY_MEMBERS = member_layout(memoryview(WHEEL)).cid


def read(archives: Archives, cid: CID) -> bytes:
    return b"".join(unixfs.read(ArchiveBlockstore(archives), cid))


def add_kubos(archives: Archives, archive: Archive) -> CID:
    elsewhere = MemoryBlockstore()
    cid = add_wrapped(elsewhere, WHEEL, width=3).cid
    archives.add_alias(archive, cid, elsewhere)
    return cid


def test_an_archive_is_not_cut_at_members_unless_a_snapshot_needs_it(
    add: Adder, archives: Archives
) -> None:
    archive = add(WHEEL)
    assert archives.cids(archive) == [STANDARD]
    assert archives.store.index.read("SELECT count(*) FROM leaves") == [(2,)]
    assert archives.member_cid(archive) == BY_MEMBERS
    assert archives.published_as(BY_MEMBERS) == archive
    assert len(list(unixfs.extents(archives.store, BY_MEMBERS))) > 2 * len(MEMBERS)


def test_a_pin_of_any_cid_keeps_all_of_them_also_after_a_lost_index(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    archive = add(WHEEL)
    cids = [STANDARD, archives.member_cid(archive), add_kubos(archives, archive)]
    archives.pins.add(cids[-1], "mine")
    clock.now += 10_000
    assert trim(archives, 0).dropped == 1
    archives.store.close()
    with closing(reindex(archives.store.folder, clock)) as store:
        archives = Archives(store)
        clock.now += 10_000
        result = collect(archives, released=[(archive.root, PIN)])
        assert (result.archives, result.missing) == (0, 0)
        assert [read(archives, cid) for cid in cids] == [WHEEL] * 3
        assert archives.pinned_names() == {archive.filename}
        assert list(check(archives)) == []


def test_another_programs_blocks_take_no_room_and_leave_with_the_archive(
    archives: Archives, clock: Clock
) -> None:
    archive = archives.add(put(archives.files, WHEEL, "demo.whl").sha256, split=False)
    cid = add_kubos(archives, archive)
    assert store_size(archives) < len(WHEEL) + 5000
    clock.now += 10_000
    assert enforce_limit(archives, 1000).removed == 1
    assert archives.published_as(cid) is None
    assert archives.store.count() == 0


@pytest.mark.parametrize(
    ("content", "chunk", "error"),
    [
        (WHEEL[:-1] + b"?", 2**18, OtherContent),
        (WHEEL + b"more", 2**18, OtherContent),
        (b"small", 2**18, OtherContent),
        (WHEEL, 100, LimitExceeded),
    ],
    ids=["other byte", "longer", "one block", "tiny leaves"],
)
def test_a_file_with_other_content_or_a_costly_layout_is_no_alias(
    archives: Archives, content: bytes, chunk: int, error: type[Exception]
) -> None:
    archive = archives.add(put(archives.files, WHEEL, "demo.whl").sha256, split=False)
    elsewhere = MemoryBlockstore()
    with pytest.raises(error):
        archives.add_alias(archive, add_wrapped(elsewhere, content, chunk).cid, elsewhere)
    assert archives.cids(archive) == [STANDARD]


def test_a_wrapped_leaf_is_no_raw_block(add: Adder, archives: Archives) -> None:
    blocks = ArchiveBlockstore(archives)
    leaf = list(unixfs.walk(blocks, add_kubos(archives, add(WHEEL))))[-1]
    assert blocks.size(leaf.cid) == len(leaf.data)
    assert not blocks.has(CID.v1(RAW, leaf.cid.multihash))


def test_lost_nodes_are_restored(add: Adder, archives: Archives) -> None:
    archive = add(WHEEL)
    delete(archives.store, [archives.member_cid(archive), add_kubos(archives, archive)])
    assert [one.kind for one in check(archives, repair=True)] == ["damaged-recipe"]
    assert read(archives, BY_MEMBERS) == WHEEL
    assert read(archives, add_kubos(archives, archive)) == WHEEL
    assert list(check(archives)) == []


def test_an_index_cannot_give_an_archive_any_number_of_cids(add: Adder, archives: Archives) -> None:
    archive, elsewhere = add(WHEEL), MemoryBlockstore()
    *some, last = (add_wrapped(elsewhere, WHEEL, 2**18 + more).cid for more in range(6))
    for cid in some:
        archives.add_alias(archive, cid, elsewhere)
    with pytest.raises(LimitExceeded):
        archives.add_alias(archive, last, elsewhere)


@pytest.mark.parametrize("is_cold", [False, True])
def test_a_store_of_format_1_keeps_its_cids_and_gains_the_standard_one(
    tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch, is_cold: bool
) -> None:
    folder = tmp_path / "old"
    with monkeypatch.context() as old, closing(DiskBlockstore(folder, clock=clock)) as store:
        old.setattr("dpip.ipfs.disk.archives.standard_layout", member_layout)
        archives = Archives(store)
        sha256 = archives.add(put(archives.files, WHEEL, "demo.whl").sha256).sha256
        archives.pins.add(BY_MEMBERS, "mine")
        clock.now += 10_000
        assert trim(archives, 0 if is_cold else 2**30).dropped == is_cold
    with closing(sqlite3.connect(folder / INDEX, isolation_level=None)) as database:
        database.execute("UPDATE archives SET profile = ?", [STANDARD.raw])
        database.executescript("DROP TABLE aliases; PRAGMA user_version = 1")

    with closing(DiskBlockstore(folder, clock=clock)) as store:
        archives = Archives(store)
        archive = archives.find(sha256)
        assert archive is not None
        assert archives.standard_cid(archive) == STANDARD
        assert (archives.whole(archive) is None) == is_cold
        clock.now += 10_000
        assert collect(archives, released=[(BY_MEMBERS, PIN)]).blocks == 0
        assert read(archives, STANDARD) == read(archives, BY_MEMBERS) == WHEEL


@pytest.mark.parametrize("field", ["root", "cid", "sha256"])
def test_a_damaged_value_in_the_journal_costs_only_its_line(
    add: Adder, archives: Archives, clock: Clock, field: str
) -> None:
    add(made.wheel())
    intact = add(WHEEL)
    journal = archives.store.folder / "journal.jsonl"
    journal.write_text(journal.read_text().replace(f'"{field}":"', f'"{field}":"!', 1))
    archives.store.close()
    with closing(reindex(archives.store.folder, clock)) as store:
        assert read(Archives(store), intact.root) == WHEEL
