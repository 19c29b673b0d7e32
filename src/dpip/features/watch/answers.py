"""What the command asks the node, and its answers."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand

Kind = Literal["released", "yanked", "deleted", "quarantined", "blocked", "unchecked"]
NO_ANSWER = "its index does not answer"


def page_url(index: str, name: str) -> str:
    """Return the URL of a project's page on the index with a key in the catalog."""
    return f"{index.partition('#')[0]}{name}/"


class LockedRelease(NamedTuple):
    """A release that a file pins, by its normalized name."""

    name: str
    version: str
    hashes: tuple[str, ...] = ()
    """The SHA-256 of its locked files; empty for all files."""
    python: str = ""
    """The oldest version that the project supports; empty if it does not say."""
    indexes: tuple[str, ...] = ()
    """Other indexes than the node's from which it may come, by their keys in the catalog."""
    is_on_default_index: bool = True
    """Whether the node's own index comes after those."""
    searches_all: bool = False
    """Whether the next index counts if one has the project, but not this release."""
    unknown_place: str = ""
    """A further place from which it may come, and which is no index that can be asked."""


class LockFinding(TypedDict):
    """What has happened to a locked release. `version` is the newer one, or else the locked one."""

    kind: Kind
    name: str
    version: str
    locked: str
    reason: str


class LockCheck(TypedDict):
    """The findings about some releases. They are complete only if no page is due."""

    findings: list[LockFinding]
    due: list[list[str]]
    """The pages of other indexes that the command has to request, each as index and name."""


CHECK_LOCKED: AdminCommand[LockCheck] = RepeatableCommand("check_locked")
RULES_VERSION: AdminQuery[str] = AdminQuery("rules_version")
