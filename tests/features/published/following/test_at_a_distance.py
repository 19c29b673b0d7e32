"""Commands of a follower whose gateway is far away, limits requests, or is another follower."""

from __future__ import annotations

import json
import threading
import time
from typing import TYPE_CHECKING

import pytest
from tests.features.published.stored_files import store as store_file
from tests.ipfs.remote.distant_gateway import DistantGateway, distant_gateway
from tests.ipfs.trees import add_wrapped
from tests.lib.nodes import dpip, node
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, noise, wheel

from dpip import api
from dpip.features.published.tree import PublishedFile, add_file, put_file, write_project
from dpip.ipfs import CID, RAW, Block, MemoryBlockstore, ipns, unixfs
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from dpip.store.archives.owner_files import ReaderFiles

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine
    from tests.lib.nodes import LocalNode

pytestmark = pytest.mark.process

KEY = ipns.PrivateKey.from_seed(bytes(32))
NAME = KEY.name.encode("k")
MEMBERS = {f"lamp/part{number}.bin": noise(8000, b"%d" % number) for number in range(400)}
LAMP, BULB = wheel("lamp", "2.0", requires=["bulb"], files=MEMBERS), wheel("bulb", "1.0")
KEEPING = "used projects of indexes"


def publish(gateway: DistantGateway, folders: dict[str, unixfs.Link]) -> CID:
    assert isinstance(gateway.store, MemoryBlockstore)
    root = unixfs.Directory(gateway.store)
    for name, link in folders.items():
        root.set(name, link.cid, link.tsize)
    cid, expires = root.write().cid, time.time_ns() + 3600 * ipns.SECOND
    gateway.record = ipns.create(KEY, f"/ipfs/{cid}", sequence=1, expires=expires).raw
    return cid


def as_dpip_writes(store: MemoryBlockstore, name: str, archive: Archive) -> unixfs.Link:
    link = put_file(store, archive.content)
    page = Project(name, (File(archive.filename, "", {"sha256": archive.sha256}),))
    stored = PublishedFile(link.cid, link.tsize, archive.metadata)
    return write_project(store, page, {archive.filename: stored})


def as_ipfs_adds(store: MemoryBlockstore, archive: Archive, fragment: str = "") -> unixfs.Link:
    folder, link = unixfs.Directory(store), add_wrapped(store, archive.content)
    folder.set(archive.filename, link.cid, link.tsize)
    add_file(folder, store, "index.html", f'<a href="{archive.filename}{fragment}">'.encode())
    return folder.write()


@pytest.fixture
def gateway() -> Iterator[DistantGateway]:
    """Has lamp 2.0 and bulb."""
    with distant_gateway(store := MemoryBlockstore()) as serving:
        projects = {"lamp": LAMP, "bulb": BULB}
        publish(serving, {name: as_dpip_writes(store, name, one) for name, one in projects.items()})
        yield serving


@pytest.fixture
def machine(machine: Machine, index: FixtureIndex) -> Machine:
    """Its node has `index` as upstream, to which followed indexes add their files."""
    machine.environ["DPIP_INDEX_URL"] = index.url
    return machine


def download(machine: Machine, code: int = 0, **variables: str) -> tuple[set[str], str]:
    """Return the files that `dpip download lamp` gets, and its messages."""
    folder = machine.project / str(len(list(machine.project.iterdir())))
    done = machine.dpip("download", "lamp", "-d", folder, code=code, **variables)
    return {path.name for path in folder.glob("*")}, done.stderr


def test_a_download_takes_five_requests_for_each_project(
    machine: Machine, gateway: DistantGateway
) -> None:
    machine.dpip("index", "use", "--only", f"{NAME}@{gateway.url}")
    assert download(machine)[0] == {LAMP.filename, BULB.filename}
    blocks = [kind for kind in gateway.requests if kind != "ipns-record"]
    # The root; a directory, two pages, the metadata and the file of each; one stream.
    assert len(blocks) <= 1 + 2 * 5 + 1
    assert blocks.count("car") == 1
    assert "HEAD" not in blocks


def test_cat_and_pin_take_a_stream(gateway: DistantGateway, tmp_path: Path) -> None:
    assert isinstance(gateway.store, MemoryBlockstore)
    text = put_file(gateway.store, b"".join(b"%d\n" % number for number in range(500_000))).cid
    done = dpip("ipfs", "cat", f"{text}@{gateway.url}", "--home", str(tmp_path))
    assert done.stdout.endswith("\n499999\n"), done.stderr
    assert gateway.requests == ["raw", "car"]
    dpip("store", "pin", f"/ipns/{NAME}@{gateway.url}", "--home", str(tmp_path)).check_returncode()
    assert gateway.requests[2:] == ["ipns-record", "raw", "car"]


@pytest.mark.parametrize("is_page_stored", [False, True])
def test_a_slow_index_is_waited_for(
    machine: Machine, index: FixtureIndex, gateway: DistantGateway, is_page_stored: bool
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    machine.environ |= expiring(stored_page=0.5)
    if is_page_stored:
        download(machine)
    machine.dpip("index", "use", f"{NAME}@{gateway.url}")
    gateway.delay = 0.2
    files, said = download(machine)
    assert files == {LAMP.filename, BULB.filename}
    assert "not reached" not in said


def test_a_pause_of_the_gateway_is_announced_and_waited_for(
    machine: Machine, index: FixtureIndex, gateway: DistantGateway
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    machine.dpip("index", "use", f"{NAME}@{gateway.url}")
    machine.dpip("index", "refresh", "--wait")
    refusals = iter(["3"])
    gateway.retry_after = lambda: next(refusals, None)
    machine.environ |= expiring(publisher=2)
    files, said = download(machine)
    assert files == {LAMP.filename, BULB.filename}
    assert f"dpip: {gateway.url} limits the rate of requests (status 429); waiting for 3 s" in said


@pytest.mark.full
@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_own_commands_announce_a_pause_too(
    machine: Machine, gateway: DistantGateway, command: str
) -> None:
    machine.dpip("index", "use", "--only", f"{NAME}@{gateway.url}")
    machine.dpip("index", "refresh", "--wait")
    (machine.project / "requirements.txt").write_text("bulb")
    refusals = iter(["3"])
    gateway.retry_after = lambda: next(refusals, None)
    assert machine.dpip(command, "requirements.txt").stderr.count("waiting for 3 s") == 1


def test_the_python_api_stops_asking_for_pauses_when_it_returns(
    gateway: DistantGateway, index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("DPIP_INDEX_URL", index.url)
    dpip("index", "use", "--only", f"{NAME}@{gateway.url}").check_returncode()
    with node(tmp_path / "home"):
        assert list(api.download(api.resolve("bulb"), tmp_path / "files")) == ["bulb"]
        until(lambda: "wait-notices" not in {each.name for each in threading.enumerate()})


def test_a_skipped_index_is_named_by_the_command_and_by_the_status(
    machine: Machine, index: FixtureIndex, gateway: DistantGateway
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    index.add("desk", wheel("desk", "1.0"))
    machine.dpip("index", "use", f"{NAME}@{gateway.url}")
    machine.dpip("index", "refresh", "--wait")
    store, gateway.store = gateway.store, MemoryBlockstore()
    warning = f"the followed index {NAME} could not be read and was skipped"
    files, said = download(machine)
    assert files == {"lamp-1.0-py3-none-any.whl"}
    assert warning in said
    assert warning in machine.dpip("resolve", "lamp").stderr
    machine.dpip("resolve", "desk")
    assert f"{NAME} was skipped for desk and" in machine.dpip("status", code=None).stdout

    gateway.store = store
    files, said = download(machine)
    assert LAMP.filename in files
    # Nobody asks for the other page again, so the status advises this.
    machine.dpip("index", "refresh", "--wait")
    assert "was skipped" not in said + machine.dpip("status").stdout


def test_a_closed_index_is_never_skipped(
    machine: Machine, index: FixtureIndex, gateway: DistantGateway
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    machine.dpip("index", "use", "--only", f"{NAME}@{gateway.url}")
    machine.dpip("index", "refresh", "--wait")
    gateway.retry_after = lambda: "300"
    machine.environ |= expiring(rate_limit=70)
    files, said = download(machine, code=1, PIP_RETRIES="0")
    assert not files
    assert "limits the rate of requests" in said


def fetch_lamp(follower: LocalNode) -> None:
    (file,) = until(lambda: follower.ask("/simple/lamp/").json().get("files"))
    assert follower.ask(file["url"].removeprefix("../..")).body == LAMP.content
    follower.wait_until_idle()
    follower.run_tasks(KEEPING)


@pytest.mark.parametrize("keep", [[], ["--keep"]])
@pytest.mark.parametrize("rule", ["block", "private"])
@pytest.mark.parametrize("fragment", ["", f"#sha256={LAMP.sha256}"], ids=["no hash", "hash"])
def test_a_follower_passes_on_the_blocks_of_ipfs_add_until_the_file_is_withheld(
    index: FixtureIndex, tmp_path: Path, keep: list[str], rule: str, fragment: str
) -> None:
    home, store = ("--home", str(tmp_path)), MemoryBlockstore()
    with distant_gateway(store) as gateway:
        root = publish(gateway, {"lamp": as_ipfs_adds(store, LAMP, fragment)})
        dpip("index", "use", "--only", *keep, f"{NAME}@{gateway.url}", *home).check_returncode()
        strangers = {"DPIP_PRIVATE_READERS": "192.0.2.1", "DPIP_PUBLIC_SERVICES": "ipfs-gateway"}
        with node(tmp_path, "--index-url", index.url) as follower:
            fetch_lamp(follower)
    blocks = list(unixfs.walk(store, unixfs.resolve(store, root, ["lamp", LAMP.filename]).cid))
    standard = list(unixfs.walk(store, put_file(store, LAMP.content).cid))

    def statuses(**variables: str) -> set[int]:
        with node(tmp_path, "--offline", port=0, **strangers | variables) as follower:
            paths = [f"/ipfs/{block.cid}?format=raw" for block in (*blocks, *standard)]
            paths.append(f"/ipns/{NAME}/lamp/{LAMP.filename}")
            return {follower.ask(path).status for path in paths}

    assert statuses() == {200}
    assert statuses(DPIP_PUBLIC_SERVICES="") == {403}
    if rule == "block":
        dpip("block", "lamp==2.0", "--why", "bad", *home).check_returncode()
    else:
        ReaderFiles(tmp_path).add(LAMP.sha256)
    # The store finds a block by its hash alone.
    blocks += [Block(CID.v1(RAW, block.cid.multihash), b"") for block in blocks]
    assert statuses() <= {404, 410}


def test_an_index_cannot_test_guesses_of_a_private_file(tmp_path: Path) -> None:
    ReaderFiles(tmp_path).add(LAMP.sha256)
    store_file(tmp_path, LAMP)
    with distant_gateway(store := MemoryBlockstore()) as gateway:
        root = publish(gateway, {"lamp": as_ipfs_adds(store, LAMP, f"#sha256={LAMP.sha256}")})
        dpip("index", "use", "--only", f"{root}@{gateway.url}", "--home", str(tmp_path))
        with node(tmp_path, "--index-url", "http://127.0.0.1:9/") as follower:
            assert follower.ask("/simple/lamp/").status == 200
            follower.run_tasks(KEEPING)
    with opened(tmp_path) as archives:
        assert archives.published_as(add_wrapped(store, LAMP.content).cid) is None


def test_the_same_stored_files_publish_the_same_root(index: FixtureIndex, tmp_path: Path) -> None:
    roots = set()
    for home, release in (("a", LAMP), ("b", wheel("lamp", "3.0"))):
        index.add("lamp", release)
        with node(tmp_path / home, "--index-url", index.url) as publisher:
            (file,) = [
                f for f in publisher.ask("/simple/lamp/").json()["files"] if "2.0" in f["url"]
            ]
            publisher.ask(file["url"].removeprefix("../.."))
            publisher.wait_until_idle()
        done = dpip("index", "publish", "--json", "--home", str(tmp_path / home))
        roots.add(json.loads(done.stdout)["root"])
    (root,) = roots
    listed = dpip("ipfs", "ls", f"{root}/lamp", "--home", str(tmp_path / "a")).stdout
    assert str(put_file(MemoryBlockstore(), LAMP.content).cid) in listed


def test_a_project_that_a_new_catalog_lacks_leaves_the_index(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    index.add("bulb", BULB)

    def published(*projects: str) -> set[str]:
        machine.dpip("download", *projects, "-d", "wheels", "--no-cache-dir")
        machine.stop_node()
        listed = machine.dpip("ipfs", "ls", machine.json("index", "publish")["root"]).stdout
        return {line.split()[-1] for line in listed.splitlines()}

    assert published("lamp", "bulb") == {"bulb", "index.html", "lamp"}
    for path in machine.data.glob("cache.db*"):
        path.unlink()
    assert published("lamp") == {"index.html", "lamp"}
