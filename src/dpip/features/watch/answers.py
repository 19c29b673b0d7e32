"""What the command asks the node, and its answers."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery

Kind = Literal["released", "yanked", "deleted", "quarantined", "blocked", "unchecked"]


class LockedRelease(NamedTuple):
    """A release that a file pins, by its normalized name."""

    name: str
    version: str
    hashes: tuple[str, ...] = ()
    """The SHA-256 of its locked files; empty for all files."""
    python: str = ""
    """The oldest version that the project supports; empty if it does not say."""
    indexes: tuple[str, ...] = ()
    """Other places than PyPI and the node from which it may come."""


class LockFinding(TypedDict):
    """What has happened to a locked release. `version` is the newer one, or else the locked one."""

    kind: Kind
    name: str
    version: str
    locked: str
    reason: str


CHECK_LOCKED: AdminCommand[list[LockFinding]] = AdminCommand("check_locked")
RULES_VERSION: AdminQuery[str] = AdminQuery("rules_version")
