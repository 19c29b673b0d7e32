"""Tombstones: why a file is no longer listed, or only available to those who pin it.

A tombstone is written in the transaction that changes the page, so a file never disappears without
a reason. It is removed when the file is listed again.

A tombstone is for one file, by its name and its key. If the index lists other content under that
name, at once or after a deletion, the old file is *replaced*: it keeps its tombstone whatever
becomes of the new one, and remains available by its hash.
"""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.simple.model import File, Project
    from dpip.store.catalog.file_records import FileRecord


WHY_DELETED = "files are sometimes deleted because they are malware"
YANK_REASON = f"deleted from its index, and kept by dpip; {WHY_DELETED}"
"""That of a deleted file which is put back on its page (`node/index/deleted_files.py`)."""
YOUNG_DAYS = 30
"""For so long after its upload, a file that leaves its page may have been withdrawn as malware."""
QUARANTINED = "quarantined"
"""Project status (PEP 792) under which no file is offered."""
ENTRIES_VERSION = "version of deleted entries"
"""The mark that changes whenever `keep_entries` has kept any."""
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


class Circumstance(enum.StrEnum):
    """Why a file counts as deleted or replaced, although the project's source has done neither."""

    NONE = ""
    FORMER_SOURCE = "former-source"
    """A route has changed, or a team was joined or left."""
    FORMER_INDEX = "former-index"
    """Upstream has changed, or a closed index has its place.

    The name still has the same source, so a pin brings the file back."""
    NEVER_LISTED = "never-listed"
    """Only a lock file knows it: it was gone before its page was first stored."""


@dataclass(frozen=True, slots=True)
class Tombstone:
    """A removed or yanked file; `since` is seconds since the epoch.

    `detail` is for people, and may be the index's own text. Nothing is decided by it.
    """

    project: str
    filename: str
    key: str
    reason: Reason
    detail: str
    since: float
    circumstance: Circumstance

    @classmethod
    def from_row(cls, row: Sequence[Any]) -> Tombstone:
        """Return the tombstone in a row with `TOMBSTONE_COLUMNS`."""
        project, filename, key, reason, detail, since, circumstance = row
        return cls(
            project, filename, key, Reason(reason), detail, since, Circumstance(circumstance)
        )

    @property
    def has_vanished(self) -> bool:
        """Whether the project's source has deleted or replaced the file."""
        is_by_source = self.circumstance in {Circumstance.NONE, Circumstance.NEVER_LISTED}
        return self.reason in {Reason.DELETED, Reason.REPLACED} and is_by_source

    @property
    def was_listed(self) -> bool:
        """Whether a page has listed the file, and not only a lock file."""
        return self.circumstance is not Circumstance.NEVER_LISTED

    def is_for(self, file: FileRecord) -> bool:
        """Return whether this is the tombstone of a file that has its name.

        Lock files may disagree about the hash of a file that no page has listed, and nothing shows
        which is right. So the tombstone of the first claim is also for all later ones.
        """
        may_have_claims = not self.was_listed or self.reason is Reason.QUARANTINED
        return self.key == file.key or (may_have_claims and CLAIMED in file.url)


TOMBSTONE_COLUMNS = "project, filename, tombstones.key, reason, detail, since, circumstance"
CIRCUMSTANCE_OF_DETAIL = {
    "it came from a former source of the project": Circumstance.FORMER_SOURCE,
    "another index has listed it": Circumstance.FORMER_INDEX,
    "it is known from a lock file, and no stored page has listed it": Circumstance.NEVER_LISTED,
}
"""Up to format 11 of the catalog, a deleted or replaced file had its circumstance as its detail."""
CLAIMED = "/dpip-deleted/"
"""A part of the URL that the node gives a file that was never listed."""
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
    # The new tombstones, by the name and the key of each file.
    removed = {(name, key): reasons[name] for name, key in after.items() if name in reasons}
    for name, key in before.items():
        if name not in after:
            removed[name, key] = reasons.get(name, default)
        elif _is_other_file(key, after[name]):
            removed[name, key] = _replaced(key, after[name])
    query = f"SELECT {TOMBSTONE_COLUMNS} FROM tombstones WHERE index_url=? AND project=?"
    for old in map(Tombstone.from_row, connection.execute(query, page).fetchall()):
        if old.filename in after and (old.filename, old.key) not in removed:
            _update_for_listed_name(connection, page, old, after[old.filename])
    connection.executemany(
        "INSERT INTO tombstones VALUES (?,?,?,?,?,?,?,'')"
        " ON CONFLICT (index_url, project, filename, key) DO UPDATE SET"
        "  since=CASE WHEN reason=excluded.reason THEN since ELSE excluded.since END,"
        "  reason=excluded.reason, detail=excluded.detail, circumstance=''",
        [(*page, *file, *why, now) for file, why in removed.items()],
    )


def _update_for_listed_name(
    connection: sqlite3.Connection, page: tuple[str, str], old: Tombstone, listed_key: str
) -> None:
    """Keep, change or delete a tombstone whose file name is on the page, with `listed_key`."""
    of_file = "WHERE index_url=? AND project=? AND filename=? AND key=?"
    file = (*page, old.filename, old.key)
    if old.reason is Reason.REPLACED and old.key != listed_key:
        return
    # What only a lock file has claimed under that name is shown to be wrong, and not replaced.
    if old.reason is Reason.DELETED and old.was_listed and _is_other_file(old.key, listed_key):
        why = _replaced(old.key, listed_key)
        connection.execute(f"UPDATE tombstones SET reason=?, detail=? {of_file}", (*why, *file))
    else:
        connection.execute(f"DELETE FROM tombstones {of_file}", file)


def add_if_name_has_none(
    connection: sqlite3.Connection,
    page: tuple[str, str],
    file: tuple[str, str],
    now: float,
    circumstance: Circumstance = Circumstance.NONE,
) -> None:
    """Note a deletion that this node has not seen. `file` is its name and its key.

    An earlier tombstone with that name knows better, such as that of a quarantine.
    """
    filename, _ = file
    connection.execute(
        "INSERT INTO tombstones SELECT ?,?,?,?,'deleted','',?,? WHERE NOT EXISTS"
        " (SELECT 1 FROM tombstones WHERE index_url=? AND project=? AND filename=?)",
        (*page, *file, now, circumstance, *page, filename),
    )


def note_new_source(connection: sqlite3.Connection, page: tuple[str, str]) -> None:
    """Mark the deleted and replaced files of a page that has just come from another source."""
    connection.execute(
        "UPDATE tombstones SET circumstance=? WHERE index_url=? AND project=?"
        " AND reason IN ('deleted', 'replaced')",
        (Circumstance.FORMER_SOURCE, *page),
    )


def note_former_index(
    connection: sqlite3.Connection, page: tuple[str, str], files: Iterable[tuple[str, str]]
) -> None:
    """Mark files, by name and key, that have left a page only because another index has sent it."""
    connection.executemany(
        "UPDATE tombstones SET circumstance=? WHERE index_url=? AND project=? AND filename=?"
        " AND key=? AND reason IN ('deleted', 'replaced')",
        [(Circumstance.FORMER_INDEX, *page, *file) for file in files],
    )


def keep_entries(connection: sqlite3.Connection, index_url: str, files: Iterable[File]) -> None:
    """Keep what only their page said about deleted files, so that they can be listed again."""
    rows = (
        (entry_mark(index_url, file.sha256), json.dumps([file.requires_python, file.upload_time]))
        for file in files
        if file.sha256
    )
    if connection.executemany("REPLACE INTO marks VALUES (?,?)", rows).rowcount > 0:
        connection.execute("REPLACE INTO marks VALUES (?, hex(randomblob(8)))", (ENTRIES_VERSION,))


def note_quarantine(connection: sqlite3.Connection, page: tuple[str, str], reason: str) -> None:
    """Mark the deleted files of a project in quarantine, so that no pin lists them again.

    An attacker may delete a release before it is noticed, and the index the project afterwards.
    """
    connection.execute(
        "UPDATE tombstones SET reason='quarantined', detail=?, circumstance=''"
        " WHERE index_url=? AND project=? AND reason='deleted' AND circumstance!=?",
        (reason, *page, Circumstance.FORMER_SOURCE),
    )


def entry_mark(index_url: str, sha256: str) -> str:
    """Return the key of the mark that `keep_entries` writes for a file."""
    return f"deleted {sha256} {index_url}"


def vouched_mark(sha256: str) -> str:
    """Return the key of the mark that `deletions.vouch_for` writes for a file."""
    return f"vouched {sha256}"


def _is_other_file(key: str, other_key: str) -> bool:
    """Return whether two keys are different hashes. Those made from URLs prove nothing."""
    return len(key) == len(other_key) == SHA256_HEX and key != other_key


def _replaced(key: str, new_key: str) -> tuple[Reason, str]:
    return Reason.REPLACED, f"sha256 {key} is now {new_key}"
