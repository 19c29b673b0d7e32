from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from tests.ipfs.stores import multihashes

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.errors import InvalidBlock, InvalidPath
from dpip.ipfs.unixfs import hamt, nodes
from dpip.ipfs.unixfs.directory import Directory

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path


SMALL = 300


def filled(names: Iterable[str], store: MemoryBlockstore | None = None) -> Directory:
    directory = Directory(MemoryBlockstore() if store is None else store, max_plain=SMALL)
    for name in names:
        directory.set(name, CID.of(name.encode()), 1)
    return directory


class Churn(RuleBasedStateMachine):
    """However a directory came to its entries, it is the one made from them at once."""

    def __init__(self) -> None:
        super().__init__()
        self.store = MemoryBlockstore()
        self.directory = filled([], self.store)
        self.expected: dict[str, CID] = {}

    @rule(name=st.sampled_from([f"name-{n}" for n in range(40)]), data=st.binary(max_size=2))
    def set(self, name: str, data: bytes) -> None:
        self.expected[name] = CID.of(data)
        self.directory.set(name, CID.of(data), 1)

    @rule(number=st.integers(0, 1000))
    def remove(self, number: int) -> None:
        name = f"name-{number % 40}"
        if self.expected and number < 800:
            name = sorted(self.expected)[number % len(self.expected)]
        self.expected.pop(name, None)
        self.directory.remove(name)

    @rule()
    def reload(self) -> None:
        root = self.directory.write()
        self.directory = Directory(self.store, root.cid, max_plain=SMALL)

    @invariant()
    def has_the_entries(self) -> None:
        # Not by writing it, which would leave no change for the next step to build on.
        shard, plain = self.directory._shard, self.directory._plain
        entries = plain.values() if shard is None else shard.entries()
        found = {link.name: link.cid for link in entries}
        assert found == self.expected

    def teardown(self) -> None:
        fresh = Directory(MemoryBlockstore(), max_plain=SMALL)
        for name in sorted(self.expected, reverse=True):
            fresh.set(name, self.expected[name], 1)
        assert self.directory.write() == fresh.write()
        super().teardown()


TestChurn = Churn.TestCase


@given(
    st.sets(
        st.text(st.characters(blacklist_characters="/", codec="utf-8"), min_size=1), max_size=40
    )
)
def test_lookup_finds_each_entry_and_no_other(names: set[str]) -> None:
    names -= {".", ".."}
    store = MemoryBlockstore()
    root = filled(names, store).write()
    entry = nodes.read(root.cid, store.get(root.cid))
    if entry.kind is not nodes.Kind.HAMT:
        return

    def load(cid: CID) -> nodes.UnixfsEntry:
        return nodes.read(cid, store.get(cid))

    for name in names:
        found, _ = hamt.lookup(load, entry, name)
        assert found is not None
        assert found.cid == CID.of(name.encode())
    assert hamt.lookup(load, entry, "absent name")[0] is None
    assert {link.name for link in hamt.entries(load, entry)} == names


def test_one_change_in_many_writes_only_its_path() -> None:
    store = MemoryBlockstore()
    directory = filled((f"file-{n}" for n in range(5000)), store)
    root = directory.write()
    before = len(multihashes(store))
    again = Directory(store, root.cid, max_plain=SMALL)
    again.set("file-77", CID.of(b"changed"), 1)
    changed = again.write()
    assert changed.cid != root.cid
    assert len(multihashes(store)) - before <= 3
    again.set("file-77", CID.of(b"file-77"), 1)
    assert again.write() == root


@pytest.mark.full
@pytest.mark.timeout(600)
def test_one_change_in_a_million_writes_three_blocks(tmp_path: Path) -> None:
    """Directory with a million entries, of which one is replaced and one removed."""
    store, leaf = DiskBlockstore(tmp_path / "store"), CID.of(b"leaf")
    directory = Directory(store)
    for number in range(1_000_000):
        directory.set(f"package-{number}", leaf, 100)
    root = directory.write()
    for change in ("set", "remove"):
        before = store.count()
        again = Directory(store, root.cid)
        if change == "set":
            again.set("package-77", CID.of(b"changed"), 1)
        else:
            again.remove("package-77")
        again.write()
        assert 2 <= store.count() - before <= 3
    store.close()


@pytest.mark.parametrize("name", ["", ".", "..", "a/b"])
def test_invalid_entry_names_are_rejected(name: str) -> None:
    with pytest.raises(InvalidPath):
        filled([]).set(name, CID.of(b""), 0)


def test_empty_directory() -> None:
    expected = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354"
    assert str(Directory(MemoryBlockstore()).write().cid) == expected


def test_file_is_not_a_directory() -> None:
    store = MemoryBlockstore([Block(CID.of(b"file"), b"file")])
    with pytest.raises(InvalidBlock):
        Directory(store, CID.of(b"file"))


def test_large_directory_stays_sharded_without_reading_all_of_it() -> None:
    read: list[CID] = []

    class Reading(MemoryBlockstore):
        def get(self, cid: CID) -> bytes:
            read.append(cid)
            return super().get(cid)

    store = Reading()
    root = filled((f"file-{n}" for n in range(2000)), store).write()
    again = Directory(store, root.cid, max_plain=SMALL)
    again.remove("file-7")
    read.clear()
    again.write()
    assert len(read) <= 3
