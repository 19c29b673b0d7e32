"""What the command asks the node, and its answers."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand

Kind = Literal["released", "yanked", "deleted", "quarantined", "blocked", "unchecked"]
GONE_BAD = frozenset({"yanked", "deleted", "quarantined", "blocked"})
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
    is_local: bool = False
    """Whether it comes from a path or a URL and not from an index, so that only rules apply."""


class LockFinding(TypedDict):
    """What has happened to a locked release. `version` is the newer one, or else the locked one."""

    kind: Kind
    name: str
    version: str
    locked: str
    reason: str
    hint: str
    """How to move off a bad release. The node has one only if no other release would help."""


class PinFinding(LockFinding):
    """A finding with the file that pins the release, as the command prints it."""

    file: str


class LockCheck(TypedDict):
    """The findings about some releases. They are complete only if no page is due."""

    findings: list[list[LockFinding]]
    """Those of each release, in the order of the request."""
    due: list[list[str]]
    """The pages of other indexes that the command has to request, each as index and name."""


CHECK_LOCKED: AdminCommand[LockCheck] = RepeatableCommand("check_locked")
RULES_VERSION: AdminQuery[str] = AdminQuery("rules_version")
