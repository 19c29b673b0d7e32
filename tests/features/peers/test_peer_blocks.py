from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

import pytest

from dpip.features.peers import peer_blocks
from dpip.features.peers.peer_blocks import PeerBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import NotFound

if TYPE_CHECKING:
    from dpip.ipfs.remote import DirectHttp

DATA = b"a block"
BLOCK = CID.of(DATA)


class FakeGateway:
    """A peer with at most one block."""

    made: ClassVar[list[str]] = []

    def __init__(self, connection: DirectHttp) -> None:
        self.url = connection.url
        self.made.append(self.url)

    def close(self) -> None:
        """Nothing is open."""

    def get(self, cid: CID) -> bytes:
        if "has" in self.url:
            return DATA
        raise NotFound(str(cid))

    def size(self, cid: CID) -> int:
        return len(self.get(cid))


@pytest.fixture(autouse=True)
def gateways(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    monkeypatch.setattr(peer_blocks, "GatewayClient", FakeGateway)
    monkeypatch.setattr(peer_blocks, "REFRESH_INTERVAL", -1.0)
    FakeGateway.made.clear()
    return FakeGateway.made


def test_block_from_any_peer(gateways: list[str]) -> None:
    near = PeerBlockstore(lambda: ["http://none", "http://has"], timeout=3600)
    assert near.get(BLOCK) == DATA
    assert near.has(BLOCK)
    assert near.size(BLOCK) == len(DATA)
    assert gateways == ["http://none", "http://has"], "the same peers are kept"
    near.close()


def test_peers_change() -> None:
    urls: list[str] = []
    near = PeerBlockstore(lambda: urls, timeout=3600)
    assert not near.has(BLOCK)
    with pytest.raises(NotFound):
        near.get(BLOCK)
    urls.append("http://has")
    assert near.get(BLOCK) == DATA
    urls[0] = "http://none"
    with pytest.raises(NotFound):
        near.get(BLOCK)
    near.close()


def test_number_of_asked_peers_is_limited(gateways: list[str]) -> None:
    near = PeerBlockstore(lambda: [f"http://none-{number}" for number in range(50)], timeout=3600)
    assert not near.has(BLOCK)
    assert len(gateways) == peer_blocks.MAX_PEERS
    near.close()
