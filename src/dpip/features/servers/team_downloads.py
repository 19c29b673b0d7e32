"""Which clients have downloaded a file from any server of a team, for `dpip rules who-has`.

A note names the project and the file, and not only its hash. The server that is asked may never
have seen the page, and an index removes malware from its pages.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from dpip.features.guard.policy.policy import MAX_REMEMBERED
from dpip.features.guard.policy.store import SentFile
from dpip.features.guard.rules import DAY, Subject, short_line
from dpip.simple.names import project_from_filename, version_in
from dpip.store.state.notes import Note, Notes
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.store.databases import Databases

MAX_AGE = 180 * DAY
LONGEST_DOWNLOAD = 3600.0
"""Seconds for which the name of a file is looked for. The catalog may have it only at the end."""


class TeamDownloads:
    """The downloads from all servers. Methods block."""

    def __init__(self, databases: Databases) -> None:
        self._catalog = databases.catalog
        self._notes = Notes(databases.state, "download")
        self._dismissals = Notes(databases.state, "dismissed download")
        """Each has the subject and the time of the download that it is about."""
        self._unsaved: dict[SentFile, float] = {}
        self._cleaned_at = 0.0

    def add(self, downloads: Mapping[SentFile, float]) -> None:
        """Store downloads with their times; during an outage, at a later call."""
        if len(self._unsaved) < MAX_REMEMBERED:
            self._unsaved.update(downloads)
        now = time.time()
        notes = []
        unnamed = {}
        for download, at in self._unsaved.items():
            sha256 = self._catalog.sha256_of(download.key) or download.key
            if filename := self._filename(sha256):
                subject = _subject(download._replace(key=sha256, filename=filename))
                notes.append(Note(subject, at, filename))
            elif at > now - LONGEST_DOWNLOAD:
                unnamed[download] = at
        with contextlib.suppress(DatabaseUnavailable):
            self._notes.write(notes)
            self._unsaved = unnamed
            if self._cleaned_at < now - DAY:
                self._notes.forget(now - MAX_AGE)
                self._dismissals.forget(now - MAX_AGE)
                self._cleaned_at = now

    def of(self, wanted: Subject) -> list[tuple[Subject, SentFile, float, bool]]:
        """Return each download with its release, its time, and whether it is dismissed.

        Raises DatabaseUnavailable.
        """
        word = f" {wanted.sha256 or wanted.name} "
        dismissed = {(note.subject, note.at) for note in self._dismissals.read(containing=word)}
        downloads = []
        for note in self._notes.read(containing=word):
            _, name, sha256, who = note.subject.split(" ", 3)
            client, _, member = who.partition("\t")
            version = version_in(note.body, name)
            # The word may also have been found in the name of the client.
            if (wanted.sha256 == sha256 or wanted.name == name) and wanted.covers(version):
                download = SentFile(sha256, client, member, filename=note.body)
                is_dismissed = (note.subject, note.at) in dismissed
                downloads.append((Subject(name, version), download, note.at, is_dismissed))
        return downloads

    def dismiss(self, downloads: Mapping[SentFile, float]) -> None:
        """Mark downloads that `of` has returned with these times. Raises DatabaseUnavailable."""
        self._dismissals.write(Note(_subject(download), at) for download, at in downloads.items())

    def _filename(self, sha256: str) -> str:
        records = [self._catalog.archive(sha256), *self._catalog.files_with_hash(sha256)]
        return next((record.filename for record in records if record is not None), "")


def _subject(download: SentFile) -> str:
    """Return the subject of the notes about a download whose key is its hash."""
    project = project_from_filename(download.filename)
    subject = f" {project} {download.key} {short_line(download.client)}"
    return f"{subject}\t{download.member}" if download.member else subject
