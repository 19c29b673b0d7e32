"""Real nodes in network namespaces."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.peers.transfer.lab import CLUSTER, CountingIndex, Lab, LabNode
from tests.lib.namespaces import SWITCH, inside, is_supported
from tests.lib.nodes import dpip
from tests.lib.programs import absent
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.http.urls import location_of

pytestmark = pytest.mark.process


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    if not is_supported():
        absent("network namespaces", "they need root, and .ci/peers/iproute2")
    with Lab(tmp_path) as made:
        yield made


def open_ports(machine: LabNode) -> set[int]:
    """Return the ports on which a machine listens beyond loopback."""
    rows = map(str.split, Path(f"/proc/{machine.pid}/net/tcp").read_text().splitlines())
    return {int(row[1][9:], 16) for row in rows if row[3] == "0A" and row[1][:8] != "0100007F"}


@pytest.mark.promise(name="closed-services")
@pytest.mark.full
def test_two_laptops_need_one_setting(lab: Lab) -> None:
    """`lan` opens only the peer port, which has no index and starts no download."""
    first, second = lab.start(2)
    archive = wheel("demo", "1.0", size=10**6)
    lab.index.add("demo", archive)
    first.download([archive])
    assert not open_ports(first)
    for laptop in (first, second):
        with inside(laptop.pid):
            assert dpip("config", "set", "lan", "on", DPIP_HOME=str(laptop.home)).returncode == 0
    lab.wait_for_peers()

    second.download([archive])

    assert lab.index.downloaders == [first.address]
    with inside(second.pid):
        status = dpip("status", DPIP_HOME=str(second.home)).stdout
        peers = dpip("peers", DPIP_HOME=str(second.home)).stdout
    assert f"http://{first.address}:4749\n  has sent 1 file" in peers
    assert "100 % from peers or the cache, 1 MB saved this month\n" in status
    assert b"dpip_savings_ratio 1.0" in second.get("/metrics")
    assert b"1 file, 1 MB" in second.get("/network", as_owner=True)
    assert first.health()["savings"]["reason"] == "no peer had it"
    first.download([archive])
    assert first.health()["savings"]["percent"] == 50
    assert open_ports(first) == {4749}
    with inside(first.pid):
        dpip("config", "set", "lan", "off", DPIP_HOME=str(first.home))
    until(lambda: not open_ports(first))


@pytest.mark.full
def test_laptops_share_the_file_of_a_listed_index(lab: Lab) -> None:
    lab.connect()
    index = lab.enter_context(CountingIndex(host=SWITCH))
    index.add("lamp", archive := wheel("lamp", "1.0", size=10**6))
    laptops = lab.start(2, lan="on", public_hosts=index.origin)
    lab.wait_for_peers()

    for laptop in laptops:
        path = f"/upstream/{location_of(index.origin)}/packages/{archive.filename}"
        assert laptop.get(path, as_owner=True) == archive.content

    assert index.downloaders == [laptops[0].address]


@pytest.mark.alone
def test_a_cold_fleet_takes_one_copy_although_a_node_dies(lab: Lab) -> None:
    lab.start(12, cluster=CLUSTER)
    lab.wait_for_peers()
    archives = [wheel(f"demo{number}", "1.0", size=2 * 10**6) for number in range(8)]

    assert lab.download(archives, kill=1) <= 1.2
