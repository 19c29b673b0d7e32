"""What `dpip status` says about peers. The facts are those of `/healthz`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.units import counted, format_size
from dpip.cli.commands.status import is_alone
from dpip.cli.output import Field
from dpip.features.peers.answers import peer_health

if TYPE_CHECKING:
    from dpip.ipc.answers import Health
    from dpip.settings import Settings


def peer_fields(health: Health, settings: Settings) -> list[Field]:
    """Return the number of peers, and what has come from them."""
    facts = peer_health(health)
    fields = []
    if not is_alone(health, settings):
        count: int = facts.get("peers", 0)
        failing: int = facts.get("peers_failing", 0)
        remark = f" ({failing} failing; see `dpip peers`)" if failing else ""
        fields.append(Field("peers", f"{count}{remark}"))
    if files := facts.get("files_from_peers"):
        size, received = facts.get("bytes_from_peers", 0), facts.get("peer_bytes_received", 0)
        fields.append(Field("from peers", _transfers(files, size, received)))
    if files := facts.get("files_from_deltas"):
        size, received = facts.get("bytes_from_deltas", 0), facts.get("delta_bytes_received", 0)
        fields.append(Field("from deltas", _transfers(files, size, received)))
    if wasted := facts.get("bytes_wasted"):
        fields.append(Field("wasted", f"{format_size(wasted)} from peers were not used"))
    return fields


def _transfers(files: int, size: int, received: int) -> str:
    return f"{counted(files, 'file')}, {format_size(size)} ({format_size(received)} transferred)"
