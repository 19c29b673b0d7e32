"""What `dpip status` says about peers. The facts are those of `/healthz`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.units import counted, format_size
from dpip.cli.commands.status import is_alone
from dpip.features.peers.answers import peer_health

if TYPE_CHECKING:
    from dpip.ipc.answers import Health
    from dpip.settings import Settings


def peer_lines(health: Health, settings: Settings) -> list[str]:
    """Return the number of peers, and what has come from them."""
    facts = peer_health(health)
    lines = []
    if not is_alone(health, settings):
        count: int = facts.get("peers", 0)
        lines.append(f"peers: {count}")
        failing: int = facts.get("peers_failing", 0)
        if failing:
            lines[-1] += f" ({failing} failing; see `dpip peers`)"
    if files := facts.get("files_from_peers"):
        size, received = facts.get("bytes_from_peers", 0), facts.get("peer_bytes_received", 0)
        lines.append(f"from peers: {_transfers(files, size, received)}")
    if files := facts.get("files_from_deltas"):
        size, received = facts.get("bytes_from_deltas", 0), facts.get("delta_bytes_received", 0)
        lines.append(f"from deltas: {_transfers(files, size, received)}")
    if wasted := facts.get("bytes_wasted"):
        lines.append(f"wasted: {format_size(wasted)} from peers were not used")
    return lines


def _transfers(files: int, size: int, received: int) -> str:
    return f"{counted(files, 'file')}, {format_size(size)} ({format_size(received)} transferred)"
