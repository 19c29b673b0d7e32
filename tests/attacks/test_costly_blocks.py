"""Blocks that anybody can have a server store must neither stall it nor reveal a private file."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from tests.features.snapshots.exporting import export
from tests.features.team.listed_hosts import ask, file_at, listed_index
from tests.features.team.office import GOOD, Member, Office, in_office
from tests.ipfs import costly
from tests.ipfs.costly import CountingStore
from tests.ipfs.recipes.bombs import Bomb
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async
from tests.lib.wheels import Archive, wheel

from dpip.features.peers.transfer.deltas import Recipes
from dpip.features.published import tree
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.features.snapshots import importing
from dpip.ipfs import CID, MemoryBlockstore, car, unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.remote import FetchingBlockstore
from dpip.ipfs.unixfs import Directory
from dpip.simple.repository import UpstreamInvalid
from dpip.store.archives.content_store import maintain, opened

if TYPE_CHECKING:
    from pathlib import Path

    from starlette.types import Receive, Scope, Send

    from dpip.ipfs import WritableBlockstore

OPEN = ("public-packages", "ipfs-gateway")
PASSWORD = b"password = 1234\n"
SECRET = wheel("acme", "1.0", files={"acme/conf.py": PASSWORD})


async def get(office: Office, path: str, token: str = "") -> tuple[int, bytes]:
    headers = {"authorization": f"Bearer {token}"} if token else {}
    async with office.session.get(office.url + path, headers=headers) as response:
        return response.status, await response.read()


async def publish(office: Office, *archives: Archive) -> None:
    """Have the server store public files of a stranger, and deduplicate them."""
    for archive in archives:
        index = listed_index(office, archive)
        url = f"{file_at(index, archive)}?sha256={archive.sha256}"
        assert await ask(office, url) == archive.content
    await deduplicate(office)


async def deduplicate(office: Office) -> None:
    """Do what the server's maintenance does."""

    def work() -> None:
        with opened(office.server.settings.home) as archives:
            maintain(archives, hot_size=2**30)

    await asyncio.to_thread(work)


async def download_secret(office: Office) -> None:
    company = office.enter_context(FixtureIndex())
    company.add("acme", SECRET)
    office.route("acme", company.url)
    bob = await office.member("bob")
    assert await bob.versions("acme") == ["1.0"]
    assert await bob.download(SECRET) == (200, SECRET.content)


# The gateway


async def bomb_is_refused(office: Office, token: str) -> None:
    cid = costly.padded_bomb(office.server.stored.blocks, size=100)
    status, body = await get(office, f"/ipfs/{cid}", token)
    assert status == 400
    assert b"far more work" in body


@pytest.mark.promise(name="availability")
@in_office(public_services=OPEN)
async def test_an_open_gateway_refuses_a_bomb(office: Office) -> None:
    await bomb_is_refused(office, "")


@pytest.mark.promise(name="availability")
@in_office()
async def test_a_closed_gateway_refuses_the_bomb_of_a_member(office: Office) -> None:
    await bomb_is_refused(office, (await office.invite()).token)


@pytest.mark.promise(name="availability")
@in_office(public_services=OPEN)
async def test_a_downloaded_file_cannot_pose_as_a_node(office: Office) -> None:
    made = MemoryBlockstore()
    node = made.get(costly.padded(made, b"x"))
    await publish(office, Archive("lamp-1.0.tar.gz", node))
    assert await get(office, f"/ipfs/{CID.of(node)}") == (200, node)
    assert (await get(office, f"/ipfs/{costly.as_node(node)}"))[0] == 404


@pytest.mark.promise(name="availability")
def test_the_gateway_leaves_threads_for_pages_and_stops_for_clients_that_have_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reads, may_go_on, read = list[CID](), threading.Event(), ArchiveBlockstore.get

    def slow_disk(store: ArchiveBlockstore, cid: CID) -> bytes:
        reads.append(cid)
        may_go_on.wait()
        return read(store, cid)

    async def story() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(4))
        async with Office(tmp_path) as office:
            await office.open(public_services=OPEN)
            office.callback(may_go_on.set)
            blocks = office.server.stored.blocks
            file = costly.repeated(blocks, costly.add_leaf(blocks, b"x"), 1, 100)
            monkeypatch.setattr(ArchiveBlockstore, "get", slow_disk)
            unanswered = set[int]()

            async def counting(scope: Scope, receive: Receive, send: Send) -> None:
                unanswered.add(id(scope))
                try:
                    await office.server.application(scope, receive, send)
                finally:
                    unanswered.remove(id(scope))

            office.front = counting
            requests = [asyncio.create_task(get(office, f"/ipfs/{file}")) for _ in range(8)]
            await until_async(lambda: len(unanswered) == 8 and len(reads) >= 2)
            assert len(reads) == 2, "one client has two threads"
            assert await Member(office, office.server, office.url).versions("demo")
            assert await get(office, f"/files/{GOOD.sha256}/{GOOD.filename}") == (200, GOOD.content)
            member = (await office.invite()).token
            status, _ = await get(office, f"/ipfs/{CID.of(b'absent')}?format=raw", member)
            assert status == 404, "a member has threads that strangers cannot take"
            for request in requests:
                request.cancel()
            await until_async(lambda: not unanswered)
            may_go_on.set()
            assert await get(office, f"/ipfs/{CID.of(b'x')}") == (200, b"x")
            assert reads.count(CID.of(b"x")) == 1, "only this request has read the leaf"

    asyncio.run(story())


# Guesses at private files


@pytest.mark.promise(name="private-guesses")
@in_office(public_services=OPEN)
async def test_a_right_guess_at_a_private_file_is_answered_like_a_wrong_one(office: Office) -> None:
    await download_secret(office)
    await deduplicate(office)
    guesses = [PASSWORD, b"password = 4321\n"]

    async def answers() -> list[int]:
        return [(await get(office, f"/ipfs/{CID.of(guess)}"))[0] for guess in guesses]

    # A member of a public wheel becomes a block. This one is a node that links to both guesses.
    made = MemoryBlockstore()
    bait = Directory(made)
    for number, guess in enumerate(guesses):
        bait.set(str(number), CID.of(guess), len(guess))
    node = made.get(bait.write().cid)
    await publish(office, wheel("lamp", "1.0", files={"bait": node}))
    assert (await get(office, f"/ipfs/{costly.as_node(node)}?format=raw"))[0] == 200
    assert await answers() == [404, 404]


@pytest.mark.promise(name="private-guesses")
@in_office(public_services=OPEN)
async def test_a_published_guess_at_a_private_file_is_served_like_a_wrong_one(
    office: Office,
) -> None:
    """If the server hid the right one among the stranger's own blocks, that would tell it."""
    await download_secret(office)
    guesses = {"right": PASSWORD, "wrong": b"password = 4321\n"}
    await publish(office, wheel("lamp", "1.0", files=guesses))
    for guess in guesses.values():
        assert await get(office, f"/ipfs/{CID.of(guess)}") == (200, guess)


@pytest.mark.promise(name="private-guesses")
@in_office(public_services=OPEN)
async def test_a_strangers_link_reveals_no_chunk_of_a_file_that_became_private(
    office: Office,
) -> None:
    office.index.add("acme", SECRET)
    assert (await get(office, "/simple/acme/"))[0] == 200
    assert (await get(office, f"/files/{SECRET.sha256}/{SECRET.filename}"))[0] == 200
    await deduplicate(office)
    await office.server.index.private_files.mark([SECRET.sha256])
    office.route("acme", "private")
    blocks = office.server.stored.blocks
    assert blocks.has(CID.of(PASSWORD))
    bait = costly.repeated(blocks, CID.of(PASSWORD), len(PASSWORD), 1)
    assert (await get(office, f"/ipfs/{bait}?format=raw"))[0] == 200
    for cid in (bait, CID.of(PASSWORD)):
        assert (await get(office, f"/ipfs/{cid}"))[0] == 404


# Followed indexes, snapshots and recipes


def index_with_pages(store: WritableBlockstore, page: CID, names: list[str]) -> CID:
    """Return an index whose projects all have the same JSON page, and an HTML page to match."""
    project, root = Directory(store), Directory(store)
    project.set(tree.JSON_PAGE, page, 1)
    project.set(tree.PAGE, costly.EMPTY, 1)
    for name in names:
        root.set(name, project.write().cid, 1)
    root.set(tree.PAGE, costly.EMPTY, 1)
    return root.write().cid


@pytest.mark.promise(name="availability")
@in_office()
async def test_a_followed_index_with_a_bomb_for_a_page_is_refused(office: Office) -> None:
    (office.folder / "laptop").mkdir()
    with opened(office.folder / "laptop") as archives:
        root = index_with_pages(archives.store, costly.padded_bomb(archives.store, 100), ["lamp"])
    node = office.node("laptop", followed_indexes=(str(root),))
    with pytest.raises(UpstreamInvalid, match="far more work"):
        await node.features.published.followed.indexes[0].fetch("lamp")


@pytest.mark.promise(name="availability")
def test_a_followed_index_with_an_endless_list_of_projects_is_refused() -> None:
    store = CountingStore(limit=10)
    gigabyte = costly.repeated(store, costly.add_leaf(store, b" " * 2**20), 2**20, 1024)
    root = Directory(store)
    root.set(tree.PAGE, costly.repeated(store, gigabyte, 2**30, 1024), 1)
    path = f"/ipfs/{root.write().cid}"

    async def story() -> None:
        index = PublishedIndex("index", FetchingBlockstore(store), lambda: path, patient())
        async with contextlib.aclosing(index):
            await anext(index.projects())

    with pytest.raises(UpstreamInvalid, match="larger than"):
        asyncio.run(story())


@pytest.mark.promise(name="availability")
def test_a_snapshot_with_a_bomb_for_a_page_is_refused(tmp_path: Path) -> None:
    store, path = MemoryBlockstore(), tmp_path / "bomb.car"
    root = index_with_pages(store, costly.padded_bomb(store, 100), ["lamp"])
    path.write_bytes(b"".join(car.write([root], unixfs.walk(store, root))))
    done = dpip("snapshot", "use", str(path), "--home", str(tmp_path / "home"))
    assert done.returncode != 0
    assert "the page of lamp: the content takes far more work" in done.stderr


@pytest.mark.promise(name="availability")
def test_a_snapshot_cannot_repeat_a_costly_page_under_many_names(tmp_path: Path) -> None:
    """Each page alone is within the budget."""
    path, store = tmp_path / "a.car", CountingStore(limit=200)
    honest = export(path, [wheel("lamp", "1.0")]).root
    with path.open("rb") as file:
        store.put(car.read(file))
    project = Directory(store, unixfs.resolve(store, honest, ["lamp"]).cid)
    page = b"".join(unixfs.read(store, unixfs.resolve(store, honest, ["lamp", tree.JSON_PAGE]).cid))
    project.set(tree.JSON_PAGE, costly.padded(store, page), 1)
    root, folder = Directory(store, honest), project.write().cid
    for number in range(1000):
        root.set(f"lamp{number}", folder, 1)
    with pytest.raises(importing.BadSnapshot, match="far more work"):
        importing.files_of(store, root.write().cid)


@pytest.mark.promise(name="availability")
def test_a_slow_recipe_of_a_peer_is_given_up(tmp_path: Path) -> None:
    may_go_on = threading.Event()

    class SlowStore(CountingStore):
        def get(self, cid: CID) -> bytes:
            may_go_on.wait()
            return super().get(cid)

    made = Bomb()
    made.store = store = SlowStore(limit=100)
    recipes = Recipes(store, store.has)
    with contextlib.closing(recipes), (tmp_path / "wheel").open("wb") as file:
        is_rebuilt = asyncio.run(recipes.rebuild(made.recipe(b""), 1, file, patience=0))
        may_go_on.set()
    recipes._threads.shutdown()
    assert not is_rebuilt
    assert store.reads <= 1, "nothing is read after the block that was under way"
