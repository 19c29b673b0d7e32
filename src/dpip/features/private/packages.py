"""Private packages: uploaded files and upload tokens.

They are in `state.db`. Once a project was uploaded, its name is private, and upstream is never
asked for it. Tokens are stored as SHA-256 hashes; as they are long and random, they need no slow
hash function.

The column `project` of an upload names its page. For a project that the owner has extended or given
back, that is `uploads_of` its name: such rows make no name private, but still say which file names
have been used.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
from dataclasses import astuple, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError, UsageError
from dpip.base.times import parse_time
from dpip.features.private.selection import UploadedFile
from dpip.features.private.token_uses import TokenUses
from dpip.simple.archive_metadata import Distribution
from dpip.simple.client import Fetched
from dpip.simple.filenames import release_key
from dpip.simple.model import File, Project, ProjectEntry
from dpip.simple.names import normalize, version_in
from dpip.simple.page import Validators
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, Routes, project_of, uploads_of
from dpip.simple.upload import FileExists, TokenPermissions, Upload, token_digest
from dpip.store.state import owner_log
from dpip.store.state.owner_log import Extended, Step
from dpip.store.state.route_rows import SET_ROUTE
from dpip.store.state.sql import SqlConnection, in_parts, insert_into, placeholders, upsert_into

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from dpip.features.private.answers import PrivateFileRow, TokenJson
    from dpip.store.state.state import State

TOKEN_PREFIX = "dpip-"
"""Lets secret scanners recognize tokens."""
SNAPSHOT_UPLOADER = "snapshot"
"""In place of a token's name, for the files that have come with a snapshot."""
_ADD_TOKEN = insert_into("tokens", ["id", "name", "digest", "projects", "created", "expires"])
_ADD_LOG_ENTRY = """
INSERT INTO upload_log (filename, at, action, "user", reason, number)
VALUES (?,?,?,?,?, (SELECT COALESCE(MAX(number), 0) + 1 FROM upload_log WHERE filename=?))
"""
_ADD_UPLOAD = upsert_into(
    "uploads", "filename", "project", "version", "sha256", "size", "requires_python", "metadata",
    "is_wheel", "uploaded", "owner", "yanked", "attestations", "deleted", "is_yanked_by_token",
)  # fmt: skip


class NoSuchToken(DpipError):
    """No token has this name or ID."""

    slug = "no-such-token"
    default_hint = "see `dpip private token list`"


class NoSuchFile(DpipError):
    """No private file has this name."""

    slug = "no-such-private-file"
    http_status = 404


class YankRefused(DpipError):
    """The token may not upload this project, or the yank was made on the server (HTTP 403)."""

    slug = "yank-refused"
    http_status = 403
    default_hint = "ask an administrator to run this command on the server"


@dataclass(frozen=True, slots=True)
class Token:
    """An upload token without its secret; `projects` None allows all projects."""

    id: str
    name: str
    projects: tuple[str, ...] | None
    created: str
    expires: str | None

    def as_dict(self) -> TokenJson:
        """Return the JSON form."""
        return {
            "id": self.id,
            "name": self.name,
            "projects": self.projects,
            "created": self.created,
            "expires": self.expires,
        }


@dataclass(frozen=True, slots=True)
class ImportedFile:
    """A verified copy at `path` of a file of another index, and what that index says about it."""

    path: str
    filename: str
    sha256: str
    uploaded: str | None
    yanked: str | None
    requires_python: str | None


@dataclass(frozen=True, slots=True)
class LogEntry:
    """Who did what to a file: "upload", "import", "yank", "unyank" or "delete".

    For a `Step` of the owner, such as "give-back", `filename` is the subject of that step.

    `user` is the name of a token, or else a user of the node's machine. The `reason` of an
    import is its source, and that of an upload a warning.
    """

    filename: str
    at: str
    action: str
    user: str
    reason: str


def file_row(name: str, file: File, uploader: str) -> PrivateFileRow:
    """Return what `dpip private list --json` says about a file on the page `name`."""
    return {
        "project": project_of(name),
        "filename": file.filename,
        "size": file.size,
        "sha256": file.sha256,
        "uploaded": file.upload_time,
        "uploader": uploader,
        "yanked": file.yanked,
    }


def format_time(moment: datetime) -> str:
    """Return a time in UTC as pages have it (PEP 700)."""
    return moment.replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"


def _parse_time(text: str) -> datetime:
    seconds = parse_time(text)
    # An imported time may be anything, and then never counts as old.
    return datetime.now(UTC) if seconds is None else datetime.fromtimestamp(seconds, UTC)


def _log(database: SqlConnection, *entries: LogEntry) -> None:
    database.executemany(_ADD_LOG_ENTRY, [(*astuple(each), each.filename) for each in entries])


_MetadataHashes = dict[tuple[str, int], str]
"""By the SHA-256 of a wheel, which decides its metadata, and the length of that."""
_COSTLY_METADATA = 2**20
"""Bytes in the metadata of all files of a page."""
_RELEASED = "SELECT sha256, filename, deleted FROM uploads WHERE project IN (?,?)"
"""The files of a project; takes `_pages` of its name."""
_OF_OTHERS = "SELECT '', filename, 0 FROM uploads WHERE project NOT IN (?,?) AND filename=?"
_TAKEN = f"{_RELEASED} UNION ALL {_OF_OTHERS}"
"""The files that a new one may conflict with; takes `_pages` twice, and its file name.

A snapshot or an import can list a file under any project. Replacing the row of another project
could leave that without files, and make its name public. Such a row has no hash here, so that it
always counts as other content.
"""


def _pages(project: str) -> tuple[str, str]:
    return project, uploads_of(project)


def _page_of(database: SqlConnection, project: str) -> str:
    """Return the name of the page on which new uploads of a project are listed."""
    query = "SELECT 1 FROM routes WHERE pattern=?"
    is_extended = database.execute(query, (uploads_of(project),)).fetchone()
    return uploads_of(project) if is_extended else project


def _insert(
    database: SqlConnection, upload: Upload, filename: str, at: str, yanked: str | None = None
) -> None:
    made = upload.distribution
    row = (
        filename, _page_of(database, made.name), made.version, upload.sha256, upload.size,
        made.requires_python, made.metadata, int(made.is_wheel), at, upload.owner, yanked,
        upload.attestations, 0, 0,
    )  # fmt: skip
    database.execute(_ADD_UPLOAD, row)


def _earlier_upload(
    rows: Iterable[tuple[str, str, bool]], filename: str, sha256: str
) -> tuple[str, bool] | None:
    """Return the name of the same file in `_TAKEN` rows, and whether it is deleted.

    Raises FileExists if the name has other content.
    """
    identity = release_key(filename)
    released = {row[0]: row[1:] for row in rows if release_key(row[1]) == identity}
    if released and sha256 not in released:
        existing = ", ".join(name for name, _ in released.values())
        raise FileExists(f"{existing} already exists, with different content")
    return released.get(sha256)


class PrivatePackages:
    """The private packages and tokens of a home. Thread-safe.

    Times are ISO 8601 in UTC. Methods raise the errors of `State`.
    """

    def __init__(self, state: State) -> None:
        self._state = state
        self.token_uses = TokenUses(state)
        self._metadata_hashes: dict[str, _MetadataHashes] = {}
        """By page."""

    # Tokens

    def add_token(
        self,
        name: str,
        projects: Iterable[str] | None,
        now: str,
        expires: str | None = None,
        user: str = "",
    ) -> tuple[Token, str]:
        """Create a token, and log that; return it and its secret, which is not stored."""
        secret = TOKEN_PREFIX + secrets.token_urlsafe(32)
        covered = None if projects is None else tuple(sorted(map(normalize, projects)))
        token = Token(secrets.token_hex(4), name, covered, now, expires)
        listed = None if covered is None else json.dumps(covered)
        row = (token.id, name, token_digest(secret), listed, now, expires)
        with self._state.transaction() as database:
            database.execute(_ADD_TOKEN, row)
            owner_log.add(database, Step.ADD_TOKEN, token.id, user, name)
        return token, secret

    def tokens(self) -> list[Token]:
        """Return all tokens, oldest first."""
        rows = self._state.read(
            "SELECT id, name, projects, created, expires FROM tokens ORDER BY created, id"
        )
        return [
            Token(id_, name, None if projects is None else tuple(json.loads(projects)), *times)
            for id_, name, projects, *times in rows
        ]

    def drop_token(self, token_id: str, user: str = "") -> None:
        """Revoke a token, and log that. Raises NoSuchToken."""
        with self._state.transaction() as database:
            row = database.execute("SELECT name FROM tokens WHERE id=?", (token_id,)).fetchone()
            if row is None:
                raise NoSuchToken(f"no token with ID {token_id!r}")
            database.execute("DELETE FROM tokens WHERE id=?", (token_id,))
            owner_log.add(database, Step.REVOKE, token_id, user, row[0])

    def permissions(self, digest: str) -> TokenPermissions | None:
        """Return the permissions of a token by its `token_digest`, or None if it is invalid.

        The lookup is by hash, so its time reveals nothing about similar secrets.
        """
        rows = self._state.read(
            "SELECT id, name, projects FROM tokens WHERE digest=?"
            " AND (expires IS NULL OR expires > strftime('%Y-%m-%dT%H:%M:%SZ', 'now'))",
            digest,
        )
        if not rows:
            return None
        token_id, name, projects = rows[0]
        self.token_uses.record(token_id)
        return TokenPermissions(name, None if projects is None else frozenset(json.loads(projects)))

    # Files

    def add_file(self, upload: Upload, now: str, warning: str = "") -> bool:
        """List an uploaded file; return whether it is new.

        Raises FileExists if the name was ever used for other content, in any spelling, or for
        another project. That includes deleted files: lock files may refer to them.
        """
        name, filename = upload.distribution.name, upload.distribution.filename
        with self._state.transaction() as database:
            rows = database.execute(_TAKEN, (*_pages(name) * 2, filename)).fetchall()
            if earlier := _earlier_upload(rows, filename, upload.sha256):
                filename, deleted = earlier
                if not deleted:
                    return False
            # Uploading a deleted file again must not undo the yank of an administrator.
            query = "SELECT yanked FROM uploads WHERE filename=? AND is_yanked_by_token=0"
            [yanked] = database.execute(query, (filename,)).fetchone() or [None]
            _insert(database, upload, filename, now, yanked)
            _log(database, LogEntry(filename, now, "upload", upload.owner, warning))
        return True

    def add_project(
        self, files: Iterable[tuple[ImportedFile, Upload]], source: str, now: str
    ) -> None:
        """List imported files, all or none. A name that becomes private loses its route.

        Unlike an upload, a release may have several sdists, as on the index that it comes from.
        Raises FileExists if a name has other content.
        """
        with self._state.transaction() as database:
            for file, upload in files:
                name = upload.distribution.name
                query = "SELECT sha256 FROM uploads WHERE filename=?"
                if earlier := database.execute(query, (file.filename,)).fetchone():
                    if earlier[0] != file.sha256:
                        raise FileExists(f"{file.filename} already exists, with different content")
                    continue
                _insert(database, upload, file.filename, file.uploaded or now, file.yanked)
                _log(database, LogEntry(file.filename, now, "import", upload.owner, source))
                if _page_of(database, name) == name:
                    database.execute("DELETE FROM routes WHERE pattern=?", (name,))

    # After the loss of `state.db`, see `recovery.py`

    def recover_extensions(self) -> None:
        """Extend each project again whose uploads are left, but whose routes may be lost."""
        with self._state.transaction() as database:
            query = "SELECT DISTINCT project FROM uploads WHERE deleted=0"
            for (page,) in database.execute(query).fetchall():
                if page != project_of(page):
                    _route_as_extended(database, project_of(page))

    def relist(self, page: str, file: File, user: str) -> None:
        """List a file on a page again, unless its row is left. `set_metadata` completes it."""
        project, now = project_of(page), format_time(datetime.now(UTC))
        version = version_in(file.filename)
        made = Distribution(
            file.filename, project, version, file.is_wheel, b"", file.requires_python
        )
        upload = Upload(made, Path(), file.size or 0, file.sha256 or "", owner="")
        with self._state.transaction() as database:
            query = "SELECT 1 FROM uploads WHERE filename=?"
            if database.execute(query, (file.filename,)).fetchone():
                return
            if page != project:
                _route_as_extended(database, project)
            _insert(database, upload, file.filename, file.upload_time or now, file.yanked)
            _log(database, LogEntry(file.filename, now, "recover", user, ""))

    def without_metadata(self) -> list[tuple[str, str, str]]:
        """Return the name, the SHA-256 and the page of each listed file that has no metadata."""
        return self._state.read(
            "SELECT filename, sha256, project FROM uploads WHERE deleted=0 AND length(metadata)=0"
        )

    def set_metadata(self, made: Distribution) -> None:
        """Store what the archive of a listed file says about itself."""
        self._state.write(
            "UPDATE uploads SET metadata=?, requires_python=COALESCE(requires_python, ?)"
            " WHERE filename=?",
            made.metadata,
            made.requires_python,
            made.filename,
        )

    # Names

    def extend(self, project: str, user: str, *, is_public: bool) -> None:
        """Let a project come from upstream, with its uploads beside upstream's files."""
        with self._state.transaction() as database:
            _hand_over(database, project)
            detail = Extended.WAS_PUBLIC if is_public else Extended.WAS_PRIVATE
            owner_log.add(database, Step.EXTEND, project, user, detail)
            database.execute(SET_ROUTE, (uploads_of(project), PRIVATE))

    def was_public(self, project: str) -> bool:
        """Return whether the log says that a project was public when it was last extended."""
        latest = {entry.subject: entry.detail for entry in self._state.logged(Step.EXTEND)}
        return latest.get(project) == Extended.WAS_PUBLIC

    def give_back(self, project: str, user: str, *, delete: bool) -> list[str]:
        """Let a project come from upstream alone; return the names of the deleted files.

        Raises UsageError if it has files, unless they are to be deleted.
        """
        listed = f"{_RELEASED} AND deleted=0"
        with self._state.transaction() as database:
            files = [row[1] for row in database.execute(listed, _pages(project)).fetchall()]
            if files and not delete:
                raise UsageError(
                    f"{project} still has uploaded files, such as {files[0]}",
                    hint=f"keep them beside upstream's with `dpip private extend {project}`, or"
                    " use --delete",
                )
            _delete(database, files, user)
            _hand_over(database, project)
            owner_log.add(database, Step.GIVE_BACK, project, user)
            database.execute("DELETE FROM routes WHERE pattern=?", (uploads_of(project),))
        return files

    # What is listed

    def released(self, project: str) -> dict[str, str]:
        """Return the SHA-256 of each file of a project by its name, including deleted files."""
        return {name: sha256 for sha256, name, _ in self._state.read(_RELEASED, *_pages(project))}

    def log(self, project: str | None = None) -> list[LogEntry]:
        """Return who did what to a normalized project, or the whole log; oldest first."""
        rows = self._state.read(
            "SELECT filename, at, action, user, reason"
            " FROM upload_log LEFT JOIN uploads USING (filename)"
            " WHERE ? OR COALESCE(project, filename) IN (?,?) ORDER BY at, upload_log.rowid",
            project is None,
            *_pages(project or ""),
        )
        entries = [LogEntry(*row) for row in rows]
        for step in self._state.logged(*Step):
            if project is None or _concerns(step, project):
                at = format_time(datetime.fromtimestamp(step.at, UTC))
                entries.append(LogEntry(step.subject, at, step.step, step.author, step.detail))
        return sorted(entries, key=lambda entry: entry.at)

    def check_file(self, project: str, filename: str, sha256: str) -> None:
        """Raise FileExists if `add_file` would."""
        _earlier_upload(self._state.read(_TAKEN, *_pages(project) * 2, filename), filename, sha256)

    def has_project(self, project: str) -> bool:
        """Return whether files were ever uploaded for a normalized project name."""
        return bool(self._state.read("SELECT 1 FROM uploads WHERE project=? LIMIT 1", project))

    def has_files(self) -> bool:
        """Return whether any upload is not deleted."""
        return bool(self._state.read("SELECT 1 FROM uploads WHERE deleted=0 LIMIT 1"))

    def projects(self) -> list[str]:
        """Return the names of all pages with uploads, sorted."""
        return [
            n for (n,) in self._state.read("SELECT DISTINCT project FROM uploads ORDER BY project")
        ]

    def project_with(self, filename: str) -> str:
        """Return the project of an uploaded file; "" if there is no such file."""
        rows = self._state.read("SELECT project FROM uploads WHERE filename=?", filename)
        return project_of(rows[0][0]) if rows else ""

    def files(self, project: str | None = None) -> list[UploadedFile]:
        """Return the files that are not deleted: all, or those of a normalized project."""
        columns = "filename, project, version, uploaded, size, yanked IS NOT NULL, requires_python"
        rows = self._rows_of(project, f"SELECT {columns} FROM uploads WHERE deleted=0")
        return [
            UploadedFile(
                filename=name,
                project=project_of(page),
                version=version,
                uploaded=_parse_time(at),
                size=size,
                is_yanked=bool(is_yanked),
                requires_python=requires_python or "",
            )
            for name, page, version, at, size, is_yanked, requires_python in rows
        ]

    def _rows_of(self, project: str | None, query: str) -> list[Any]:
        """Return the rows of a query that ends in a condition: all, or those of a project."""
        if project is None:
            return self._state.read(query)
        return self._state.read(f"{query} AND project IN (?,?)", *_pages(project))

    def page_versions(self) -> dict[str, tuple[int, int]]:
        """Return for each page with uploads a value that changes with its files."""
        rows = self._state.read(
            "SELECT project, count(*), max(upload_log.rowid) FROM uploads"
            " LEFT JOIN upload_log USING (filename) GROUP BY project"
        )
        return {page: (count, last_entry) for page, count, last_entry in rows}

    def project(self, name: str) -> Project | None:
        """Return a private project's page, or None if nothing was ever uploaded."""
        if not self.has_project(name):
            return None
        rows = self._state.read(
            "SELECT filename, version, sha256, size, requires_python, length(metadata), is_wheel,"
            " uploaded, yanked FROM uploads WHERE project=? AND deleted=0"
            " ORDER BY uploaded, filename",
            name,
        )
        versions = tuple(dict.fromkeys(str(row[1]) for row in rows))
        # A node makes each page once at its start. That is remembered only if it is costly.
        is_costly = sum(row[5] or 0 for row in rows) > _COSTLY_METADATA
        known = self._metadata_hashes.get(name, {})
        self._metadata_hashes.setdefault(name, known if is_costly else {})
        return Project(name, tuple(self._file(row, known) for row in rows), versions)

    def _file(self, row: Sequence[Any], known: _MetadataHashes) -> File:
        filename, _, sha256, size, requires_python, length, is_wheel, uploaded, yanked = row
        core_metadata = None
        # An imported wheel may be too odd to be read, and then has no metadata.
        if is_wheel and length:
            if (sha256, length) not in known:
                known[sha256, length] = self._hash_of_metadata(filename)
            core_metadata = {"sha256": known[sha256, length]}
        return File(
            filename=filename,
            url=f"private:{filename}",
            hashes={"sha256": sha256},
            requires_python=requires_python,
            size=size,
            upload_time=uploaded,
            yanked=yanked,
            core_metadata=core_metadata,
            unreadable=bool(is_wheel and not length),
        )

    def _hash_of_metadata(self, filename: str) -> str:
        """Read each file's metadata alone: its description may have megabytes."""
        [(metadata,)] = self._state.read("SELECT metadata FROM uploads WHERE filename=?", filename)
        return hashlib.sha256(metadata).hexdigest()

    def attestations(self, filename: str) -> str | None:
        """Return the attestations (PEP 740) that were uploaded with a file."""
        rows = self._state.read("SELECT attestations FROM uploads WHERE filename=?", filename)
        return rows[0][0] if rows else None

    def uploaders(self, project: str | None = None) -> dict[str, str]:
        """Return the name of the token that has uploaded each file, of all projects or of one."""
        return dict(self._rows_of(project, "SELECT filename, owner FROM uploads WHERE TRUE"))

    def uploaded_by(self, uploader: str) -> list[str]:
        """Return the names of the files of one uploader that are not deleted, sorted."""
        query = "SELECT filename FROM uploads WHERE owner=? AND deleted=0 ORDER BY filename"
        return [filename for (filename,) in self._state.read(query, uploader)]

    def is_yanked_for(self, filename: str, reason: str | None) -> bool:
        """Return whether a file is listed, and yanked for a reason; not yanked for None."""
        query = "SELECT 1 FROM uploads WHERE filename=? AND deleted=0 AND yanked IS ?"
        return bool(self._state.read(query, filename, reason))

    def yank(
        self, filenames: list[str], reason: str | None, user: str, *, by_token: bool = False
    ) -> list[str]:
        """Yank files, all or none, and return those that have changed. None undoes a yank.

        Raises NoSuchFile, and YankRefused if a token would undo a yank of the server (`yanks.py`).
        """
        query = "SELECT yanked, is_yanked_by_token FROM uploads WHERE filename=? AND deleted=0"
        statement = "UPDATE uploads SET yanked=?, is_yanked_by_token=? WHERE filename=?"
        wanted = (reason, int(by_token and reason is not None))
        action = "unyank" if reason is None else "yank"
        now, changed = format_time(datetime.now(UTC)), []
        with self._state.transaction() as database:
            for filename in filenames:
                if (row := database.execute(query, (filename,)).fetchone()) is None:
                    raise NoSuchFile(f"private file {filename!r} not found")
                earlier_reason, was_by_token = row
                is_protected = by_token and earlier_reason is not None and not was_by_token
                if is_protected and reason is None:
                    raise YankRefused(f"{filename} was yanked on the server")
                if not is_protected and row != wanted:
                    database.execute(statement, (*wanted, filename))
                    _log(database, LogEntry(filename, now, action, user, reason or ""))
                    changed.append(filename)
        return changed

    def delete(self, filenames: list[str], user: str) -> list[str]:
        """Remove files from the index permanently, all or none; return their pages.

        Raises NoSuchFile.
        """
        with self._state.transaction() as database:
            return _delete(database, filenames, user)


def _delete(database: SqlConnection, filenames: Sequence[str], user: str) -> list[str]:
    now, pages = format_time(datetime.now(UTC)), set[str]()
    for some in in_parts(filenames):
        are_listed = f"deleted=0 AND filename IN ({placeholders(some)})"
        query = f"SELECT filename, project FROM uploads WHERE {are_listed}"
        page_of = dict(database.execute(query, some).fetchall())
        if missing := [filename for filename in some if filename not in page_of]:
            raise NoSuchFile(f"private file {missing[0]!r} not found")
        database.execute(f"UPDATE uploads SET deleted=1 WHERE {are_listed}", some)
        _log(database, *(LogEntry(filename, now, "delete", user, "") for filename in page_of))
        pages.update(page_of.values())
    return sorted(pages)


def _concerns(entry: owner_log.LoggedStep, project: str) -> bool:
    """Return whether a step is about a project, or about a prefix of its name."""
    if entry.step not in {Step.ROUTE, *owner_log.MAKING_PUBLIC}:
        return False
    return Routes.from_patterns({entry.subject: PRIVATE}).source_of(project) == PRIVATE


def _route_as_extended(database: SqlConnection, project: str) -> None:
    """Add the routes of an extended project, without which its uploads would take its name."""
    statement = f"{insert_into('routes', ['pattern', 'source'])} ON CONFLICT DO NOTHING"
    database.executemany(statement, [(uploads_of(project), PRIVATE), (project, DEFAULT_SOURCE)])


def _hand_over(database: SqlConnection, project: str) -> None:
    """Make upstream the source of a name, even below a private prefix. The caller logs that."""
    database.execute("UPDATE uploads SET project=? WHERE project=?", (uploads_of(project), project))
    database.execute(SET_ROUTE, (project, DEFAULT_SOURCE))


class PrivatePages:
    """PageFetcher for private projects. The ETag is a hash of the page."""

    def __init__(self, private: PrivatePackages) -> None:
        self._private = private

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a private project's page, or that it has not changed."""
        page = await asyncio.to_thread(self._private.project, name)
        if page is None:
            raise ProjectNotFound(f"{name!r} is a private project without any files")
        etag = f'"{hashlib.blake2b(repr(page).encode(), digest_size=12).hexdigest()}"'
        unchanged = known is not None and known.etag == etag
        return Fetched(None if unchanged else page, Validators(etag))

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the private project names."""
        for name in await asyncio.to_thread(self._private.projects):
            yield ProjectEntry(name)
