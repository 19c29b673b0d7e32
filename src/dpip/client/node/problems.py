"""Finds the known problems of a home for `dpip status` and `dpip doctor`.

If the node is running, it is asked. Otherwise the home's databases are read directly. A *lost
upload* is a private package that the databases list, but whose file is gone.
"""

from __future__ import annotations

__lazy_modules__ = [
    "dpip.store.archives.content_store",
    "dpip.store.checks",
    "dpip.store.checks.home_check",
    "dpip.store.checks.problems",
    "dpip.store.databases",
    "dpip.store.state",
]

import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.client.node import queries
from dpip.home import Home
from dpip.ipc.admin import LOSSES
from dpip.store.archives.content_store import open_uploads, opened
from dpip.store.checks import damage
from dpip.store.checks.home_check import current_losses
from dpip.store.checks.problems import problems_of_home, status_of
from dpip.store.databases import Databases
from dpip.store.state import findings

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.ipc.answers import HomeProblems


def known_problems(home: Path, node_url: str | None) -> HomeProblems:
    """Make a quick check of a home; return its `status`, `problems` and `lost_uploads` as JSON.

    With `node_url`, the running node makes the check. It knows more, and may have settings and
    credentials for a storage bucket that this command lacks. Raises NotRunning and the errors of
    `State`.
    """
    if node_url is None:
        return _check_without_node(home)
    lost_uploads = []
    # A node that could not save its key, as on a full disk, has no admin API.
    with contextlib.suppress(DpipError):
        lost_uploads = queries.admin(home).get(LOSSES)["uploads"]
    return {"lost_uploads": lost_uploads, **queries.readiness(home, node_url)}


def _check_without_node(home: Path) -> HomeProblems:
    if not Home(home).has_state():
        return {"status": "ok", "lost_uploads": []}
    with Databases(home) as databases:
        state = databases.state
        losses = current_losses(state, open_uploads(home))
        state_damage = losses.state  # what is wrong with `state.db`; "" if nothing is
        if not state_damage and findings.recorded(state):
            # Damage that an earlier check has recorded may have been repaired since.
            with contextlib.suppress(DpipError, OSError), opened(home) as archives:
                damage.forget_mended(databases, archives)
        problems = problems_of_home(databases.home, state, state_damage)
    return {
        "status": status_of(problems),
        "problems": [problem.as_dict(detailed=True) for problem in problems],
        "lost_uploads": [upload.as_dict() for upload in losses.uploads],
    }
