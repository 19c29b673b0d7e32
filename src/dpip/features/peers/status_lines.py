"""What `dpip status` says about peers. The facts are those of `/healthz`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dpip.base.units import counted, format_size
from dpip.cli.commands.status import is_alone

if TYPE_CHECKING:
    from dpip.settings import Settings


def peer_lines(facts: dict[str, Any], settings: Settings) -> list[str]:
    """Return the number of peers, and what has come from them."""
    lines = []
    if not is_alone(facts, settings):
        lines.append(f"peers: {facts.get('peers', 0)}")
        if failing := facts.get("peers_failing"):
            lines[-1] += f" ({failing} failing; see `dpip peers`)"
    for what, kind, received in (
        ("from peers", "peers", "peer_bytes_received"),
        ("from deltas", "deltas", "delta_bytes_received"),
    ):
        if files := facts.get(f"files_from_{kind}"):
            size, came = (
                format_size(facts.get(key, 0)) for key in (f"bytes_from_{kind}", received)
            )
            lines.append(f"{what}: {counted(files, 'file')}, {size} ({came} transferred)")
    if wasted := facts.get("bytes_wasted"):
        lines.append(f"wasted: {format_size(wasted)} from peers were not used")
    return lines
