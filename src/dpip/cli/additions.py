"""What the commands of the core exchange with the features in `command_table.py`."""

from __future__ import annotations

from typing import Any, NamedTuple


class DoctorReport(NamedTuple):
    """What a feature has found for `dpip doctor`."""

    facts: dict[str, Any]
    """Added to the output of `--json`."""
    lines: list[str]
    failed: bool = False
    """Whether the command exits with 1."""
