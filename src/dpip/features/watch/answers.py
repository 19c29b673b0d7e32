"""The messages between `dpip outdated` and the node: locked releases, and findings about them.

A *finding* is one thing that has happened to a release, such as a yank or a newer version. The
*root* of an index is the URL below which it has the pages of its projects.
"""

from __future__ import annotations

from typing import Literal, NamedTuple, NotRequired, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand

Kind = Literal[
    "released", "yanked", "deleted", "missing", "quarantined", "blocked", "foreign", "unchecked"
]
"""A release that its index lacks is "deleted" if the node once saw it listed there, and otherwise
"missing". "released" reports a newer version, and "foreign" an installed copy from a wrong source.
"""
GONE_BAD = frozenset({"yanked", "deleted", "missing", "quarantined", "blocked", "foreign"})
"""The kinds of findings that make the command fail."""
NO_ANSWER = "its index does not answer"


def page_url(index_key: str, name: str) -> str:
    """Return the URL of a project's page on an index, given the index's key in the catalog."""
    root = index_key.partition("#")[0]  # The key may end in "#unverified".
    return f"{root}{name}/"


class OtherIndex(NamedTuple):
    """An index that a project names, and that is not the node's own."""

    key: str
    """Its key in the catalog: its root, with "#unverified" if its certificate is not checked."""
    has_login: bool = False
    """Whether the command sends the index a login."""
    why_not_asked: str | None = None
    """Why the index gets no request, if so. The releases that it may have are "unchecked"."""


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
    """Whether the node's own index is asked after the other `indexes`."""
    searches_all: bool = False
    """Whether the next index counts if one has the project, but not this release."""
    unknown_place: str | None = None
    """A further place from which the release may come, and which dpip cannot ask as an index."""
    is_local: bool = False
    """Whether the release comes from a path or a URL, so that only the rules are checked."""


class LockFinding(TypedDict):
    """What has happened to a locked release. `version` is the newer one, or else the locked one."""

    kind: Kind
    name: str
    version: str
    locked: str
    reason: str
    hint: str
    """What to do about a bad release. If the node sends "", the command advises an upgrade."""
    blocked_file: NotRequired[str]
    """The name or the hash of the blocked file, if a block does not cover the whole release."""


class PinFinding(LockFinding):
    """A finding with the place of the release, as the command prints it."""

    file: str
    """The file that pins the release, or the environment in which it is `installed`."""
    installed: bool
    """Whether the release was found in an environment. Then `locked` is empty."""
    indirect: bool
    """Whether it is known that the project needs the package only through another."""


class LockCheck(TypedDict):
    """The findings about some releases. While `due` or `denied` has entries, they are not final."""

    findings: list[list[LockFinding]]
    """The findings of each release, in the order of the request."""
    due: list[list[str]]
    """The pages of other indexes that the command has to request, each as index and name."""
    denied: dict[str, list[str]]
    """By root: the names that an index claims not to have, when asked without a login.

    The command has to find out whether that index only hides them (`logins.doubts_about`)."""
    open_pages: dict[str, str]
    """The indexes that have shown a page without a login, each with the name of its project."""


CHECK_LOCKED: AdminCommand[LockCheck] = RepeatableCommand("check_locked")
RULES_VERSION: AdminQuery[str] = AdminQuery("rules_version")
