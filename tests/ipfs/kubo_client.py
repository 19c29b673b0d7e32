"""The calls to a Kubo daemon that dpip does not make, but that tests need to see what it did."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from dpip.ipfs.cid import CID
from dpip.ipfs.errors import NotFound
from dpip.ipfs.kubo.http import FilePart
from dpip.ipfs.kubo.rpc import TRANSFER_TIMEOUT, Kubo, _flag


@dataclass(frozen=True, slots=True)
class KuboKey:
    """An IPNS key of the daemon: its local name and its IPNS name (`k51…`)."""

    name: str
    id: str


class KuboClient(Kubo):
    """dpip's client, with more calls."""

    def identity(self) -> dict[str, Any]:
        """Return the daemon's peer ID, addresses and agent (`ipfs id`)."""
        return self._http.call("id")

    def dag_export(self, cid: CID) -> Iterator[bytes]:
        """Yield a CAR file with the whole DAG below a CID."""
        return self._http.chunks("dag/export", [("arg", str(cid)), ("progress", "false")])

    def is_pinned(self, cid: CID) -> bool:
        """Return whether a CID is pinned recursively."""
        try:
            self._http.call("pin/ls", [("arg", str(cid)), ("type", "recursive")])
        except NotFound:
            return False
        return True

    def key_gen(self, name: str) -> KuboKey:
        """Create an Ed25519 key."""
        params = [("arg", name), ("type", "ed25519"), ("ipns-base", "base36")]
        made = self._http.call("key/gen", params)
        return KuboKey(made["Name"], made["Id"])

    def name_inspect(self, record: bytes, name: str) -> dict[str, Any]:
        """Return the daemon's analysis of a record; ["Validation"]["Valid"] is the result."""
        return self._http.call("name/inspect", [("verify", name)], FilePart(lambda: [record]))

    def name_publish(self, cid: CID, key: str = "self") -> str:
        """Sign and publish with a key of the daemon; return the name."""
        params = [
            ("arg", f"/ipfs/{cid}"),
            ("key", key),
            ("lifetime", "48h"),
            ("allow-offline", "true"),
            ("ipns-base", "base36"),
        ]
        return str(self._http.call("name/publish", params, timeout=TRANSFER_TIMEOUT)["Name"])

    def name_resolve(self, name: str, *, cached: bool = True) -> str:
        """Return the path that a name points to."""
        params = [("arg", name), ("nocache", _flag(not cached))]
        return str(self._http.call("name/resolve", params, timeout=90)["Path"])

    def swarm_connect(self, address: str) -> None:
        """Connect to a peer by its multiaddress with /p2p/ID."""
        self._http.call("swarm/connect", [("arg", address)])

    def followed_names(self) -> list[str]:
        """Return the IPNS names (`k51…`) that the daemon subscribes to."""
        found = self._http.call("name/pubsub/subs", [("ipns-base", "base36")]).get("Strings") or []
        return [name.removeprefix("/ipns/") for name in found]

    def topics(self) -> list[str]:
        """Return the PubSub topics that the daemon subscribes to, as it encodes them."""
        return list(self._http.call("pubsub/ls").get("Strings") or [])

    def subscribers(self, topic: str) -> list[str]:
        """Return the IDs of the peers that subscribe to one of `topics`."""
        return list(self._http.call("pubsub/peers", [("arg", topic)]).get("Strings") or [])
