"""What `dpip status` says about alarms, blocks and the cooldown."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.units import format_days
from dpip.cli.additions import StatusReport
from dpip.features.guard.answers import GUARD_STATUS, GuardStatus

if TYPE_CHECKING:
    from dpip.ipc.admin import Admin

MAX_ALARMS = 10


def guard_status(admin: Admin) -> StatusReport:
    """Ask a node for its `alarms`, `blocks` and `cooldown`."""
    facts = admin.get(GUARD_STATUS)
    return StatusReport(facts, guard_lines(facts))


def guard_lines(facts: GuardStatus) -> list[str]:
    """Return the lines for those facts; none in a home without rules."""
    lines = []
    if alarms := facts.get("alarms"):
        lines.append(f"alarms: {len(alarms):,} (see `dpip rules explain NAME`; --json lists all)")
        lines += [f"  {alarm['kind']}: {alarm['message']}" for alarm in alarms[:MAX_ALARMS]]
        lines.append("    hint: once you have dealt with one, run `dpip rules dismiss NAME`")
    if blocks := facts["blocks"]:
        lines.append(f"blocks: {blocks:,} (see `dpip rules`)")
    quarantines: int = facts.get("quarantines", 0)
    if quarantines:
        lines.append(f"quarantines: {quarantines:,} (see `dpip rules`)")
    if cooldown := facts.get("cooldown"):
        lines.append(f"cooldown: {format_days(cooldown)}")
    return lines
