"""The nodes that KOI-net finds, and their keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from dpip.features.peers.discovery.koi import PeerGraph
from dpip.settings import Settings
from koinode import Bundle, KnowledgeSource, KoiNetNode
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path


def test_nodes_are_found_with_their_keys(tmp_path: Path) -> None:
    with Ring(4, tmp_path) as ring:
        friend = ring[2].identity.rid
        graph = PeerGraph(lambda: ring[1], Settings(tmp_path, trusted_nodes=(friend.id,)))
        assert sorted(graph.ordered_peers(None)) == ["http://node0", "http://node2", "http://node3"]
        assert [one.rid for one in graph.locations() if one.is_trusted] == [str(friend)]


@pytest.mark.promise(name="signed-rules")
def test_a_made_up_profile_with_a_trusted_key_is_not_trusted(tmp_path: Path) -> None:
    with Ring(3, tmp_path) as ring:
        friend, stranger = ring[1].identity, ring[2].identity
        contents = friend.bundle.contents | {"base_url": stranger.profile.base_url}
        forged = Bundle.generate(KoiNetNode("twin", friend.rid.id), contents, now=ring.clock())
        ring[0].processor.handle(
            bundle=forged, source=KnowledgeSource.External, sender=stranger.rid
        )
        ring[0].processor.flush_kobj_queue()
        graph = PeerGraph(lambda: ring[0], Settings(tmp_path, trusted_nodes=(friend.rid.id,)))
        assert [one.url for one in graph.locations() if one.is_trusted] == ["http://node1"]


@pytest.mark.parametrize("contact", ["http://node2", "{rid}@http://its-other-name"])
def test_a_first_contact_is_chosen_and_its_neighbours_are_not(tmp_path: Path, contact: str) -> None:
    with Ring(4, tmp_path) as ring:
        settings = Settings(tmp_path, first_contact=(contact.format(rid=ring[2].identity.rid),))
        graph = PeerGraph(lambda: ring[1], settings)
        assert [one.url for one in graph.locations() if graph.is_chosen(one)] == ["http://node2"]
