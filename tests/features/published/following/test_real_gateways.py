"""Followers at the gateways of pinning services, and at a domain that Kubo serves."""

from __future__ import annotations

import json
import threading
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.features.published.following.commands import ask, run
from tests.ipfs.kubo import daemon
from tests.ipfs.name_server import name_server
from tests.ipfs.remote.distant_gateway import DistantGateway, distant_gateway
from tests.ipfs.trees import has_all
from tests.lib import programs
from tests.lib.nodes import dpip, node
from tests.lib.timeouts import expiring
from tests.lib.wheels import Archive, noise, wheel

from dpip.base.timeouts import Timeouts
from dpip.features.published.tree import PublishedFile, add_file, put_file, write_project
from dpip.ipfs import CID, MemoryBlockstore, car, unixfs
from dpip.ipfs.remote import DirectHttp, GatewayClient
from dpip.simple.model import File, Project

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine
    from tests.lib.nodes import LocalNode

pytestmark = pytest.mark.process

LAMP = wheel("lamp", "2.0", requires=["bulb"], files={"lamp/data.bin": noise(2_500_000)})
BULB = wheel("bulb", "1.0")
STORE = MemoryBlockstore()
KEY = "hunter+second"
DOMAIN = "packages.localhost"


def written(*, sharded: bool = False, **projects: Archive) -> CID:
    root = unixfs.Directory(STORE)
    for name, archive in projects.items():
        file = put_file(STORE, archive.content)
        page = Project(name, (File(archive.filename, "", {"sha256": archive.sha256}),))
        stored = {archive.filename: PublishedFile(file.cid, file.tsize, archive.metadata)}
        folder = write_project(STORE, page, stored)
        root.set(name, folder.cid, folder.tsize)
    for number in range(1000 * sharded):
        add_file(root, STORE, f"{number:0300}", b"same")
    return root.write().cid


ROOT = written(lamp=LAMP, bulb=BULB)


@pytest.fixture
def service() -> Iterator[DistantGateway]:
    """Serves only paths below ROOT, only with KEY, and always with duplicates."""
    with distant_gateway(STORE, "only duplicates") as gateway:
        gateway.pinned, gateway.key = ROOT, KEY.replace("+", " ")
        yield gateway


def link_to(name: str, follower: LocalNode) -> str:
    (file,) = follower.ask(f"/simple/{name}/").json()["files"]
    return str(file["url"].removeprefix("../.."))


def test_a_follower_installs_and_shows_its_key_to_nobody_else(
    machine: Machine, index: FixtureIndex, service: DistantGateway
) -> None:
    machine.environ |= {"DPIP_INDEX_URL": index.url, "DPIP_DEBUG": "1"}
    with distant_gateway(MemoryBlockstore()) as other:
        address = f"{ROOT}@{other.url}+{service.url}?token={KEY}+{other.url}/"
        commands = [
            ["index", "use", "--only", address],
            ["index", "refresh", "--wait", "--json"],
            ["download", "lamp", "-d", "wheels"],
            *(["index", "list", *how] for how in ([], ["--json"])),
            *(["config", "list", *how] for how in ([], ["--json"])),
            ["snapshot", "list", "--json"],
            ["status", "--json"],
            ["node", "logs"],
            ["node", "backup", "--packages-only", "backup.tar"],
        ]
        said = [machine.dpip(*command) for command in commands]
        files = {path.read_bytes() for path in (machine.project / "wheels").iterdir()}
        assert files == {LAMP.content, BULB.content}
        assert all(target.endswith(f"&token={KEY}") for target in service.targets)

        service.key = "another"
        said.append(machine.dpip("index", "refresh", "--wait", code=None))
        said.append(
            machine.dpip("store", "pin", f"{CID.of(b'')}@{service.url}?token={KEY}", code=1)
        )
        assert "status 401" in said[-1].stderr
        said.append(machine.dpip("doctor", code=None))
    shown = json.dumps([other.targets, *(done.stdout + done.stderr for done in said)])
    assert "hunter" not in shown
    machine.stop_node()
    stored = [path for path in machine.data.rglob("*") if path.is_file()]
    stored.append(machine.project / "backup.tar")
    assert [path.name for path in stored if b"hunter" in path.read_bytes()] == ["config.toml"]


def test_a_restarted_node_finds_the_path_of_a_file(
    index: FixtureIndex, service: DistantGateway, tmp_path: Path
) -> None:
    run(tmp_path, "index", "use", "--only", f"{service.url}/ipfs/{ROOT}?token={KEY}")
    with node(tmp_path, "--index-url", index.url) as follower:
        link = link_to("lamp", follower)
    with node(tmp_path, "--index-url", index.url) as follower:
        assert follower.ask(link).body == LAMP.content
        for page in ("/", "/readyz", "/metrics"):
            assert b"hunter" not in follower.ask(page, accept="text/html").body


@pytest.mark.parametrize("command", ["index use --keep", "store pin"])
def test_all_of_an_index_takes_two_requests(
    service: DistantGateway, tmp_path: Path, command: str
) -> None:
    run(tmp_path, *command.split(), f"{ROOT}@{service.url}?token={KEY}")
    assert has_all(tmp_path, ROOT)
    assert service.requests == ["raw", "car"]


def test_a_folder_below_the_root_is_pinned(service: DistantGateway, tmp_path: Path) -> None:
    run(tmp_path, "store", "pin", f"/ipfs/{ROOT}/lamp@{service.url}?token={KEY}")
    assert has_all(tmp_path, unixfs.resolve(STORE, ROOT, ["lamp"]).cid)


def test_a_snapshot_is_used_from_there(
    machine: Machine, index: FixtureIndex, service: DistantGateway, tmp_path: Path
) -> None:
    index.add("bulb", BULB)
    machine.environ["DPIP_INDEX_URL"] = index.url
    machine.write({"requirements.txt": "bulb"})
    machine.dpip("snapshot", "create", "requirements.txt", "-o", "bulb.car")
    with (machine.project / "bulb.car").open("rb") as file:
        carried = car.read(file)
        service.store, service.pinned = MemoryBlockstore(carried), carried.roots[0]
    home, address = tmp_path / "follower", f"{service.pinned}@{service.url}?token={KEY}"
    done = dpip("snapshot", "use", address, DPIP_HOME=str(home), DPIP_INDEX_URL=index.url)
    assert (done.returncode, done.stderr) == (0, "Its CID:\n")
    with node(home, "--index-url", "http://127.0.0.1:9/") as follower:
        assert follower.ask(link_to("bulb", follower)).body == BULB.content


def test_the_check_reads_below_the_root(service: DistantGateway, tmp_path: Path) -> None:
    run(tmp_path, "index", "use", f"{ROOT}@{service.url}?token={KEY}")
    run(tmp_path, "index", "refresh", "--wait")
    service.habit = "no CAR"
    (row,) = ask(tmp_path, "index", "refresh", "--wait", code=1)
    assert "status 406" in row["error"]["message"]


def test_a_gateway_gets_the_time_for_its_search(service: DistantGateway, tmp_path: Path) -> None:
    assert Timeouts().gateway > 30
    run(tmp_path, "index", "use", f"{ROOT}@{service.url}?token={KEY}")
    found = threading.Event()
    service.retry_after = lambda: None if found.wait() else ""
    done = dpip("index", "refresh", "--wait", DPIP_HOME=str(tmp_path), **expiring(gateway=0.1))
    found.set()
    assert done.returncode == 1
    assert "timed out" in done.stderr


def test_a_domain_is_its_own_gateway(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = written(lamp=LAMP, bulb=BULB, sharded=True)
    monkeypatch.setenv("IPFS_NS_MAP", f"{DOMAIN}:/ipfs/{root}")
    kubo = daemon.create(programs.require("kubo"), tmp_path / "kubo")
    kubo.run("dag", "import", stdin=b"".join(car.write([root], unixfs.walk(STORE, root))))
    with name_server({DOMAIN: f"/ipfs/{root}"}) as server:
        monkeypatch.setenv("DPIP_DNSLINK_SERVERS", server)
        try:
            kubo.start()
            address = f"{DOMAIN}@{kubo.gateway.replace('127.0.0.1', DOMAIN)}"
            run(tmp_path / "a", "index", "use", "--only", address)
            run(tmp_path / "a", "index", "refresh", "--wait")
            with node(tmp_path / "a", "--index-url", index.url) as follower:
                assert follower.ask(link_to("lamp", follower)).body == LAMP.content
                assert follower.ask(link_to("bulb", follower)).body == BULB.content
            run(tmp_path / "b", "index", "use", "--keep", address)
            assert has_all(tmp_path / "b", root)
            # Without the domain, the same Kubo takes CIDs, and leaves out duplicates unasked.
            with closing(GatewayClient(DirectHttp(kubo.gateway, timeout=3600))) as client:
                assert list(client.stream(root)) == list(unixfs.walk(STORE, root))[1:]
        finally:
            kubo.stop()
