"""Pages that wait for the catalog's writer thread.

Storing a page with thousands of files takes much longer than sending it. So requests do not wait:
until a page is committed, the catalog returns it from here, with its files. If the node is killed
in between, the page is requested from upstream again as soon as one of its files is asked for.

A stored archive must be usable offline, even after a kill, so its page has to be on disk as well.
A short queue is committed together with the archive. A long one would take seconds from the running
install, so the page only goes into the table `journal`, as one value, and the queue waits until the
install has ended. Every process that opens the catalog first writes the pages in the journal.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.simple.filenames import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.mirror.catalog.catalog import FileRecord, PageRecord
    from dpip.mirror.catalog.tombstones import RemovalReasons
    from dpip.simple.model import Project
    from dpip.simple.repository import StoredPage

    ReadFiles = Callable[[str | None], Iterable[FileRecord]]
    """Returns the files of a page that have a name; all of them for None."""

MAX_SEARCHES = 32
"""Searches in a page that take as long as making all of its records."""
MAX_UNSAVED = 20_000
"""Files remembered of pages that could not be stored."""
MAX_WAITING = 64 * 2**20
"""Size of the waiting pages, in bytes, from which requests do wait for the writer."""
LONG_QUEUE = 2**20
"""Size of the waiting pages, in bytes, from which the journal is used."""
LONG_DELAY = 2.0
"""Seconds without new pages or archives until a long queue is written."""


@dataclass(slots=True)
class JournalEntry:
    """What a page can be written from. `is_needed` until the entry or the page is on disk."""

    record: PageRecord
    project: Project
    reasons: RemovalReasons
    is_needed: bool = True


class QueuedPage:
    """The state of a project that is being written. `page` is None if only `record` is new.

    `files` may be a function: installers need a few records, and only the writer needs them all.
    """

    def __init__(
        self,
        record: PageRecord,
        page: StoredPage | None,
        files: Iterable[FileRecord] | ReadFiles,
        journal_entry: JournalEntry | None = None,
    ) -> None:
        self.record = record
        self.page = page
        self.journal_entry = journal_entry
        self.source = files if callable(files) else tuple(files)
        self._files: dict[tuple[str, str], FileRecord] | None = None
        self._named: dict[str, list[FileRecord]] = {}

    @property
    def replaces_page(self) -> bool:
        """Whether the stored page is outdated."""
        return self.page is not None or self.record.absent

    @property
    def files(self) -> dict[tuple[str, str], FileRecord]:
        """The files by key and name."""
        if self._files is None:
            self._files = {(file.key, file.filename): file for file in self._read(None)}
        return self._files

    def may_be_overtaken_by(self, page: StoredPage) -> bool:
        """Return whether a later page may go into the journal before this one is written.

        Writing this one deletes the entry, and undoes what other processes have written from it.
        """
        if self.page is None:
            return not self.record.absent
        return self.journal_entry is not None and self.page.etag == page.etag

    def file_urls(self) -> dict[str, str]:
        """Return the URLs of the files by name."""
        files = self.journal_entry.project.files if self.journal_entry else self.files.values()
        return {file.filename: file.url for file in files}

    def named(self, filename: str) -> list[FileRecord]:
        """Return the files with this name."""
        found = self._named.get(filename) or [
            file for file in self._read(filename) if file.filename == filename
        ]
        if found:
            self._named[filename] = found
        return found

    def file(self, key: str, filename: str) -> FileRecord | None:
        """Return a file by key and name."""
        if self._files is not None or len(self._named) >= MAX_SEARCHES:
            return self.files.get((key, filename))
        return {file.key: file for file in self.named(filename)}.get(key)

    def _read(self, filename: str | None) -> Iterable[FileRecord]:
        return self.source(filename) if callable(self.source) else self.source


class QueuedPages:
    """The queued pages by project, and files of pages that could not be stored. Thread-safe."""

    def __init__(self) -> None:
        self._pages: dict[str, QueuedPage] = {}
        self._changing = threading.Lock()
        self._unsaved: dict[tuple[str, str], FileRecord] = {}

    def names(self) -> list[str]:
        """Return the names of the queued projects."""
        return list(self._pages)

    @property
    def is_full(self) -> bool:
        """Whether requests should wait until pages are written."""
        return self._size() > MAX_WAITING

    @property
    def is_long(self) -> bool:
        """Whether writing the pages would slow down an install."""
        return self._size() > LONG_QUEUE

    def _size(self) -> int:
        waiting = (queued.page for queued in tuple(self._pages.values()))
        return sum(len(page.json) for page in waiting if page is not None)

    def get(self, name: str) -> QueuedPage | None:
        """Return the queued state of a project."""
        return self._pages.get(name)

    def add(self, queued: QueuedPage) -> None:
        """Add a project, replacing its earlier state."""
        with self._changing:
            self._pages[queued.record.name] = queued

    def remove(self, queued: QueuedPage, *, failed: bool) -> None:
        """Remove a project that was written, or could not be."""
        with self._changing:
            if failed:
                self._unsaved |= queued.files
                while len(self._unsaved) > MAX_UNSAVED:
                    del self._unsaved[next(iter(self._unsaved))]
            if self._pages.get(queued.record.name) is queued:
                del self._pages[queued.record.name]

    def file(self, key: str, filename: str) -> FileRecord | None:
        """Return a file of the queued page of the project in its name."""
        queued = self._pages.get(project_from_filename(filename) or "")
        return None if queued is None else queued.file(key, filename)

    def search_file(self, key: str, filename: str) -> FileRecord | None:
        """Return a file of any queued page, or of one that could not be stored."""
        for queued in tuple(self._pages.values()):
            if (found := queued.files.get((key, filename))) is not None:
                return found
        return self._unsaved.get((key, filename))

    def files(self) -> list[FileRecord]:
        """Return the files of all queued pages."""
        return [file for queued in tuple(self._pages.values()) for file in queued.files.values()]
