"""The nodes that KOI-net finds, and their keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.peers.discovery.koi import PeerGraph
from dpip.settings import Settings
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path


def test_nodes_are_found_with_their_keys(tmp_path: Path) -> None:
    with Ring(4, tmp_path) as ring:
        friend = ring[2].identity.rid
        graph = PeerGraph(lambda: ring[1], Settings(tmp_path, trusted_nodes=(friend.id,)))
        assert sorted(graph.ordered_peers(None)) == ["http://node0", "http://node2", "http://node3"]
        assert [one.rid for one in graph.locations() if one.is_trusted] == [str(friend)]
