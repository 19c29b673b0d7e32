"""Choose the peers to ask for a file: the one that announced it first, then others at random."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.peers.news.rids import IpnsName, PypiFile
from koinode import KoiError
from koinode.errors import ForbiddenAddress
from koinode.network.address import AddressPolicy
from koinode.network.dial import dialer
from koinode.protocol.consts import PREFIX
from koinode.protocol.node import NodeType

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Sequence

    from dpip.mirror.catalog.file_records import FileRecord
    from koinode import RID, Cache, NodeInterface
    from koinode.network.address import Address


class PeerGraph:
    """The full nodes in the graph of the KOI node, which `node` returns once it runs.

    `dial` connects to a peer, only at allowed addresses. `allowed_keys` returns the key hashes of
    the nodes that may be asked about a project, because the question reveals its name; None allows
    all.
    """

    def __init__(
        self,
        node: Callable[[], NodeInterface | None],
        networks: Sequence[str] = (),
        *,
        allowed_keys: Callable[[str], Container[str] | None] = lambda _: None,
    ) -> None:
        self._allowed_keys = allowed_keys
        self._node = node
        self._networks = tuple(networks)
        self._order = random.Random()
        self.dial = dialer(self)

    def peers_for(self, record: FileRecord) -> list[str]:
        """Return base URLs of peers, the one that announced the file first."""
        allowed_keys = self._allowed_keys(record.project)
        try:
            return self.ordered_peers(PypiFile(record.project, record.filename), allowed_keys)
        except ValueError:
            return self.ordered_peers(None, allowed_keys)

    def peers_for_heads(self, names: Sequence[str]) -> list[str]:
        """Return base URLs of peers, those first that announced heads of these IPNS names."""
        found = [url for name in names for url in self.ordered_peers(IpnsName(name))[:1]]
        return list(dict.fromkeys([*found, *self.ordered_peers(None)]))

    def ordered_peers(
        self, rid: RID | None, allowed_keys: Container[str] | None = None
    ) -> list[str]:
        """Return base URLs of peers, the one that announced `rid` first, the others at random.

        With `allowed_keys`, only nodes with these key hashes are returned.
        """
        node = self._node()
        if node is None:
            return []
        addresses = self._addresses(node)
        announcer = None if rid is None else _announcer(node, rid)
        found: list[tuple[str, str]] = []
        for peer, profile in node.graph.profiles():
            url = profile.base_url
            if peer == node.identity.rid or profile.node_type != NodeType.FULL or not url:
                continue
            if allowed_keys is None or (peer.names_key and peer.id in allowed_keys):
                found.append((str(peer), url))
        return PeerOrder(announcer, self._order).sort(found, addresses)

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress for an address that this node may not call."""
        node = self._node()
        if node is None:
            raise ForbiddenAddress(f"{host}: this node is not connected to a network")
        self._addresses(node).check_address(address, host, port)

    def _addresses(self, node: NodeInterface) -> AddressPolicy:
        return AddressPolicy.for_node(
            node.identity.profile.base_url,
            allowed=self._networks,
            named=() if node.network.contact is None else (node.network.contact.url,),
        )


@dataclass(frozen=True, slots=True)
class PeerOrder:
    """Order in which peers are asked: the announcer of an object first, the others at random."""

    announcer: str | None
    order: random.Random

    def sort(self, nodes: Iterable[tuple[str, str]], addresses: AddressPolicy) -> list[str]:
        """Return the base URLs of (RID, URL) pairs, without forbidden addresses."""
        found = [
            (rid != self.announcer, self.order.random(), url.removesuffix(PREFIX))
            for rid, url in nodes
            if _is_allowed(addresses, url)
        ]
        return [url for _, _, url in sorted(found)]


def _announcer(node: NodeInterface, rid: RID) -> str | None:
    cache: Cache = node.cache  # type: ignore[assignment]
    record = cache.record(rid)
    return None if record is None else record.source


def _is_allowed(addresses: AddressPolicy, url: str) -> bool:
    try:
        addresses.check_url(url)
    except KoiError:
        return False
    return True
