"""What the catalog knows about a page and about an archive. `file_records.py` has the files."""

from __future__ import annotations

from typing import NamedTuple

from dpip.simple.page import Validators
from dpip.simple.routing import DEFAULT_SOURCE

BUCKET_SENDER = "bucket"
"""The sender of a page with entries that other servers of the team have left in its bucket."""
UNVERIFIED_SENDER = "unverified"
"""The sender of a page from a host whose certificate was not checked, which may be anybody."""


def is_from_bucket(sender: str) -> bool:
    """Return whether a page was put together during an outage, and may lack most of its files."""
    return BUCKET_SENDER in sender.split()


class PageRecord(NamedTuple):
    """The last response of an index about a page. `confirmed_at` is seconds since the epoch.

    `source` is the project's entry in the routing table, `origin` the URL of the index that has
    answered, if known. An `absent` page has the `http_status` and `location` of that answer.
    `sender` is who has brought the page, if not the index itself; see `senders.py`.
    """

    name: str
    confirmed_at: float
    absent: bool = False
    etag: str | None = None
    last_modified: str | None = None
    serial: int | None = None
    status: str = "active"
    source: str = DEFAULT_SOURCE
    origin: str = ""
    http_status: int = 404
    location: str = ""
    sender: str = ""

    @property
    def validators(self) -> Validators | None:
        """What a conditional request for the page needs; None if nothing identifies it."""
        has_any = self.etag or self.last_modified
        return Validators(self.etag, self.last_modified, self.sender) if has_any else None

    @property
    def came_unverified(self) -> bool:
        """Whether pip's `trusted-host` had turned off the check of the index's certificate."""
        return UNVERIFIED_SENDER in self.sender.split()

    def is_from(self, index_url: str) -> bool:
        """Return whether the page is from the index at a URL, as far as both are known."""
        return not (self.origin and index_url) or self.origin == index_url

    def has_serial(self, serial: int | None) -> bool:
        """Return whether the page has this serial; False if either is unknown."""
        return serial is not None and serial == self.serial


class ArchiveRecord(NamedTuple):
    """A stored archive: its origin, and its CID once computed."""

    sha256: str
    filename: str
    size: int
    cid: str | None
    origin: str
    stored_at: float
