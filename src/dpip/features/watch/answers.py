"""What the command asks the node, and its answers."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand

Kind = Literal[
    "released", "yanked", "deleted", "missing", "quarantined", "blocked", "foreign", "unchecked"
]
"""An index lacks a release that is "deleted" or "missing"; only the first was seen listed there."""
GONE_BAD = frozenset({"yanked", "deleted", "missing", "quarantined", "blocked", "foreign"})
NO_ANSWER = "its index does not answer"


def page_url(index: str, name: str) -> str:
    """Return the URL of a project's page on the index with a key in the catalog."""
    return f"{index.partition('#')[0]}{name}/"


class OtherIndex(NamedTuple):
    """An index that a project names, and that is not the node's own."""

    key: str
    """Its key in the catalog."""
    has_login: bool = False
    """Whether the command sends it a login."""
    why_not_asked: str | None = None
    """With such a reason, the index gets no request, and what it may have is "unchecked"."""


class LockedRelease(NamedTuple):
    """A release that a file pins, by its normalized name."""

    name: str
    version: str
    hashes: tuple[str, ...] = ()
    """The SHA-256 of its locked files; empty for all files."""
    python: str | None = None
    """The oldest version of Python that a newer release must support."""
    uploaded_before: float | None = None
    """The time from which on the project ignores uploads, as with `exclude-newer`."""
    indexes: tuple[OtherIndex, ...] = ()
    """Other indexes than the node's from which the release may come, in order."""
    is_on_default_index: bool = True
    """Whether the node's own index comes after those."""
    searches_all: bool = False
    """Whether the next index counts if one has the project, but not this release."""
    unknown_place: str | None = None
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
    """A finding with the place of the release, as the command prints it."""

    file: str
    """The file that pins the release, or the environment in which it is `installed`."""
    installed: bool
    """Whether it was found in an environment. Then `locked` is empty."""
    indirect: bool
    """Whether it is known that the project needs the package only through another."""


class LockCheck(TypedDict):
    """The findings about some releases. They are complete only if no page is due."""

    findings: list[list[LockFinding]]
    """Those of each release, in the order of the request."""
    due: list[list[str]]
    """The pages of other indexes that the command has to request, each as index and name."""
    denied: dict[str, list[str]]
    """The names that wait for the command's word on an index, which denies them without a login."""
    open_pages: dict[str, str]
    """The indexes that have shown a page without a login, each with the name of its project."""


CHECK_LOCKED: AdminCommand[LockCheck] = RepeatableCommand("check_locked")
RULES_VERSION: AdminQuery[str] = AdminQuery("rules_version")
