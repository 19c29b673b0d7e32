"""What a quarantine covers, and how it changes. Pure.

An index puts malware in quarantine, and usually deletes it some days later. From then on nobody can
ask the index about it, so a home has to remember. While a quarantine is active, it covers all files
of the project on that index, also those that the home has never seen. It ends when the same index
lists the project again. The files that are missing then were deleted meanwhile, and stay covered.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

FOLLOWED = "followed"
"""The `origin` of a quarantine that a followed index has added to upstream's page."""
MAX_FILES = 10_000
MAX_FILES_OF_EXTRA_INDEX = 100
MAX_TEXT = 300
"""Characters of a reason or a file name."""


class QuarantinedFile(msgspec.Struct, frozen=True):
    """A file of a project in quarantine. Each field is empty if it is not known.

    `url_digest` is a hash of the URL at which the index had the file. The URL may be a secret.
    The digest is empty for a file of the same project that no page of the index has listed.
    """

    filename: str
    sha256: str
    url_digest: str

    def is_same(self, filename: str, sha256: str) -> bool:
        """Return whether another file is this one: by hash if both have one, otherwise by name.

        `sha256` may be any key of the catalog. One of another length, such as "url-…", is no hash.
        """
        if self.sha256 and len(sha256) == len(self.sha256):
            return sha256 == self.sha256
        return bool(filename) and filename == self.filename


class Quarantine(msgspec.Struct, frozen=True):
    """The last quarantine of a project on one index.

    `source` is "upstream", "team", or the URL of another index. `origin` is the URL of the index
    whose page has reported it, because the owner may change which index is upstream. It is empty
    for a quarantine from the rules of a team. `serial` is that page's serial number, if it is
    known. Times are seconds since the epoch.

    While it is active, `files` are all known files of the project. After its end, they are those
    that the index has not listed again.
    """

    source: str
    project: str
    reason: str
    since: float
    ended_at: float | None = None
    origin: str = ""
    serial: int | None = None
    files: tuple[QuarantinedFile, ...] = ()

    @property
    def is_active(self) -> bool:
        """Whether it covers the whole project."""
        return self.ended_at is None

    @property
    def blocks_anything(self) -> bool:
        """Whether it is active, or still covers a deleted file."""
        return self.is_active or bool(self.files)

    @property
    def host(self) -> str:
        """The host and port of its index; empty for upstream and the team server."""
        return self.source.partition("://")[2].partition("/")[0]

    @property
    def title(self) -> str:
        """Its name in messages for all clients. The path of an index may contain a token."""
        if self.source == DEFAULT_SOURCE:
            return "upstream's quarantine"
        return f"the quarantine of {self.host or 'the team'}"

    def covers(self, filename: str = "", sha256: str = "") -> bool:
        """Return whether it blocks a file of its own index; without arguments, all of them."""
        return self.is_active or any(file.is_same(filename, sha256) for file in self.files)

    def has_listed(self, *, sha256: str | None = None, url_digest: str | None = None) -> bool:
        """Return whether the index had one of the covered files with this hash, or at this URL."""
        return any(
            file.url_digest == url_digest or (file.sha256 and file.sha256 == sha256)
            for file in self.files
            if file.url_digest
        )

    def with_files(self, files: Iterable[QuarantinedFile]) -> Quarantine:
        """Return this quarantine with more files. Those beyond the limit are left out."""
        added = (file for file in files if len(file.filename + file.sha256) <= MAX_TEXT)
        limit = MAX_FILES_OF_EXTRA_INDEX if self.host else MAX_FILES
        return replace(self, files=tuple(dict.fromkeys((*self.files, *added)))[:limit])

    def ended(self, listed: Mapping[str, str], now: float) -> Quarantine:
        """Return this quarantine as ended, with only the files that the index no longer lists.

        `listed` maps the name of each file on the new page to its SHA-256, or to "" if it has none.
        """
        hashes = set(filter(None, listed.values()))
        files = []
        for file in self.files:
            if file.sha256 in hashes:
                continue
            if file.filename not in listed:
                files.append(file)
            elif not file.is_same(file.filename, listed[file.filename]):
                # The name belongs to a new file now, so the old one is known by its hash alone.
                files.append(replace(file, filename=""))
        return replace(self, files=tuple(files), ended_at=self.ended_at or max(now, self.since))


class QuarantineStore(Protocol):
    """What the code that stores pages needs of `Quarantines` in `quarantine_table.py`."""

    def get(self, source: str, project: str) -> Quarantine | None:
        """Return the last quarantine of a project on one index."""
        ...

    def update(
        self, changes: Mapping[tuple[str, str], Callable[[Quarantine | None], Quarantine | None]]
    ) -> None:
        """Replace quarantines by source and project, each by what a function makes of it."""
        ...


def with_report_of_team(own: Quarantine | None, reported: Quarantine) -> Quarantine:
    """Return a member's quarantine, given the one that the team server has for the same project."""
    if own is None:
        return reported
    if own.ended_at is not None:
        # The member may have seen the end before the team server has.
        return reported.with_files(own.files) if reported.since > own.ended_at else own
    if own.since == reported.since and not own.origin:
        # The member knows of it from the team server alone, which can therefore also end it.
        return reported.with_files(own.files) if reported.is_active else reported
    return own.with_files(reported.files)
