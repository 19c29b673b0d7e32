"""Changes of uploads and tokens by commands; see `client/node/changes.py`."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.features.private.packages import (
    SNAPSHOT_UPLOADER,
    NoSuchToken,
    PrivatePackages,
    format_time,
)
from dpip.features.private.public_names import NameStatus, status_of
from dpip.features.private.uploads import storing
from dpip.simple.archive_metadata import describe
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, Routes, normalize_route, uploads_of
from dpip.simple.upload import Upload
from dpip.store.archives.content_store import open_uploads
from dpip.store.archives.owner_files import ReaderFiles

if TYPE_CHECKING:
    from dpip.features.private.answers import Deletion, NewToken
    from dpip.store.databases import Databases

RELEASE_SECONDS = 2.0
"""For moving files in one change: a node has to answer in time, and the command shows progress."""


def add_token(
    databases: Databases,
    name: str,
    projects: list[str] | None,
    now: str,
    expires: str | None,
    *,
    user: str = "",
) -> NewToken:
    """Create an upload token; return its fields and its `secret`. Raises UsageError."""
    if name == SNAPSHOT_UPLOADER:
        raise UsageError(f"{name!r} is the uploader of imported files", hint="choose another name")
    projects = projects and [normalize_route(each, PRIVATE)[0] for each in projects]
    token, secret = PrivatePackages(databases.state).add_token(name, projects, now, expires, user)
    return {**token.as_dict(), "secret": secret}


def remove_token(databases: Databases, name_or_id: str, user: str = "") -> None:
    """Revoke a token. Raises NoSuchToken, and UsageError if several tokens have the name."""
    tokens = PrivatePackages(databases.state).tokens()
    ids = [each.id for each in tokens if each.id == name_or_id]
    ids = ids or [each.id for each in tokens if each.name == name_or_id]
    if not ids:
        raise NoSuchToken(f"no token has the name or ID {name_or_id!r}")
    if len(ids) > 1:
        hint = (
            f"give the ID of one: {', '.join(ids)}; or revoke all with"
            f" `dpip team remove {name_or_id}`"
        )
        raise UsageError(f"{len(ids)} tokens have the name {name_or_id!r}", hint=hint)
    PrivatePackages(databases.state).drop_token(ids[0], user)


def add_upload(databases: Databases, path: str, project: str, filename: str, sha256: str) -> str:
    """Store and list a verified file of a snapshot as private; return its page.

    Raises FileExists, DiskFull and HomeNotWritable.
    """
    source = Path(path)
    made = describe(source, filename, project)
    upload = Upload(made, source, source.stat().st_size, sha256, owner=SNAPSHOT_UPLOADER)
    marks = ReaderFiles(databases.home.root)
    marks.add(sha256)
    marks.sync()
    with storing(databases, open_uploads(databases.home.root), [upload]):
        PrivatePackages(databases.state).add_file(upload, format_time(datetime.now(UTC)))
    return uploads_of(project) if databases.routes().extends(project) else project


def delete_files(databases: Databases, filenames: list[str], user: str) -> Deletion:
    """Delete uploaded files, all or none, and begin to `release_uploads`. Raises NoSuchFile."""
    pages = PrivatePackages(databases.state).delete(filenames, user) if filenames else []
    return {"pages": pages, "released": release_uploads(databases, filenames)}


def release_uploads(databases: Databases, filenames: list[str]) -> int:
    """Move the first files of deleted uploads to the cache; return how many there was time for."""
    store, until = open_uploads(databases.home.root), time.monotonic() + RELEASE_SECONDS
    for count, filename in enumerate(filenames, 1):
        store.release(databases.state, filename)
        if time.monotonic() >= until:
            return count
    return len(filenames)


def extend_project(
    databases: Databases, project: str, user: str, *, is_checked: bool = True
) -> str:
    """Let uploads stand beside upstream's files; return their page, or "" if they do already.

    `is_checked`: the caller knows that upstream has the name. Raises UsageError.
    """
    routes = databases.routes()
    name = own_name(routes, project)
    if routes.extends(name):
        return ""
    if not is_checked:
        raise UsageError(f"the extension of {name} was undone just now", hint="try again")
    is_public = status_of(routes, name).is_only_upstreams
    PrivatePackages(databases.state).extend(name, user, is_public=is_public)
    return uploads_of(name)


def undo_extension(databases: Databases, project: str, user: str) -> str:
    """Make an extended project private or public, as it was before; return the page of its uploads.

    Raises UsageError.
    """
    routes = databases.routes()
    name = own_name(routes, project)
    if not routes.extends(name):
        raise UsageError(f"{name} is not extended", hint="see `dpip rules route list`")
    private = PrivatePackages(databases.state)
    if not private.was_public(name):
        databases.state.set_route(name, PRIVATE, user)
        return name
    if (page := private.project(uploads_of(name))) and page.files:
        raise UsageError(
            f"{name} was public, and now has uploaded files, such as {page.files[0].filename}",
            hint=f"delete them with `dpip private give-back {name} --delete`, or serve only them"
            f" with `dpip rules route set {name} private`",
        )
    private.give_back(name, user, delete=False)
    if page is None and replace(routes, names={}).source_of(name) == DEFAULT_SOURCE:
        # It would be an exception from each private prefix that is routed later.
        databases.state.remove_route(name, user)
    return uploads_of(name)


def give_back_project(databases: Databases, project: str, user: str, delete: bool) -> str:
    """Let upstream alone have a name; return the page of its former uploads. Raises UsageError."""
    routes = databases.routes()
    name = own_name(routes, project)
    if status_of(routes, name).is_only_upstreams:
        raise UsageError(f"{name} already comes from upstream alone", hint="check the name")
    store = open_uploads(databases.home.root)
    for filename in PrivatePackages(databases.state).give_back(name, user, delete=delete):
        store.release(databases.state, filename)
    return uploads_of(name)


def own_name(routes: Routes, project: str) -> str:
    """Return a normalized name. Raises UsageError if it belongs to the team or another index."""
    if not is_valid_name(project):
        raise UsageError(f"{project!r} is not the name of a project")
    name = normalize(project)
    status = status_of(routes, name)
    if status is NameStatus.OF_TEAM:
        raise UsageError(f"{name} comes from the team", hint="run this on the team server")
    if status is NameStatus.OF_OTHER_INDEX:
        raise UsageError(
            f"{name} is routed to {routes.source_of(name)}",
            hint=f"run `dpip rules route set {name} upstream` first",
        )
    return name
