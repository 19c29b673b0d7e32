from __future__ import annotations

import pytest

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.car import ByteRange, Scope, select
from dpip.ipfs.cid import CID, DAG_CBOR
from dpip.ipfs.codecs import dagcbor
from dpip.ipfs.errors import InvalidPath, LimitExceeded, NoLink, NotFound
from dpip.ipfs.unixfs import dag
from dpip.ipfs.unixfs.directory import MAX_PLAIN, Directory

HELLO = CID.of(b"hello")


def tree(max_plain: int = MAX_PLAIN) -> tuple[MemoryBlockstore, CID]:
    """Return /sub/hello in directories that are sharded above that size."""
    store = MemoryBlockstore([Block(HELLO, b"hello")])
    sub = Directory(store, max_plain=max_plain)
    sub.set("hello", HELLO, 5)
    sub.set("other", CID.of(b"missing"), 7)
    below = sub.write()
    top = Directory(store, max_plain=max_plain)
    top.set("sub", below.cid, below.tsize)
    return store, top.write().cid


@pytest.mark.parametrize("max_plain", [MAX_PLAIN, 0])
def test_paths_go_through_directories(max_plain: int) -> None:
    store, root = tree(max_plain)
    found = dag.resolve(store, root, ["sub", "hello"])
    assert found.cid == HELLO
    assert len(found.roots) == 3
    assert found.before[0] == root
    for missing in (["nope"], ["sub", "nope"], ["sub", "hello", "deeper"]):
        with pytest.raises(NoLink):
            dag.resolve(store, root, missing)
    with pytest.raises(NotFound):
        dag.resolve(store, root, ["sub", "other", "x"])


def test_paths_go_through_cbor() -> None:
    cbor = dagcbor.encode({"a": {"list": [HELLO, 1], "n": 1}})
    root = CID.of(cbor, DAG_CBOR)
    store = MemoryBlockstore([Block(root, cbor), Block(HELLO, b"hello")])
    assert dag.resolve(store, root, ["a", "list", "0"]).cid == HELLO
    assert dag.resolve(store, root, ["a", "n"]).cid == root
    for missing in (["b"], ["a", "list", "7"], ["a", "n", "x"]):
        with pytest.raises(NoLink):
            dag.resolve(store, root, missing)
    assert dag.children(root, cbor) == [HELLO]
    assert [block.cid for block in select(store, dag.ResolvedPath(root, (root,)))] == [root, HELLO]


def test_split_reads_content_paths() -> None:
    assert dag.split(f"/ipfs/{HELLO}//a/b/") == (HELLO, ("a", "b"))
    for path in ("", "/ipfs/", "/ipfs/nope/a", "/ipns/x"):
        with pytest.raises(InvalidPath):
            dag.split(path)
    with pytest.raises(LimitExceeded):
        dag.split(f"{HELLO}" + "/a" * 1000)


@pytest.mark.parametrize(("scope", "count"), [("block", 3), ("entity", 3), ("all", 3)])
def test_scopes_of_a_path(scope: Scope, count: int) -> None:
    store, root = tree()
    blocks = list(select(store, dag.resolve(store, root, ["sub", "hello"]), scope))
    assert len(blocks) == count
    assert blocks[-1].data == b"hello"


def test_a_missing_block_ends_the_selection() -> None:
    store, root = tree()
    with pytest.raises(NotFound):
        list(select(store, dag.resolve(store, root, [])))
    assert len(list(select(store, dag.resolve(store, root, []), "entity"))) == 1


@pytest.mark.parametrize(
    ("text", "size", "expected"),
    [
        ("0:*", 10, (0, 10)),
        ("2:4", 10, (2, 5)),
        ("-4:*", 10, (6, 10)),
        ("-400:*", 10, (0, 10)),
        ("4:-2", 10, (4, 9)),
        ("0:99", 10, (0, 10)),
        ("20:30", 10, (20, 10)),
    ],
)
def test_byte_ranges(text: str, size: int, expected: tuple[int, int]) -> None:
    assert ByteRange.parse(text).within(size) == expected
