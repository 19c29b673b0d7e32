"""What `dpip status` says about alarms, blocks and the cooldown."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dpip.base.units import format_days

if TYPE_CHECKING:
    from dpip.ipc.admin import Admin

MAX_ALARMS = 10


def guard_facts(admin: Admin) -> dict[str, Any]:
    """Ask a node for its `alarms`, `blocks` and `cooldown`."""
    return dict(admin.get("guard_status"))


def guard_lines(facts: dict[str, Any]) -> list[str]:
    """Return the lines for those facts; none in a home without rules."""
    lines = []
    if alarms := facts.get("alarms"):
        lines.append(f"alarms: {len(alarms):,} (see `dpip rules explain NAME`; --json lists all)")
        lines += [f"  {alarm['kind']}: {alarm['message']}" for alarm in alarms[:MAX_ALARMS]]
        lines.append("    hint: once you have dealt with one, run `dpip rules dismiss NAME`")
    if blocks := facts.get("blocks"):
        lines.append(f"blocks: {blocks:,} (see `dpip rules`)")
    if quarantines := facts.get("quarantines"):
        lines.append(f"quarantines: {quarantines:,} (see `dpip rules`)")
    if cooldown := facts.get("cooldown"):
        lines.append(f"cooldown: {format_days(cooldown)}")
    return lines
