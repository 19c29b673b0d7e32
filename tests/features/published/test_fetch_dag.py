"""`--keep` and `dpip store pin`: a whole index with few requests, and nothing but the index."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, get_args

import pytest
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.remote.distant_gateway import DistantGateway, Habit, distant_gateway
from tests.ipfs.stores import delete, multihashes
from tests.ipfs.trees import add_wrapped
from tests.lib.wheels import noise

from dpip.features.published.fetch_dag import fetch_dag
from dpip.features.published.tree import add_file
from dpip.ipfs import CID, MemoryBlockstore, unixfs
from dpip.ipfs.errors import NotFound
from dpip.ipfs.remote import DirectHttp, GatewayBlockstore, GatewayClient, RateLimits
from dpip.store.archives.content_store import opened

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from dpip.ipfs.disk import Archives

LARGE = {"large": {"large-1.whl": noise(6_000_000), "index.html": b"large 1"}}
SMALL = {f"small{n}": {"a.whl": b"wheel %d" % n, "index.html": b"page %d" % n} for n in range(10)}


@pytest.fixture
def archives(tmp_path: Path) -> Iterator[Archives]:
    with opened(tmp_path) as found:
        yield found


def index(store: MemoryBlockstore, projects: Mapping[str, Mapping[str, bytes]]) -> CID:
    root = unixfs.Directory(store)
    for name, files in projects.items():
        folder = unixfs.Directory(store)
        for filename, content in files.items():
            add_file(folder, store, filename, content)
        link = folder.write()
        root.set(name, link.cid, link.tsize)
    return root.write().cid


def fetch(archives: Archives, gateway: DistantGateway, root: CID, base: CID | None = None) -> None:
    client = GatewayClient(DirectHttp(gateway.url, timeout=3600))
    with contextlib.closing(GatewayBlockstore([client], rate_limits=RateLimits(3600))) as network:
        assert fetch_dag(archives, network, root, base)


def test_a_sharded_index_takes_two_requests(archives: Archives) -> None:
    store = MemoryBlockstore()
    root = index(store, {f"{n:0300}": {"a.whl": b"%d" % n} for n in range(1000)})
    assert unixfs.load(store, root).kind is unixfs.Kind.HAMT
    with distant_gateway(store) as gateway:
        fetch(archives, gateway, root)
    assert gateway.requests == ["raw", "car"]
    assert multihashes(archives.store) == sorted(
        one.cid.multihash for one in unixfs.walk(store, root)
    )


@pytest.mark.parametrize("habit", sorted(set(get_args(Habit)) - {"lies always"}))
def test_exactly_the_linked_blocks_are_stored(archives: Archives, habit: Habit) -> None:
    store = MemoryBlockstore()
    root = index(store, LARGE | SMALL)
    with distant_gateway(store, habit) as gateway:
        fetch(archives, gateway, root)
    assert multihashes(archives.store) == sorted(multihashes(store))


def test_duplicates_do_not_end_a_stream(archives: Archives) -> None:
    store = MemoryBlockstore()
    shared = {"a.whl.metadata": b"same", "b.whl.metadata": b"same", "zeros": bytes(3 * 2**20)}
    root = index(store, {name: files | shared for name, files in SMALL.items()})
    with distant_gateway(store, "only duplicates") as gateway:
        fetch(archives, gateway, root)
    assert gateway.requests == ["raw", "car"]
    assert multihashes(archives.store) == sorted(multihashes(store))


def test_a_file_is_resumed_where_its_stream_has_ended(archives: Archives) -> None:
    store = MemoryBlockstore()
    root = add_wrapped(store, noise(6_000_000)).cid
    with distant_gateway(store, "breaks off") as gateway:
        fetch(archives, gateway, root)
    assert gateway.requests == ["raw", "car", "car", "car"]


def test_a_second_try_fetches_only_what_the_first_has_missed(archives: Archives) -> None:
    store = MemoryBlockstore()
    root = index(store, LARGE | SMALL)
    delete(store, [CID.of(b"wheel 9")])
    with distant_gateway(store) as gateway:
        with pytest.raises(NotFound):
            fetch(archives, gateway, root)
        index(store, SMALL)
        gateway.requests.clear()
        fetch(archives, gateway, root)
    assert set(gateway.requests) == {"raw"}
    assert len(gateway.requests) <= 2


def test_an_update_fetches_only_what_has_changed(archives: Archives) -> None:
    store, release = MemoryBlockstore(), noise(2_500_000, b"2")
    newer = {"large": LARGE["large"] | {"large-2.whl": release, "index.html": b"large 1, 2"}}
    old, new = index(store, LARGE | SMALL), index(store, newer | SMALL)
    with distant_gateway(store) as gateway:
        fetch(archives, gateway, old)
        gateway.requests, gateway.sent_bytes = [], 0
        fetch(archives, gateway, new, old)
    assert sorted(gateway.requests) == ["car", "raw", "raw", "raw", "raw"]
    assert gateway.sent_bytes < len(release) + 5000
    list(unixfs.walk(archives.store, new))


def test_a_stored_archive_is_not_stored_again(archives: Archives) -> None:
    store = MemoryBlockstore()
    root = index(store, LARGE | SMALL)
    archives.add(put(archives.files, LARGE["large"]["large-1.whl"], "a.whl").sha256, split=False)
    with distant_gateway(store) as gateway:
        fetch(archives, gateway, root)
    assert not archives.store.has(CID.of(noise(2**20)))


def test_a_refused_stream_is_asked_for_again_after_the_pause(archives: Archives) -> None:
    store, answers = MemoryBlockstore(), iter([None, "1"])
    with distant_gateway(store) as gateway:
        gateway.retry_after = lambda: next(answers, None)
        fetch(archives, gateway, index(store, SMALL))
    assert gateway.requests == ["raw", "raw", "car"]
