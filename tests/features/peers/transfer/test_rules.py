"""Order, proofs, addresses, and the counting of savings."""

from __future__ import annotations

import ipaddress
from pathlib import Path

import pytest

from dpip.base.errors import UsageError
from dpip.cache.files.traffic import BytesBySource, MissReason, Traffic
from dpip.features.peers.discovery.addresses import PeerAddresses
from dpip.features.peers.peer import Peer, PeerLocation
from dpip.features.peers.transfer.rules import ancestors, ranked_before
from dpip.settings import Settings, cluster_address, coerce


def test_nodes_agree_on_one_tree_for_each_file() -> None:
    nodes = [Peer(PeerLocation.at("10.0.0.1", number), str(number)) for number in range(50)]
    roots = set()
    for key in "abcdef":
        paths = {node: ancestors(ranked_before(key, node.id, nodes)) for node in nodes}
        (root,) = (node for node, path in paths.items() if not path)
        assert all(path[1:] == paths[path[0]] and len(path) <= 4 for path in paths.values() if path)
        roots.add(root)
    assert len(roots) > 3


def test_a_short_secret_is_refused() -> None:
    with pytest.raises(UsageError):
        coerce("cluster_secret", "secret")


@pytest.mark.promise(name="internal-addresses")
def test_addresses_of_peers() -> None:
    """A peer cannot direct a node to loopback, to a metadata service or to the internet."""
    alone, lan, cluster = PeerAddresses(), PeerAddresses(), PeerAddresses()
    alone.configure(Settings(Path(), peer_networks=("10.0.0.0/8",)))
    lan.configure(Settings(Path(), lan=True))
    cluster.configure(Settings(Path(), cluster="nodes"))
    assert not alone.is_allowed("10.0.0.1")
    lan.interfaces = [ipaddress.IPv4Interface(text) for text in ("192.168.1.2/24", "8.8.8.1/24")]
    assert lan.is_allowed("192.168.1.9")
    assert not lan.is_allowed("10.0.0.1")
    assert cluster.is_allowed("10.0.0.1")
    for text in ("127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0", "169.254.169.254", "8.8.8.8", "name"):
        assert not lan.is_allowed(text)
        assert not cluster.is_allowed(text)
    cluster.interfaces = [ipaddress.IPv4Interface("169.254.1.2/16")]
    for metadata_service in ("169.254.169.254", "fd00:ec2:0::254", "100.100.100.200"):
        assert not cluster.is_allowed(metadata_service)


def test_the_setting_cluster() -> None:
    assert cluster_address("dpip.default.svc") == ("dpip.default.svc", None)
    assert cluster_address("http://[fd00::1]:4747/") == ("fd00::1", 4747)
    with pytest.raises(UsageError):
        coerce("cluster", "two names")


@pytest.mark.parametrize("reason", MissReason)
def test_low_savings_name_the_reason_that_cost_most(reason: MissReason) -> None:
    traffic = Traffic()
    for one in (*MissReason, reason):
        traffic.count_download({"peer": 10**9, "upstream": 10**9}, one, 0)
    assert traffic.summary(0).text == (
        f"50 % from peers or the cache, 5 GB saved this month; main reason: {reason} (2 GB)"
    )
    traffic.count_response("stored", 25 * 10**8, 0)
    assert traffic.summary(0).text == "60 % from peers or the cache, 7.5 GB saved this month"


def test_savings_survive_a_restart_and_start_again_each_month() -> None:
    before, february = Traffic(), 32 * 86400
    before.count_response("stored", 5, 0)
    traffic = Traffic.decode(before.encode())
    assert traffic.summary(0).saved_bytes == 5
    assert traffic.summary(february).percent is None
    traffic.count_response("stored", 2, february)
    assert (traffic.summary(february).saved_bytes, traffic.total["cache"]) == (2, 7)


def test_a_file_that_was_fetched_ahead_is_no_saving_after_a_restart() -> None:
    """As a wheel is for its metadata, if the index has no range requests."""
    before = Traffic()
    before.start_download("wheel")
    before.count_download({"upstream": 5}, MissReason.ABSENT, 0)
    traffic = Traffic.decode(before.encode())
    traffic.count_response("wheel", 5, 0)
    assert (traffic.summary(0).saved_bytes, traffic.has_changed) == (0, True)
    traffic = Traffic.decode(traffic.encode())
    traffic.count_response("wheel", 5, 0)
    assert traffic.summary(0).saved_bytes == 5


@pytest.mark.parametrize(
    "text", ["", "no", "[1]", '["", {"cache": "many"}, {}, {}, []]', '["", {}, {}, 1, []]']
)
def test_invalid_statistics_count_as_zero(text: str) -> None:
    assert Traffic.decode(text).encode() == Traffic().encode()


def test_a_file_from_the_node_of_a_team_is_not_one_from_a_peer() -> None:
    traffic = Traffic()
    traffic.count_download({"team": 700}, MissReason.ABSENT, 0)
    assert BytesBySource.of(traffic.total) == BytesBySource(cache=0, peers=0, team=700, upstream=0)
    assert (traffic.total["peer_files"], traffic.total["peer_received"]) == (0, 0)
