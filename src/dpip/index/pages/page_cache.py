"""LRU cache of rendered pages, limited by size."""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from cachetools import LRUCache

if TYPE_CHECKING:
    from dpip.simple.repository import StoredPage

CAPACITY = 48 * 2**20
"""Maximum size of all cached pages in bytes."""


class _Entry(NamedTuple):
    page: StoredPage
    since: float
    until: float
    size: int


class PageCache:
    """Pages with the time span in which each is fresh, in seconds."""

    def __init__(self) -> None:
        self._pages: LRUCache[str, _Entry] = LRUCache(CAPACITY, attrgetter("size"))

    def get_fresh(self, name: str, now: float) -> StoredPage | None:
        """Return the page if it is cached and fresh at `now`."""
        entry = self._pages.get(name)
        # After the clock was set back, `now` may be before the page was stored.
        return entry.page if entry and entry.since <= now < entry.until else None

    def get(self, name: str) -> StoredPage | None:
        """Return the page if it is cached, fresh or not."""
        entry = self._pages.get(name)
        return entry.page if entry else None

    def put(self, page: StoredPage, since: float, max_age: float) -> None:
        """Add a page that is fresh for `max_age` seconds, evicting the least recently used ones."""
        # With the other encodings, which may be added later.
        size = min(2 * len(page.json), CAPACITY)
        self._pages[page.name] = _Entry(page, since, since + max_age, size)

    def clear(self) -> None:
        """Remove all pages."""
        self._pages.clear()

    def drop(self, name: str) -> None:
        """Remove a page if it is cached."""
        self._pages.pop(name, None)
