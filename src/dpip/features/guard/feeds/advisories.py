"""The local copies of OSV feeds: one JSON file for each, which `feeds.py` replaces whole.

A copy has only the records about malware in Python packages, without their long texts. That is
little enough to be kept in memory, as the members of a team do with the records that they get.

Several servers of a team each load the feeds, but all use the one copy in their database.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import state
from dpip.features.guard.feeds.osv import Advisory  # noqa: TC001 - msgspec reads the type
from dpip.home import Home
from dpip.store import team_config

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

    from dpip.store.state.state import State


class NoOsvData(DpipError):
    """An OSV feed is not configured, not loaded yet, or cannot be read."""

    slug = "no-osv-data"
    default_hint = "check the setting osv_feeds, then run `dpip rules osv update`"


class FeedCopy(msgspec.Struct):
    """What was loaded of a feed. `validator` changes with the feed's content.

    `records` counts those about Python packages, including vulnerabilities, which are not kept.
    """

    validator: str = ""
    records: int = 0
    invalid: int = 0
    malicious: list[Advisory] = []
    downloaded_at: float = 0.0
    """When the whole feed was read, in seconds since the epoch."""
    newest: float = 0.0
    """The latest time at which one of its records was modified then."""
    changes: list[str] = []
    """The lines of its list of changes that have been applied since (`changes.py`)."""


def copy_of(home: Path, feed: str) -> Path:
    """Return the path of the local copy of a feed."""
    return Home(home).advisories(blake2b(feed.encode(), digest_size=8).hexdigest())


def in_database(path: Path) -> Path:
    """Return the name under which a team's database has the copy at a path."""
    return Home.guard / path.name


def read_copy(path: Path, shared: State | None = None) -> FeedCopy:
    """Return the copy of a feed; an empty one if it was never loaded. Raises NoOsvData.

    With `shared`, that is the copy in the team's database.
    """
    try:
        if shared is None:
            content = path.read_bytes()
        else:
            content = team_config.read_file(shared, in_database(path)) or b"{}"
        return msgspec.json.decode(content, type=FeedCopy)
    except FileNotFoundError:
        return FeedCopy()
    except (OSError, ValueError, msgspec.DecodeError) as error:
        hint = "run `dpip rules osv update --force`"
        raise NoOsvData(f"cannot read the OSV data: {error}", hint=hint) from None


class Advisories:
    """The records of all feeds. Other threads may read while one reloads."""

    def __init__(self, home: Path, feeds: Sequence[str], stored: State | None = None) -> None:
        self._shared = stored if stored is not None and stored.is_in_postgres else None
        self._feeds = feeds
        self._paths = [copy_of(home, feed) for feed in feeds]
        self._advisories: dict[str, list[Advisory]] | NoOsvData = {}
        self.version: tuple[str, ...] = ()
        """Changes when a copy is replaced."""
        self.reload()

    @property
    def is_complete(self) -> bool:
        """Whether each feed has a copy."""
        return all(self.version)

    @property
    def never_loaded(self) -> list[str]:
        """The feeds that have no copy, and so block nothing."""
        return [feed for feed, copy in zip(self._feeds, self.version, strict=True) if not copy]

    def reload(self) -> None:
        """Read the copies again if one was replaced."""
        version = tuple(map(self._version_of, self._paths))
        if version == self.version:
            return
        try:
            self._advisories = _by_project(read_copy(path, self._shared) for path in self._paths)
        except NoOsvData as error:
            # The node must start all the same, for it replaces the copy.
            self._advisories = error
        self.version = version

    def _version_of(self, path: Path) -> str:
        if self._shared is None:
            return state(str(path))
        return team_config.file_digest(self._shared, in_database(path))

    def malicious(self) -> dict[str, list[Advisory]]:
        """Return the records by project. Raises NoOsvData: a damaged copy lifts no block."""
        if isinstance(by_project := self._advisories, NoOsvData):
            raise NoOsvData(by_project.message, hint=by_project.hint)
        return by_project


def _by_project(copies: Iterable[FeedCopy]) -> dict[str, list[Advisory]]:
    """Return the records that are not withdrawn. Of two with the same ID, the later one counts."""
    records = [record for copy in copies for record in copy.malicious]
    records.sort(key=lambda record: (record.id, record.modified))
    by_project: dict[str, list[Advisory]] = {}
    for record in {record.id: record for record in records}.values():
        if not record.withdrawn:
            for name in record.projects:
                by_project.setdefault(name, []).append(record)
    return by_project
