"""What a node tells commands about uploads and their tokens."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

from dpip.ipc.admin import AdminQuery, AdminStream

if TYPE_CHECKING:
    from collections.abc import Sequence


class TokenJson(TypedDict):
    """A `Token`."""

    id: str
    name: str
    projects: Sequence[str] | None
    created: str
    expires: str | None


class Deletion(TypedDict):
    """The pages that have lost files, and how many of the files have been moved to the cache."""

    pages: list[str]
    released: int


class NewToken(TokenJson):
    """A token that has just been made. Only now is its secret known."""

    secret: str


class PrivateFileRow(TypedDict):
    """A file in `dpip private list --json`. `yanked` is the reason, or None if it is not."""

    project: str
    filename: str
    size: int | None
    sha256: str | None
    uploaded: str | None
    uploader: str
    yanked: str | None


class TeamPackages(TypedDict):
    """The files of a member's team, and the projects whose pages cannot be had now."""

    files: list[PrivateFileRow]
    unavailable: list[str]


class PublicNames(TypedDict):
    """Those of some names that upstream lists; None if its list cannot be had."""

    names: list[str] | None


class UpstreamHas(TypedDict):
    """Whether upstream has a project; None if that is not known."""

    exists: bool | None


class ImportedProject(TypedDict):
    """What the import of a project has left out."""

    left_out: list[str]


IMPORT_PROJECT: AdminStream[ImportedProject] = AdminStream("import_project")
PUBLIC_NAMES: AdminStream[PublicNames] = AdminStream("public_names")
UPSTREAM_HAS: AdminStream[UpstreamHas] = AdminStream("upstream_has")
TOKEN_USES: AdminQuery[dict[str, float]] = AdminQuery("token_uses")
"""When each token was last used, by its ID, in seconds since the epoch."""
TEAM_PACKAGES: AdminQuery[TeamPackages] = AdminQuery("team_packages")
"""`features/team/` answers this."""
