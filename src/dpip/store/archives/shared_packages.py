"""The packages of a home that several machines share, as a secondary sees them.

Archives never change, so a secondary reads them where they are. What it downloads stays in its
local folder. It needs the primary's pages too, and copies their database when its node starts.

See docs/design.md#a-shared-data-directory.
"""

from __future__ import annotations

import contextlib
import logging
import sqlite3
from typing import TYPE_CHECKING

from dpip.archives import LocalArchives
from dpip.base.system.databases import copied, version_of
from dpip.base.system.files import write_atomically
from dpip.store.archives.repositories import MARK_PREFIXES
from dpip.store.archives.uploads import CacheAndUploads
from dpip.store.catalog.schema import IS_NEW
from dpip.store.feed_times import last_fetch, note_fetch
from dpip.store.kept_pages import RESTORED

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.archives import StoredArchive
    from dpip.home import Home

log = logging.getLogger(__name__)


class SecondaryArchives(LocalArchives):
    """Also finds the primary's archives. It lists and deletes only its own, so only those count."""

    def __init__(self, home: Home) -> None:
        super().__init__(home.archives)
        primary = home.shared
        self._of_primary = CacheAndUploads(
            LocalArchives(primary.archives), LocalArchives(primary.uploads)
        )

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an archive of this machine, else one of the primary."""
        return super().find(sha256, filename) or self._of_primary.find(sha256, filename)


def has_newer_pages(home: Home) -> bool:
    """Return whether the primary's catalog or feeds have changed since a secondary copied them."""
    with contextlib.suppress(OSError):
        return not home.catalog.exists() or home.catalog_version.read_text() != _version(home)
    return True


def copy_pages(home: Home) -> None:
    """Replace a secondary's catalog and malware feeds by the primary's, if those have changed."""
    if not has_newer_pages(home):
        return
    try:
        version = _version(home)
        if home.shared.upstream_credentials_mark.exists():
            home.archives.mkdir(exist_ok=True)
            home.upstream_credentials_mark.touch()
        for feed in _feeds(home):
            _copy_feed(feed, home.guard / feed.name)
        if home.shared.catalog.exists():
            # Through SQLite, because a command on this machine may have the target open.
            with (
                copied(home.shared.catalog, home.root) as source,
                contextlib.closing(sqlite3.connect(home.catalog)) as database,
            ):
                own_marks = _marks_of_git_records(database)
                source.backup(database)
                database.executemany("REPLACE INTO marks VALUES (?, ?)", own_marks)
                # It lacks what this machine has downloaded or prefetched, as after a loss.
                database.execute("REPLACE INTO marks VALUES (?, '')", (IS_NEW,))
                database.execute("DELETE FROM marks WHERE key=?", (RESTORED,))
                database.commit()
        home.catalog_version.write_text(version)
    except (OSError, sqlite3.Error) as error:
        # With a network, the node works without them.
        log.warning("cannot copy the stored pages of %s: %s", home.shared.root, error)


def _marks_of_git_records(database: sqlite3.Connection) -> list[tuple[str, str]]:
    """Return where this machine has its git records from. Their files cannot tell that."""
    try:
        marks = database.execute("SELECT key, value FROM marks").fetchall()
    except sqlite3.DatabaseError:
        return []  # There is no catalog yet, or a damaged one.
    return [(key, value) for key, value in marks if key.startswith(MARK_PREFIXES)]


def _copy_feed(source: Path, target: Path) -> None:
    """Copy a malware feed with the time of its last fetch, unless the target's is later."""
    fetched = last_fetch(source)
    if last_fetch(target) <= fetched:
        write_atomically(target, source.read_bytes())
        note_fetch(target, fetched)


def _feeds(home: Home) -> list[Path]:
    return sorted(home.shared.guard.glob(home.advisories("*").name))


def _version(home: Home) -> str:
    return " ".join(map(version_of, [*_feeds(home), home.shared.catalog]))
