"""Tombstones: why a file is no longer listed, or only available to those who pin it.

A tombstone is written in the transaction that changes the page, so a file never disappears without
a reason. It is removed when the file is listed again.

A file that was replaced by another one of the same name keeps its tombstone. The old file remains
available by its hash.
"""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable, Mapping

    from dpip.simple.model import File, Project
    from dpip.store.catalog.file_records import FileRecord


WHY_DELETED = "files are sometimes deleted because they are malware"
YANK_REASON = f"deleted from its index, and kept by dpip; {WHY_DELETED}"
"""That of a deleted file which is put back on its page (`node/index/deleted_files.py`)."""
QUARANTINED = "quarantined"
"""Project status (PEP 792) under which no file is offered."""
SHA256_HEX = 64
"""Length of a key that is a hash; other keys are derived from URLs."""


class Reason(enum.StrEnum):
    """Why a file has a tombstone.

    A yanked file is still listed (PEP 592). A replaced file has the same name as a new one.
    """

    DELETED = "deleted"
    YANKED = "yanked"
    QUARANTINED = "quarantined"
    FILTERED = "filtered"
    REPLACED = "replaced"


@dataclass(frozen=True, slots=True)
class Tombstone:
    """A removed or yanked file; `since` is seconds since the epoch."""

    project: str
    filename: str
    key: str
    reason: Reason
    detail: str
    since: float


FORMER_SOURCE = "it came from a former source of the project"
"""Detail for files that are gone because a route has changed, or a team was joined or left."""
FORMER_INDEX = "another index has listed it"
"""Detail for files that are gone because upstream has changed, or a closed index has its place.

The name still has the same source, so a pin brings such a file back. But nobody has deleted it."""
NEVER_LISTED = "it is known from a lock file, and no stored page has listed it"
"""Detail for files that were deleted before their page was first stored."""
CLAIMED = "/dpip-deleted/"
"""A part of the URL that the node gives such a file."""
RemovalReasons = dict[str, tuple[Reason, str]]
"""File name to the reason of its removal, and a detail."""


def removal_reasons(project: Project, left_out: Mapping[str, str]) -> RemovalReasons:
    """Return the files of a page that are filtered out, quarantined or yanked, with the reason."""
    reasons: RemovalReasons = {name: (Reason.FILTERED, why) for name, why in left_out.items()}
    if project.status == QUARANTINED:
        detail = project.status_reason or ""
        return reasons | {f.filename: (Reason.QUARANTINED, detail) for f in project.files}
    yanked = {f.filename: (Reason.YANKED, f.yanked) for f in project.files if f.yanked is not None}
    return reasons | yanked


def update_tombstones(
    connection: sqlite3.Connection,
    page: tuple[str, str],
    before: Mapping[str, str],
    after: Mapping[str, str],
    reasons: RemovalReasons,
    *,
    now: float,
    default: tuple[Reason, str],
) -> None:
    """Write and delete tombstones for a changed page, by index and project, inside its transaction.

    `before` and `after` map the names of listed files to their keys. `default` is the reason for
    files that are missing in `reasons`.
    """
    removed: RemovalReasons = {
        filename: reasons.get(filename, default)
        for filename in before
        if filename not in after or filename in reasons
    }
    removed |= {name: reasons[name] for name in after.keys() - before.keys() if name in reasons}
    removed |= _replaced(before, after, reasons)
    of_page = "WHERE index_url=? AND project=?"
    existing = connection.execute(f"SELECT filename FROM tombstones {of_page}", page)
    back = [(*page, name) for (name,) in existing if name in after and name not in removed]
    connection.executemany(
        f"DELETE FROM tombstones {of_page} AND filename=? AND reason!='replaced'", back
    )
    keys = {**after, **before}
    connection.executemany(
        "INSERT INTO tombstones VALUES (?,?,?,?,?,?,?)"
        " ON CONFLICT (index_url, project, filename) DO UPDATE SET"
        "  since=CASE WHEN reason=excluded.reason THEN since ELSE excluded.since END,"
        "  reason=excluded.reason, detail=excluded.detail, key=excluded.key",
        [(*page, name, keys[name], *why, now) for name, why in removed.items()],
    )


def note_new_source(connection: sqlite3.Connection, page: tuple[str, str]) -> None:
    """Mark the deleted and replaced files of a page that has just come from another source."""
    connection.execute(
        "UPDATE tombstones SET detail=? WHERE index_url=? AND project=?"
        " AND reason IN ('deleted', 'replaced')",
        (FORMER_SOURCE, *page),
    )


def note_former_index(
    connection: sqlite3.Connection, page: tuple[str, str], filenames: Iterable[str]
) -> None:
    """Mark files that have just left a page only because another index has sent it."""
    connection.executemany(
        "UPDATE tombstones SET detail=? WHERE index_url=? AND project=? AND filename=?"
        " AND reason IN ('deleted', 'replaced')",
        [(FORMER_INDEX, *page, filename) for filename in filenames],
    )


def keep_entries(connection: sqlite3.Connection, index_url: str, files: Iterable[File]) -> None:
    """Keep what only their page said about deleted files, so that they can be listed again."""
    rows = (
        (entry_mark(index_url, file.sha256), json.dumps([file.requires_python, file.upload_time]))
        for file in files
        if file.sha256
    )
    connection.executemany("REPLACE INTO marks VALUES (?,?)", rows)


def note_quarantine(connection: sqlite3.Connection, page: tuple[str, str], reason: str) -> None:
    """Mark the deleted files of a project in quarantine, so that no pin lists them again.

    An attacker may delete a release before it is noticed, and the index the project afterwards.
    """
    connection.execute(
        "UPDATE tombstones SET reason='quarantined', detail=? WHERE index_url=? AND project=?"
        " AND reason='deleted' AND detail!=?",
        (reason, *page, FORMER_SOURCE),
    )


def entry_mark(index_url: str, sha256: str) -> str:
    """Return the key of the mark that `keep_entries` writes for a file."""
    return f"deleted {sha256} {index_url}"


def vouched_mark(sha256: str) -> str:
    """Return the key of the mark that `deletions.vouch_for` writes for a file."""
    return f"vouched {sha256}"


def is_for(file: FileRecord, key: str, reason: str, detail: str) -> bool:
    """Return whether the tombstone with the name of a file, and this key, is for that file.

    Lock files may disagree about the hash of a file that no page has listed, and nothing shows
    which is right. So the tombstone of the first claim is also for all later ones.
    """
    may_have_claims = detail == NEVER_LISTED or reason == Reason.QUARANTINED
    return key == file.key or (may_have_claims and CLAIMED in file.url)


def has_vanished(reason: str | None, detail: str) -> bool:
    """Return whether a tombstone says that the project's source has deleted or replaced a file."""
    return reason in {Reason.DELETED, Reason.REPLACED} and detail not in {
        FORMER_SOURCE,
        FORMER_INDEX,
    }


def _replaced(
    before: Mapping[str, str], after: Mapping[str, str], reasons: RemovalReasons
) -> RemovalReasons:
    """Return the files that were replaced by another one of the same name, if both have hashes."""
    hashed = {name: key for name, key in before.items() if len(key) == SHA256_HEX}
    return {
        name: (Reason.REPLACED, f"sha256 {key} is now {after[name]}")
        for name, key in hashed.items()
        if name in after and name not in reasons and len(after[name]) == SHA256_HEX
        if after[name] != key
    }
