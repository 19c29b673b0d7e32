"""Remembers which stored pages have to be asked for again, however recent they are."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.records import is_from_bucket

if TYPE_CHECKING:
    from dpip.store.catalog.records import PageRecord


class Expiry:
    """The expired pages of one index.

    A page may expire again while the index is being asked, because of a change that the answer may
    lack. So each expiry has a unique mark, and an answer ends only the one that its request saw.
    """

    def __init__(self) -> None:
        self._marks: dict[str, object] = {}
        self._all_before = 0.0

    def expire(self, name: str) -> None:
        """Let the page of a project expire."""
        self._marks[name] = object()

    def expire_all(self, now: float) -> None:
        """Let all pages expire that were last confirmed before a time."""
        self._all_before = now

    def mark_of(self, name: str) -> object | None:
        """Return what a request has to pass to `end` once its answer is stored."""
        return self._marks.get(name)

    def end(self, name: str, mark: object | None) -> None:
        """Let a page be fresh again, unless it has expired anew since `mark_of`."""
        if self._marks.get(name) is mark:
            self._marks.pop(name, None)

    def covers(self, record: PageRecord) -> bool:
        """Return whether a stored page has expired."""
        # A page from the bucket (the object store of a team's servers) is only a stand-in that was
        # built during an outage, which may be over.
        if is_from_bucket(record.sender):
            return True
        return record.name in self._marks or record.confirmed_at < self._all_before
