"""Changes of uploads and tokens by commands; see `client/changes.py`."""

from __future__ import annotations

from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.features.private.packages import NoSuchToken, PrivatePackages, format_time
from dpip.simple.archive_metadata import describe
from dpip.simple.routing import PRIVATE, normalize_route
from dpip.simple.upload import Upload

if TYPE_CHECKING:
    from dpip.store.databases import Databases


def add_token(
    databases: Databases, name: str, projects: list[str] | None, now: str, expires: str | None
) -> dict[str, Any]:
    """Create an upload token; return its fields and its `secret`. Raises UsageError."""
    projects = projects and [normalize_route(each, PRIVATE)[0] for each in projects]
    token, secret = PrivatePackages(databases.state).add_token(name, projects, now, expires)
    return {**asdict(token), "secret": secret}


def remove_token(databases: Databases, name_or_id: str) -> None:
    """Revoke a token. Raises NoSuchToken, and UsageError if several tokens have the name."""
    tokens = PrivatePackages(databases.state).tokens()
    found = [each.id for each in tokens if each.id == name_or_id]
    found = found or [each.id for each in tokens if each.name == name_or_id]
    if not found:
        raise NoSuchToken(f"no token has the name or ID {name_or_id!r}")
    if len(found) > 1:
        hint = f"give the ID of one: {', '.join(found)}; see `dpip private token list`"
        raise UsageError(f"{len(found)} tokens have the name {name_or_id!r}", hint=hint)
    PrivatePackages(databases.state).drop_token(found[0])


def add_upload(databases: Databases, path: str, project: str, filename: str, sha256: str) -> str:
    """List a file of a snapshot as private; return its project. Raises FileExists.

    The caller stores the archive afterwards.
    """
    source = Path(path)
    made = describe(source, filename, project)
    upload = Upload(made, source, source.stat().st_size, sha256, owner="snapshot")
    PrivatePackages(databases.state).add_file(upload, format_time(datetime.now(UTC)))
    return project


def yank_upload(databases: Databases, filename: str, reason: str | None, user: str) -> str:
    """Yank a file, or undo that if `reason` is None; return its project. Raises NoSuchFile."""
    return PrivatePackages(databases.state).yank(filename, reason, user)


def delete_upload(databases: Databases, filename: str, user: str) -> str:
    """Delete an uploaded file; return its project. Raises NoSuchFile."""
    return PrivatePackages(databases.state).delete(filename, user)
