"""Where the state of a home is, and who else changes it."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from dpip import settings
from dpip.home import Home

if TYPE_CHECKING:
    from pathlib import Path


class Role(Enum):
    """What a home's `state.db` is. `tables.py` says what that means for each table."""

    ALONE = auto()
    """The state itself, which only this machine changes."""
    PRIMARY = auto()
    """The state of a home that several machines share. The others leave their changes in files."""
    SECONDARY = auto()
    """This machine's copy of the primary's state (`shared_state.py`)."""
    SERVER = auto()
    """A server's copy of the team's state, which is in PostgreSQL (`shared_database.py`)."""


def role_of(home: Path) -> Role:
    """Return the role of a home. It opens no database, and works with invalid settings."""
    paths = Home(home)
    if paths.is_secondary:
        return Role.SECONDARY
    # A new server has only the setting. A command that lacks the setting, such as one from cron,
    # finds only the mark, and must not take the copy for the state itself.
    if settings.has_database(home) or paths.cache_mark.exists():
        return Role.SERVER
    return Role.PRIMARY if paths.has_secondaries() else Role.ALONE
