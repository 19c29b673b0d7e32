"""LRU cache of rendered pages, limited by size."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.simple.repository import StoredPage

CAPACITY = 48 * 2**20
"""Maximum size of all cached pages in bytes."""


class PageCache:
    """Pages with the time span in which each is fresh, in seconds."""

    def __init__(self) -> None:
        self._size = 0
        self._pages: OrderedDict[str, tuple[StoredPage, float, float, int]] = OrderedDict()

    def get_fresh(self, name: str, now: float) -> StoredPage | None:
        """Return the page if it is cached and fresh at `now`."""
        entry = self._pages.get(name)
        # After the clock was set back, `now` may be before the page was stored.
        if entry is None or not entry[1] <= now < entry[2]:
            return None
        self._pages.move_to_end(name)
        return entry[0]

    def get(self, name: str) -> StoredPage | None:
        """Return the page if it is cached, fresh or not."""
        entry = self._pages.get(name)
        return entry[0] if entry else None

    def put(self, page: StoredPage, since: float, max_age: float) -> None:
        """Add a page that is fresh for `max_age` seconds, evicting the least recently used ones."""
        self.drop(page.name)
        # With the other encodings, which may be added later.
        size = 2 * len(page.json)
        self._pages[page.name] = (page, since, since + max_age, size)
        self._size += size
        while self._size > CAPACITY and len(self._pages) > 1:
            _, (*_, size) = self._pages.popitem(last=False)
            self._size -= size

    def clear(self) -> None:
        """Remove all pages."""
        self._pages.clear()
        self._size = 0

    def drop(self, name: str) -> None:
        """Remove a page if it is cached."""
        entry = self._pages.pop(name, None)
        if entry is not None:
            self._size -= entry[3]
