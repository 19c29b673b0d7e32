"""Reading from a gateway that serves only the paths below a pinned root."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.remote.distant_gateway import DistantGateway, Habit, distant_gateway
from tests.ipfs.trees import add_wrapped
from tests.lib.wheels import noise

from dpip.features.published.tree import add_file
from dpip.ipfs import CID, DAG_PB, Block, MemoryBlockstore, unixfs
from dpip.ipfs.errors import ContentMismatch, NotFound, Unavailable
from dpip.ipfs.remote import DirectHttp, GatewayClient, Paths

if TYPE_CHECKING:
    from collections.abc import Iterator

STORE = MemoryBlockstore()
FILE = add_wrapped(STORE, noise(30_000), 1000, 4)
LEAF = next(block for block in unixfs.walk(STORE, FILE.cid) if len(block.data) >= 1000).cid


def sharded() -> CID:
    folder, root = unixfs.Directory(STORE), unixfs.Directory(STORE)
    folder.set("a 1+cpu?.whl", FILE.cid, FILE.tsize)
    link = folder.write()
    root.set("lamp", link.cid, link.tsize)
    for number in range(1000):
        add_file(root, STORE, f"{number:0300}", b"same")
    return root.write().cid


ROOT = sharded()


@contextlib.contextmanager
def pinning(
    local: MemoryBlockstore, habit: Habit = "honest"
) -> Iterator[tuple[DistantGateway, GatewayClient]]:
    with distant_gateway(STORE, habit) as gateway:
        gateway.pinned = ROOT
        http = DirectHttp(gateway.url, timeout=3600)
        client = GatewayClient(http, None, Paths(local), lambda: {ROOT: f"/ipfs/{ROOT}"})
        with contextlib.closing(client):
            yield gateway, client


def nodes() -> MemoryBlockstore:
    blocks = unixfs.walk(STORE, ROOT)
    return MemoryBlockstore([x for x in blocks if x.cid.codec == DAG_PB and x.cid != LEAF])


def test_shards_entries_and_parts_of_files_are_read_after_one_refusal() -> None:
    assert unixfs.load(STORE, ROOT).kind is unixfs.Kind.HAMT
    with pinning(MemoryBlockstore()) as (gateway, client):
        file = unixfs.resolve(client, ROOT, ["lamp", "a 1+cpu?.whl"]).cid
        assert b"".join(unixfs.read(client, file)) == noise(30_000)
        assert list(client.stream(file)) == list(unixfs.walk(STORE, file))[1:]
    assert sum(str(ROOT) not in target for target in gateway.targets) == 1


def test_stored_nodes_tell_the_path_too() -> None:
    with pinning(nodes()) as (gateway, client):
        assert client.size(LEAF) == STORE.size(LEAF)
    assert gateway.requests == ["HEAD", "car"]


@pytest.mark.parametrize(
    ("habit", "error"), [("lies in streams", ContentMismatch), ("endless", Unavailable)]
)
def test_nothing_but_the_right_block_is_taken(habit: Habit, error: type[Exception]) -> None:
    with pinning(nodes(), habit) as (_, client), pytest.raises(error):
        client.get(LEAF)


def test_a_missing_block_costs_an_ordinary_gateway_one_request() -> None:
    with pinning(nodes()) as (gateway, client):
        gateway.pinned, gateway.store = None, MemoryBlockstore()
        with pytest.raises(NotFound):
            client.get(LEAF)
    assert gateway.requests == ["raw"]


@pytest.mark.parametrize("name", [b"..", b"a/"])
def test_no_link_leads_a_request_out_of_the_root(name: bytes) -> None:
    folder = unixfs.Directory(store := MemoryBlockstore())
    folder.set("zz", FILE.cid, FILE.tsize)
    data = store.get(folder.write().cid).replace(b"zz", name)
    root = CID.v1(DAG_PB, CID.of(data).multihash)
    assert Paths(MemoryBlockstore([Block(root, data)])).find(root, FILE.cid) is None
