"""The record that the state of a team's server has gone back in time.

Such a server may lack private names and blocks that its members have. So it issues no rules until
its owner runs `dpip team resume`. `features/team/recovery.py` does the rest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path

    from dpip.home import Home
    from dpip.store.state.state import State

MEMBERS_MARK = "members"
"""The mark in the catalog under which a team's server keeps the list of its members."""
WAITING = "this server was restored, and sends no rules to its members until you resume it"
RESUME_HINT = "see what it has lost with `dpip team`, and then run `dpip team resume`"

IS_WAITING = "SELECT 1 FROM team_recovery WHERE is_waiting=1"


def note_restore(
    state: State, backup_created: datetime | None, *, had_members: bool = False
) -> bool:
    """Record that a state was restored or recovered. Call it while no node runs.

    Returns whether the home is a team's server, which now waits for its owner. The caller should
    then print `WAITING` and `RESUME_HINT`. Pass `had_members` if that is known from
    elsewhere, because a recovered state may have no trace of them. Raises the errors of `State`.
    """
    # A backup that was made with --packages-only has no tokens, and so no members.
    has_sent_rules = bool(state.read("SELECT 1 FROM own_rules, tokens LIMIT 1"))
    is_server = had_members or has_sent_rules or state.admits_members()
    state.write(
        "UPDATE team_recovery SET is_waiting=?, backup_created=?",
        int(is_server),
        backup_created.timestamp() if is_server and backup_created else None,
    )
    return is_server


def unchecked_indexes(home: Home) -> Path:
    """Return the file that a restored home has until its IPFS daemon has shown its records."""
    return home.published_indexes / "restored"


def is_waiting(state: State) -> bool:
    """Return whether a team's server issues no rules until its owner runs `dpip team resume`."""
    return bool(state.read(IS_WAITING))


def unsynced_mirror(home: Home) -> Path:
    """Return the file that a restored mirror has until a sync is complete."""
    return home.published_indexes / "unsynced"
