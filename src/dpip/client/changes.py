"""Changes of `state.db` by commands. The node makes them if it is running, else the command.

Each is a function of the databases and of arguments that JSON can carry, and returns such a value.
"""

from __future__ import annotations

import getpass
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.errors import UsageError
from dpip.client.control import restart_if_outdated
from dpip.client.ipc.admin import Admin
from dpip.features.guard.rules import Ruling
from dpip.features.guard.store import RulingLog
from dpip.features.private.packages import NoSuchToken, format_time
from dpip.simple.archive_metadata import describe
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, normalize_route
from dpip.simple.upload import Upload
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable


def change(home: Path, function: Callable[..., Any], /, **arguments: object) -> Any:
    """Make one of `CHANGES` and return its result. A node has applied it when this returns.

    Raises the errors of the function, of `Admin` and of `Databases`.
    """
    # Older code may not know this change, or may not enforce it as this code promises.
    restart_if_outdated(home)
    if (admin := Admin.find(home)) is not None:
        return admin.post(function.__name__, **arguments)
    with Databases(home) as databases:
        result = function(databases, **arguments)
    if (admin := Admin.find(home)) is not None:
        admin.post("reload")  # it has started meanwhile
    return result


def user_name() -> str:
    """Return who makes a change, for the logs of rulings and uploads."""
    try:
        return getpass.getuser()
    except (OSError, KeyError):
        return "the owner"


def set_route(databases: Databases, pattern: str, source: str) -> None:
    """Set the source of a project name or `prefix*`. Raises UsageError."""
    databases.state.set_route(*normalize_route(pattern, source))


def remove_route(databases: Databases, pattern: str) -> None:
    """Remove a route. Raises UsageError."""
    databases.state.remove_route(normalize_route(pattern, DEFAULT_SOURCE)[0])


def add_ruling(databases: Databases, ruling: dict[str, Any]) -> None:
    """Store a block, its end, or an exception from the cooldown."""
    RulingLog(databases.state).add(msgspec.convert(ruling, Ruling))


def add_token(
    databases: Databases, name: str, projects: list[str] | None, now: str, expires: str | None
) -> dict[str, Any]:
    """Create an upload token; return its fields and its `secret`. Raises UsageError."""
    projects = projects and [normalize_route(each, PRIVATE)[0] for each in projects]
    token, secret = databases.private.add_token(name, projects, now, expires)
    return {**asdict(token), "secret": secret}


def remove_token(databases: Databases, name_or_id: str) -> None:
    """Revoke a token. Raises NoSuchToken, and UsageError if several tokens have the name."""
    tokens = databases.private.tokens()
    found = [each.id for each in tokens if each.id == name_or_id]
    found = found or [each.id for each in tokens if each.name == name_or_id]
    if not found:
        raise NoSuchToken(f"no token has the name or ID {name_or_id!r}")
    if len(found) > 1:
        hint = f"give the ID of one: {', '.join(found)}; see `dpip private token list`"
        raise UsageError(f"{len(found)} tokens have the name {name_or_id!r}", hint=hint)
    databases.private.drop_token(found[0])


def add_upload(databases: Databases, path: str, project: str, filename: str, sha256: str) -> str:
    """List a file of a snapshot as private; return its project. Raises FileExists.

    The caller stores the archive afterwards.
    """
    source = Path(path)
    made = describe(source, filename, project)
    upload = Upload(made, source, source.stat().st_size, sha256, owner="snapshot")
    databases.private.add_file(upload, format_time(datetime.now(UTC)))
    return project


def yank_upload(databases: Databases, filename: str, reason: str | None, user: str) -> str:
    """Yank a file, or undo that if `reason` is None; return its project. Raises NoSuchFile."""
    return databases.private.yank(filename, reason, user)


def delete_upload(databases: Databases, filename: str, user: str) -> str:
    """Delete an uploaded file; return its project. Raises NoSuchFile."""
    return databases.private.delete(filename, user)


PAGE_CHANGES: tuple[Callable[..., str], ...] = (add_upload, yank_upload, delete_upload)
"""The changes that return the project whose page they have changed."""
CHANGES: tuple[Callable[..., Any], ...] = (
    *(set_route, remove_route, add_ruling, add_token, remove_token),
    *PAGE_CHANGES,
)
