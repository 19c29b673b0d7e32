"""What a home has lost, for `dpip status` and `dpip doctor`."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import msgspec

from dpip.base.units import counted
from dpip.home import Home
from dpip.store.archives.content_store import open_uploads
from dpip.store.checks.home_check import REPAIR_HINT, Losses, current_losses
from dpip.store.state.state import State, StateLost

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.ipc.admin import Admin

MAX_NAMED = 3
"""Lost uploads that one line names."""


def find_losses(home: Path, admin: Admin | None) -> Losses:
    """Have the node make a quick check of its home; without a node, make it here.

    The node is preferred, because it may have settings and credentials for a bucket that this
    command lacks. Raises the errors of `Admin` and of `State`.
    """
    if admin is not None:
        return msgspec.convert(admin.get("losses"), Losses)
    if not Home(home).has_state():
        return Losses("", [])
    with closing(State(home)) as state:
        return current_losses(state, open_uploads(home))


def as_problems(losses: Losses) -> list[dict[str, str]]:
    """Return losses with a `part`, a `message` and a `hint`, like the problems of `/readyz`."""
    if losses.state:
        return [{"part": "state", "message": losses.state, "hint": StateLost.default_hint}]
    if not losses.uploads:
        return []
    names = ", ".join(loss.filename for loss in losses.uploads[:MAX_NAMED])
    if len(losses.uploads) > MAX_NAMED:
        names += ", and more that `dpip store verify --quick` lists"
    message = f"{counted(len(losses.uploads), 'lost upload')}: {names}"
    return [{"part": "uploads", "message": message, "hint": REPAIR_HINT}]
