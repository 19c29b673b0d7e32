"""Strangers send as much as they can: the home stays small, and everybody else is still heard."""

from __future__ import annotations

import http.client
import time
from typing import TYPE_CHECKING

import pytest
import raw
from tests.features.peers.processes import rid
from tests.lib.nodes import node
from tests.lib.waiting import until

from dpip.ipfs import ipns
from dpip.ipfs.ipns.keys import PrivateKey

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.process, pytest.mark.promise(name="availability")]

MB = 1 << 20
SENT = 128 * MB
RECORD = "application/vnd.ipfs.ipns-record"


def size(home: Path) -> int:
    return sum(path.stat().st_size for path in home.rglob("*") if path.is_file())


def junk(peer: raw.Peer, number: int, length: int, *, profile: bool) -> list[raw.Json]:
    """Return the introduction of a peer with its object: of an unknown kind, or its profile."""
    padding = {"padding": "x" * length}
    if profile:
        return [raw.event("FORGET", peer.rid), raw.event("NEW", peer.rid, peer.profile | padding)]
    note = raw.event("NEW", f"orn:junk.note:{peer.rid[-8:]}-{number}", padding)
    return [*peer.introduction(), note]


@pytest.mark.parametrize(
    ("strangers", "profile"),
    [(4, False), (250, False), (250, True)],
    ids=["unknown kinds", "many keys", "large profiles"],
)
def test_strangers_cannot_fill_the_disk(tmp_path: Path, strangers: int, *, profile: bool) -> None:
    friend, newcomer = raw.Peer("friend"), raw.Peer("newcomer")
    with node(tmp_path / "home", "--offline", DPIP_TRUSTED_NODES=friend.rid) as victim:
        us, url = rid(victim.url), f"{victim.url}/koi-net"
        each = max(1, 64 // strangers)
        length = SENT // (strangers * each)
        for peer in [raw.Peer(f"stranger-{n}") for n in range(strangers)]:
            for number in range(each):
                peer.broadcast(url, us, junk(peer, number, length, profile=profile))

        def stored(peer: raw.Peer, event: raw.Json) -> bool:
            answer = peer.broadcast(url, us, [*peer.introduction(), event])
            return answer.status == 200 and bool(peer.held(url, us, event["rid"]))

        until(lambda: stored(newcomer, raw.event("NEW", newcomer.rid, newcomer.profile)))
        until(lambda: stored(friend, raw.event("NEW", "orn:test.note:1", {"kept": True})))
        assert size(victim.home) < 64 * MB


@pytest.mark.full
def test_records_of_unfollowed_names_are_limited(tmp_path: Path) -> None:
    followed, *others = [PrivateKey.from_seed(n.to_bytes(32, "big")) for n in range(1101)]
    expires, headers = time.time_ns() + ipns.DEFAULT_LIFETIME, {"Content-Type": RECORD}
    name = followed.name.encode("k")
    with node(tmp_path / "home", "--offline", DPIP_FOLLOWED_INDEXES=name) as victim:
        connection = http.client.HTTPConnection(victim.url.removeprefix("http://"), timeout=30)

        def ask(key: PrivateKey, method: str = "GET") -> int:
            body = ipns.create(key, "/ipfs/bafkqaaa", sequence=1, expires=expires).raw
            path = f"/routing/v1/ipns/{key.name.encode('k')}"
            connection.request(method, path, body if method == "PUT" else None, headers)
            answer = connection.getresponse()
            answer.read()
            return answer.status

        assert {ask(key, "PUT") for key in (followed, *others)} == {200}
        assert ask(followed) == ask(others[-1]) == 200
        assert ask(others[0]) == 404
        assert len([key for key in others if ask(key) == 200]) == 1024
        connection.close()
