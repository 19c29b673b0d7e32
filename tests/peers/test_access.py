"""Signed requests between nodes, and the keys of the nodes that KOI-net finds."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from dpip.peers.discovery.koi import PeerGraph
from dpip.peers.signatures import HEADER, MAX_AGE, RequestSignatures
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

PATH = "/files/" + "a" * 64 + "/acme_tool-1.0-py3-none-any.whl"


def scope(headers: dict[str, str], path: str = PATH) -> dict[str, Any]:
    pairs = [(name.encode(), value.encode()) for name, value in headers.items()]
    return {"path": path, "headers": pairs}


def test_signature_is_valid_for_one_path_node_and_time(tmp_path: Path) -> None:
    now = 1_000_000.0
    with Ring(3, tmp_path) as ring:
        asker, asked, other = (
            RequestSignatures(partial(ring.__getitem__, number), lambda: now) for number in range(3)
        )
        given = asker.headers("http://node1", PATH)
        me = ring[0].identity.rid
        assert asked.signer(scope(given)) == me
        assert asked.signer(scope(asker.headers("http://node1/", PATH))) == me
        assert asked.signer(scope(given, PATH + ".metadata")) is None
        assert other.signer(scope(given)) is None, "signed for another node"
        assert asked.signer(scope({})) is None
        for wait, opens in ((MAX_AGE, True), (MAX_AGE + 1, False), (-MAX_AGE - 1, False)):
            later = RequestSignatures(lambda: ring[1], lambda wait=wait: now + wait)  # type: ignore[misc]
            assert (later.signer(scope(given)) == me) == opens


def test_forged_signatures_are_refused(tmp_path: Path) -> None:
    with Ring(3, tmp_path) as ring:
        asked = RequestSignatures(lambda: ring[1], lambda: 0.0)
        text = RequestSignatures(lambda: ring[2], lambda: 0.0).headers("http://node1", PATH)[HEADER]
        name, when, signature = text.split(" ")
        assert asked.signer(scope({HEADER: text})) == ring[2].identity.rid
        stranger = ring[0].identity.rid.id
        for forged in (
            f"{stranger} {when} {signature}",
            f"{'0' * 64} {when} {signature}",
            f"{name} 1 {signature}",
            f"{name} {when} {signature[:-4]}AAA=",
            f"{name} {when}",
            f"{name} -1 {signature}",
            f"{name} {'9' * 400} {signature}",
            f"{name} {when} {signature} more",
            "",
        ):
            assert asked.signer(scope({HEADER: forged})) is None, forged


def test_no_signatures_before_the_node_has_started() -> None:
    passes = RequestSignatures(lambda: None, lambda: 0.0)
    assert passes.headers("http://node1", PATH) == {}
    assert passes.signer(scope({HEADER: "a 0 b"})) is None


def test_nodes_are_found_with_their_keys(tmp_path: Path) -> None:
    with Ring(4, tmp_path) as ring:
        friend = ring[2].identity.rid
        graph = PeerGraph(lambda: ring[1], is_trusted=lambda node: node == friend)
        assert sorted(graph.ordered_peers(None)) == ["http://node0", "http://node2", "http://node3"]
        assert graph.ordered_peers(None, {friend.id}) == ["http://node2"]
        assert [one.key for one in graph.locations() if one.is_trusted] == [friend.id]
