"""The calls to a Kubo daemon that dpip does not make, but that tests need to see what it did."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Self

from dpip.ipfs.cid import CID
from dpip.ipfs.errors import NotFound
from dpip.ipfs.kubo.rpc import TRANSFER_TIMEOUT, Kubo


@dataclass(frozen=True, slots=True)
class KuboKey:
    """An IPNS key of the daemon: its local name and its IPNS name (`k51…`)."""

    name: str
    id: str


class KuboClient(Kubo):
    """dpip's client, with more calls."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def identity(self) -> dict[str, Any]:
        """Return the daemon's peer ID, addresses and agent (`ipfs id`)."""
        return self.call("id")

    def block_put(self, data: bytes) -> CID:
        """Store a raw block."""
        return CID.parse(self.call("block/put", upload=lambda: [data], allow_big_block=True)["Key"])

    def refs_local(self) -> Iterator[CID]:
        """Yield the CIDs of all blocks in the daemon's store."""
        return (CID.parse(line["Ref"]) for line in self.lines("refs/local"))

    def dag_export(self, cid: CID) -> bytes:
        """Return a CAR file with the whole DAG below a CID."""
        return self.read("dag/export", cid, progress=False)

    def fetch_and_pin(self, cid: CID) -> None:
        """Pin a DAG without a name, as a user of the daemon does."""
        self.call("pin/add", cid, timeout=TRANSFER_TIMEOUT)

    def is_pinned(self, cid: CID) -> bool:
        """Return whether a CID is pinned recursively."""
        try:
            self.call("pin/ls", cid, type="recursive")
        except NotFound:
            return False
        return True

    def key_gen(self, name: str) -> KuboKey:
        """Create an Ed25519 key."""
        made = self.call("key/gen", name, type="ed25519", ipns_base="base36")
        return KuboKey(made["Name"], made["Id"])

    def name_inspect(self, record: bytes, name: str) -> dict[str, Any]:
        """Return the daemon's analysis of a record; ["Validation"]["Valid"] is the result."""
        return self.call("name/inspect", upload=lambda: [record], verify=name)

    def name_publish(self, cid: CID, key: str = "self") -> str:
        """Sign and publish with a key of the daemon; return the name."""
        options = {"key": key, "lifetime": "48h", "allow_offline": True, "ipns_base": "base36"}
        done = self.call("name/publish", f"/ipfs/{cid}", timeout=TRANSFER_TIMEOUT, **options)
        return str(done["Name"])

    def name_resolve(self, name: str, *, cached: bool = True) -> str:
        """Return the path that a name points to."""
        return str(self.call("name/resolve", name, timeout=90, nocache=not cached)["Path"])

    def swarm_connect(self, address: str) -> None:
        """Connect to a peer by its multiaddress with /p2p/ID."""
        self.call("swarm/connect", address)

    def followed_names(self) -> list[str]:
        """Return the IPNS names (`k51…`) that the daemon subscribes to."""
        found = self.call("name/pubsub/subs", ipns_base="base36").get("Strings") or []
        return [name.removeprefix("/ipns/") for name in found]

    def topics(self) -> list[str]:
        """Return the PubSub topics that the daemon subscribes to, as it encodes them."""
        return list(self.call("pubsub/ls").get("Strings") or [])

    def subscribers(self, topic: str) -> list[str]:
        """Return the IDs of the peers that subscribe to one of `topics`."""
        return list(self.call("pubsub/peers", topic).get("Strings") or [])
