from __future__ import annotations

import pytest

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.car import ByteRange, Scope, select
from dpip.ipfs.cid import CID, DAG_CBOR
from dpip.ipfs.codecs import dagcbor
from dpip.ipfs.errors import InvalidBlock, InvalidPath, LimitExceeded, NoLink, NotFound
from dpip.ipfs.unixfs import Kind, Link, dag, files, nodes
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
    for missing in (["b"], ["a", "list", "7"], ["a", "list", "²"], ["a", "n", "x"]):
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


def node(store: MemoryBlockstore, data: nodes.Data, *links: Link) -> CID:
    return nodes.write(nodes.encode(data), list(links), lambda block: store.put([block])).cid


def test_a_node_of_the_kind_raw_must_have_the_sizes_that_it_states() -> None:
    store = MemoryBlockstore([Block(HELLO, b"hello")])
    short = node(store, nodes.Data(Kind.RAW, b"abc", 100))
    without_sizes = node(store, nodes.Data(Kind.RAW, None, 1), Link(HELLO, "", 5))
    for cid in (short, without_sizes):
        with pytest.raises(InvalidBlock):
            list(files.read(store, cid))


def test_a_directory_is_no_part_of_a_file() -> None:
    store, directory = tree()
    root = node(store, nodes.Data(Kind.FILE, None, 5, (5,)), Link(directory, "", 5))
    with pytest.raises(InvalidPath):
        list(select(store, dag.resolve(store, root, []), "entity"))


@pytest.mark.parametrize(("fanout", "slot"), [(16, "0"), (256, "00"), (1024, "000")])
def test_the_entity_of_a_directory_has_its_shards(fanout: int, slot: str) -> None:
    store = MemoryBlockstore()
    shard = nodes.Data(Kind.HAMT, b"\1", hash_type=0x22, fanout=fanout)
    below = node(store, shard, Link(HELLO, f"{slot}a", 5))
    root = node(store, shard, Link(below, slot, 5))
    blocks = select(store, dag.resolve(store, root, []), "entity")
    assert [block.cid for block in blocks] == [root, below]
