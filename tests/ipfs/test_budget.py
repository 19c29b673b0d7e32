"""Each walk over blocks ends when it costs too much, or when its caller has gone."""

from __future__ import annotations

import asyncio
import threading
from itertools import islice
from typing import TYPE_CHECKING

import pytest
from tests.ipfs import costly
from tests.ipfs.costly import EMPTY, CountingStore, add_leaf, add_node, repeated
from tests.ipfs.gateway.asking import world
from tests.ipfs.recipes.bombs import Bomb

from dpip.ipfs import CID, MemoryBlockstore, ObservedBlockstore, car, recipes, stopping_when, unixfs
from dpip.ipfs.errors import InvalidBlock, LimitExceeded, Unavailable
from dpip.ipfs.recipes import recipe
from dpip.ipfs.unixfs import Link, nodes, traverse

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.ipfs import Blockstore

MIB = 2**20


def test_a_file_with_a_large_node_for_each_byte_is_refused() -> None:
    store = CountingStore(limit=30)
    with pytest.raises(LimitExceeded, match="far more work"):
        b"".join(unixfs.read(store, costly.padded_bomb(store)))


def test_a_file_of_empty_parts_is_refused_at_its_first_node() -> None:
    store = CountingStore(limit=2)
    with pytest.raises(LimitExceeded):
        b"".join(unixfs.read(store, costly.bomb(store)))


def test_a_file_with_a_block_for_each_byte_is_refused() -> None:
    store = CountingStore(limit=11_000)
    thousand = repeated(store, add_leaf(store, b"x"), 1, 1000)
    with pytest.raises(LimitExceeded):
        b"".join(unixfs.read(store, repeated(store, thousand, 1000, 1000)))


def test_a_file_cannot_take_one_byte_of_a_large_leaf() -> None:
    store = CountingStore(limit=2)
    with pytest.raises(InvalidBlock, match="size in its parent"):
        b"".join(unixfs.read(store, repeated(store, add_leaf(store, bytes(MIB)), 1, 5000)))


def test_honest_content_at_the_start_does_not_pay_for_a_bomb_at_the_end() -> None:
    store = CountingStore(limit=1030)
    zeros = repeated(store, add_leaf(store, bytes(MIB)), MIB, 1000)
    data = nodes.Data(nodes.Kind.FILE, blocksizes=(1000 * MIB, 5000))
    file = add_node(store, data, Link(zeros), Link(costly.padded_bomb(store)))
    with pytest.raises(LimitExceeded):
        sum(map(len, unixfs.read(store, file)))


@pytest.mark.full
def test_nested_nodes_cannot_fill_the_memory_with_links() -> None:
    store = MemoryBlockstore()
    cid = add_leaf(store, b"x")
    for _ in range(2):
        data = nodes.Data(nodes.Kind.FILE, blocksizes=(1, *[0] * 26_000))
        cid = add_node(store, data, Link(cid), *[Link(EMPTY)] * 26_000)
    path = unixfs.resolve(store, cid, [])
    for walk in (
        unixfs.read(store, cid),
        car.select(store, path),
        car.select(store, path, "entity"),
    ):
        with pytest.raises(LimitExceeded, match="links"):
            list(walk)


def test_a_path_through_many_large_directories_is_refused() -> None:
    store = CountingStore(limit=30)
    cid = EMPTY
    for _ in range(100):
        links = Link(cid, "d"), Link(EMPTY, "-" * 200_000)
        cid = add_node(store, nodes.Data(nodes.Kind.DIRECTORY), *links)
    with pytest.raises(LimitExceeded):
        unixfs.resolve(store, cid, ["d"] * 100)


def test_a_directory_cannot_list_a_name_without_end() -> None:
    store = CountingStore(limit=10)
    root = unixfs.load(store, costly.endless_directory(store, "lamp"))
    with pytest.raises(InvalidBlock, match="same shard twice"):
        list(unixfs.entries(store, root))


@pytest.mark.full
def test_comparing_two_endless_directories_ends() -> None:
    store = CountingStore(limit=20_000)
    old, new = (costly.endless_directory(store, name) for name in ("lamp", "oil"))
    with pytest.raises(LimitExceeded):
        set(unixfs.changed_entries(store, old, new))


def test_a_difference_reads_shared_nodes_of_the_base_once() -> None:
    store = CountingStore(limit=100)
    old, new = add_leaf(store, b"a"), add_leaf(store, b"b")
    for level in range(30):
        old, new = (repeated(store, cid, 2**level, 2) for cid in (old, new))
    assert len(list(traverse.difference(store, new, old))) == 31


@pytest.mark.promise(name="availability")
@pytest.mark.parametrize("part", [recipe.ABOUT, recipe.PLAN])
def test_a_recipe_with_an_endless_empty_file_is_refused(part: str) -> None:
    made = Bomb()
    made.store = store = CountingStore(limit=36_000)
    endless = add_leaf(store, b"")
    for _ in range(10):
        endless = repeated(store, endless, 0, 16)
    parts = {link.name: link for link in unixfs.load(store, made.recipe(b"")).links}
    root = made.folder(**parts | {part: Link(endless)}).cid
    with pytest.raises(LimitExceeded):
        recipes.rebuild(store.get, root, len)


# Honest content


@pytest.mark.parametrize(("chunk", "width"), [(MIB, 1024), (256 * 1024, 174)])
def test_gigabytes_of_zeros_are_read(chunk: int, width: int) -> None:
    """These are the layouts of `ipfs add`, in which such a file has only three blocks."""
    store = MemoryBlockstore()
    node = repeated(store, add_leaf(store, bytes(chunk)), chunk, width)
    count = 4 * 2**30 // (chunk * width)
    file, size = repeated(store, node, chunk * width, count), chunk * width * count
    assert sum(map(len, unixfs.read(store, file))) == size
    assert b"".join(unixfs.read(store, file, size - 3)) == bytes(3)
    sent = car.select(store, unixfs.resolve(store, file, []), duplicates=True)
    assert sum(1 for _ in sent) == 1 + count * (1 + width)


def test_the_gateway_sends_a_file_of_zeros_and_any_range_of_it() -> None:
    gateway = world()
    zeros = repeated(gateway.store, add_leaf(gateway.store, bytes(300_000)), 300_000, 20)
    assert gateway.ask(f"/ipfs/{zeros}").body == bytes(6_000_000)
    assert gateway.ask(f"/ipfs/{zeros}", range="bytes=7-2500006").body == bytes(2_500_000)


@pytest.mark.full
def test_an_index_of_many_projects_is_listed_and_exported() -> None:
    store, count = MemoryBlockstore(), 150_000
    directory = unixfs.Directory(store)
    for number in range(count):
        directory.set(f"p{number}", add_leaf(store, b"%d" % number), 1)
    root = directory.write().cid
    assert sum(1 for _ in unixfs.entries(store, unixfs.load(store, root))) == count
    assert sum(1 for _ in car.select(store, unixfs.resolve(store, root, []))) > count


# Callers that have gone


WALKS: dict[str, Callable[[Blockstore, CID], object]] = {
    "read": lambda store, cid: list(unixfs.read(store, cid)),
    "walk": lambda store, cid: list(unixfs.walk(store, cid)),
    "select": lambda store, cid: list(car.select(store, unixfs.resolve(store, cid, []))),
    "resolve": lambda store, cid: unixfs.resolve(store, cid, ["name"]),
    "compare": lambda store, cid: list(unixfs.changed_entries(store, cid, EMPTY)),
    "rebuild": lambda store, cid: recipes.rebuild(store.get, cid, len),
}


@pytest.mark.parametrize("name", WALKS)
def test_a_walk_that_must_stop_reads_nothing(name: str) -> None:
    store = CountingStore(limit=0)
    file = repeated(store, add_leaf(store, b"x"), 1, 2)
    with stopping_when(lambda: True), pytest.raises(Unavailable, match="stopped"):
        WALKS[name](store, file)


def test_a_walk_ends_when_the_task_that_awaits_it_is_cancelled() -> None:
    store, began, cancelled = CountingStore(limit=10), threading.Event(), threading.Event()
    file = repeated(store, add_leaf(store, b"x"), 1, 5)

    def pause(_: object) -> None:
        began.set()
        cancelled.wait()

    async def story() -> None:
        pieces = unixfs.read(ObservedBlockstore(store, pause), file)
        reading = asyncio.create_task(unixfs.run_walk(None, lambda: list(islice(pieces, 5))))
        await asyncio.to_thread(began.wait)
        reading.cancel()
        await asyncio.wait([reading])
        cancelled.set()

    asyncio.run(story())  # waits for the thread
    assert store.reads == 1
