"""The table of peers: its limits, its penalties, and its list."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from dpip.features.peers.client import PeerClient
from dpip.features.peers.peer import LocalNode, Peer, PeerLocation
from dpip.features.peers.table import MAX_PEERS, PeerTable


def with_table(check: Callable[[PeerTable], None]) -> None:
    """Run a check, during which no greeting is sent."""

    async def run() -> None:
        unused: Any = None
        table = PeerTable(PeerClient(LocalNode(), unused, timeout=1), lambda _: True)
        try:
            check(table)
        finally:
            await table.aclose()

    asyncio.run(run())


def add(table: PeerTable, location: PeerLocation, node_id: str) -> Peer:
    return table.known.setdefault(location, Peer(location, node_id))


def test_more_ports_do_not_escape_a_penalty() -> None:
    def check(table: PeerTable) -> None:
        liars = [add(table, PeerLocation.at("10.0.0.1", port), str(port)) for port in range(9)]
        add(table, PeerLocation.at("10.0.0.2", 1), "honest")
        for liar, left in zip(liars, (9, 8, 1), strict=False):
            table.exclude(liar, "wrong hash", 600)
            assert len(table.usable()) == left

    with_table(check)


def test_a_few_addresses_cannot_keep_others_out() -> None:
    def check(table: PeerTable) -> None:
        hostile = [PeerLocation.at(f"10.0.1.{port % 4}", port) for port in range(1, 400)]
        honest = [PeerLocation.at(f"10.0.0.{number}", 4749) for number in range(200)]
        table.update([*hostile, *honest, *hostile])
        assert len(table.known) == MAX_PEERS
        assert sum(one.port == 4749 for one in table.known) == len(honest)

    with_table(check)


def test_strangers_cannot_keep_a_trusted_node_out() -> None:
    def check(table: PeerTable) -> None:
        office = PeerLocation("http://office", "office", is_trusted=True)
        table.update([*(PeerLocation("http://office", str(rid)) for rid in range(400)), office])
        assert office in table.known

    with_table(check)


def test_a_node_has_one_line_that_hides_no_address() -> None:
    def check(table: PeerTable) -> None:
        add(table, PeerLocation.at("10.0.0.1", 4749), "1").files = 2
        add(table, PeerLocation("http://office", "office"), "1").files = 1
        [line] = table.report()
        assert (line.url, line.rid, line.files) == ("http://office", "office", 3)
        assert line.other_urls == ["http://10.0.0.1:4749"]

    with_table(check)
