"""What `dpip status` says about alarms, blocks and the cooldown."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.units import format_days
from dpip.cli.additions import StatusReport
from dpip.cli.output import Field
from dpip.features.guard.answers import GUARD_STATUS, GuardStatus

if TYPE_CHECKING:
    from dpip.ipc.admin import Admin

MAX_ALARMS = 10


def guard_status(admin: Admin) -> StatusReport:
    """Ask a node for its `alarms`, `blocks` and `cooldown`."""
    facts = admin.get(GUARD_STATUS)
    return StatusReport(facts, guard_fields(facts))


def guard_fields(facts: GuardStatus) -> list[Field]:
    """Return the fields for those facts; none in a home without rules."""
    fields = []
    if alarms := facts.get("alarms"):
        details = [f"{alarm['kind']}: {alarm['message']}" for alarm in alarms[:MAX_ALARMS]]
        kinds = {alarm["kind"] for alarm in alarms}
        if kinds & {"blocked-served", "malware-served"}:
            details.append("  hint: in each project, `dpip outdated` says how to replace a release")
        details.append("  hint: once you have dealt with one, run `dpip rules dismiss NAME`")
        text = f"{len(alarms):,} (see `dpip rules explain NAME`; --json lists all)"
        fields.append(Field("alarms", text, details))
    if blocks := facts["blocks"]:
        fields.append(Field("blocks", f"{blocks:,} (see `dpip rules`)"))
    quarantines = facts["quarantines"]
    if quarantines:
        fields.append(Field("quarantines", f"{quarantines:,} (see `dpip rules`)"))
    if cooldown := facts.get("cooldown"):
        fields.append(Field("cooldown", format_days(cooldown)))
    return fields
