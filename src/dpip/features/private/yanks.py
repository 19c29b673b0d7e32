"""Yanking a release or a file (PEP 592): by a command on the server, or with an upload token.

The server's administrator has the last word. A token can neither undo such a yank, nor change its
reason, after which it would count as the token's own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from dpip.features.private.packages import NoSuchFile, PrivatePackages, YankRefused
from dpip.features.private.public_names import NameStatus, status_of
from dpip.features.private.selection import of_release
from dpip.simple.names import normalize
from dpip.simple.routing import PRIVATE

if TYPE_CHECKING:
    from dpip.simple.upload import TokenPermissions
    from dpip.store.databases import Databases

PATH = "/yank"
"""POST of a `YankRequest` with a token returns a `YankResult`, both as JSON."""
MAX_REQUEST = 2**14
_Line = Annotated[str, msgspec.Meta(max_length=1000, pattern=r"\A[^\x00-\x1f\x7f-\x9f]*\Z")]


class YankRequest(msgspec.Struct):
    """`subject` is NAME==VERSION or the name of a file. A `reason` of None undoes the yank."""

    subject: _Line
    reason: _Line | None = ""


class YankResult(msgspec.Struct):
    """The files of a `release` that were `changed`, and those that are `not_yanked` now."""

    release: str
    changed: list[str]
    not_yanked: list[str]


def yank(
    private: PrivatePackages, request: YankRequest, user: str, token: TokenPermissions | None = None
) -> YankResult:
    """Yank files, all or none, or undo that. Raises NoSuchFile, and with a `token` YankRefused."""
    subject = request.subject
    project = _project_of(private, subject)
    files = private.files(project)
    if "==" in subject:
        kind, chosen = "release", of_release(subject, files)
    else:
        kind, chosen = "file", [file for file in files if file.filename == subject]
    if not chosen:
        hint = "name a release as NAME==VERSION, or a file; see `dpip private list`"
        raise NoSuchFile(f"private {kind} {subject!r} not found", hint=hint)
    if token is not None and not token.covers(project):
        raise YankRefused(f"{token.owner} may not upload {project}, and so may not yank it")
    filenames = [file.filename for file in chosen]
    changed = private.yank(filenames, request.reason, user, by_token=token is not None)
    release = f"{project}=={chosen[0].version}"
    of_same_release = (file.filename for file in of_release(release, files))
    not_yanked = [name for name in of_same_release if private.is_yanked_for(name, None)]
    return YankResult(release, changed, not_yanked)


def _project_of(private: PrivatePackages, subject: str) -> str:
    name, is_release, _ = subject.partition("==")
    return normalize(name.strip()) if is_release else private.project_with(subject)


def yank_uploads(
    databases: Databases, subject: str, reason: str | None, user: str
) -> dict[str, object]:
    """Do `yank` for a command; return the fields of its result. See `client/node/changes.py`."""
    private, routes = PrivatePackages(databases.state), databases.routes()
    project = _project_of(private, subject)
    if routes.source_of(project) != PRIVATE and status_of(routes, project) is NameStatus.OF_TEAM:
        # Nobody sees the uploads of this name that the home has from before it joined.
        raise NoSuchFile(f"{subject!r} comes from the team server")
    return msgspec.structs.asdict(yank(private, YankRequest(subject, reason), user))
