"""Peers of a home for commands that run without a node, from the state that its node stored."""

from __future__ import annotations

import json
import random
import time
from typing import TYPE_CHECKING

from dpip.peers.commands import contact_url
from dpip.peers.downloads.choose_peers import PeerOrder
from dpip.peers.news.rids import PypiFile
from dpip.peers.status import KoiState, NoNetworkState, ObjectNotFound
from koinode.network.address import AddressPolicy
from koinode.network.contact import Contact
from koinode.protocol.node import NodeType

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from dpip.mirror.catalog.file_records import FileRecord
    from koinode.network.address import Address

REFRESH_INTERVAL = 10.0
"""Seconds between two reads of the list of peers."""


class KnownPeers:
    """A PeerDirectory over the KOI state in `directory`, the home's `koi/`.

    Empty if the home never took part in a network. `networks` and `contacts` are the settings that
    allow private addresses, as for a node.
    """

    def __init__(
        self, directory: Path, networks: Sequence[str] = (), contacts: Sequence[str] = ()
    ) -> None:
        self._state = KoiState(directory)
        named = [Contact.parse(contact_url(contact)).url for contact in contacts]
        self._addresses = AddressPolicy.for_node(
            _own_url(directory), allowed=tuple(networks), named=tuple(named)
        )
        self._order = random.Random()
        self._refreshed = float("-inf")
        self._nodes: list[tuple[str, str]] = []

    def peers_for(self, record: FileRecord) -> list[str]:
        """Return base URLs of peers, the one that announced the file first."""
        if time.monotonic() - self._refreshed > REFRESH_INTERVAL:
            self._refreshed, self._nodes = time.monotonic(), self._read_nodes()
        likeliest = PeerOrder(self._announcer(record), self._order)
        return likeliest.sort(self._nodes, self._addresses) if self._nodes else []

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress for an address that this home's node may not call."""
        self._addresses.check_address(address, host, port)

    def _read_nodes(self) -> list[tuple[str, str]]:
        try:
            peers = self._state.peers()
        except NoNetworkState:
            return []
        full = [one for one in peers if one["type"] == NodeType.FULL and one["url"]]
        return [(str(one["rid"]), str(one["url"])) for one in full]

    def _announcer(self, record: FileRecord) -> str | None:
        try:
            found = self._state.get(str(PypiFile(record.project, record.filename)))
        except (NoNetworkState, ObjectNotFound, ValueError):
            return None
        source: str | None = found["source"]
        return source


def _own_url(directory: Path) -> str | None:
    try:
        url = json.loads((directory / "identity.json").read_bytes())["profile"].get("base_url")
    except (OSError, ValueError, KeyError, AttributeError):
        return None
    return url if isinstance(url, str) else None
