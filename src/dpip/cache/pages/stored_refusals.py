"""An index's last "no such project", for a tool that asks while the index is down."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.pip.indexes import is_public_index
from dpip.cache.pages.clients import IndexRefusal
from dpip.simple.answers import IndexResponse, PastRefusal, Stored, holds_in_outage, judge
from dpip.simple.page import PageResponse
from dpip.store.catalog import absences
from dpip.store.catalog.url_contents import LINKS

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord


def may_repeat(catalog: Catalog, record: PageRecord, index_urls: Collection[str]) -> bool:
    """Return whether a stored refusal holds in an outage. Blocks.

    `index_urls` are the keys under which the catalog has the pages of that index.
    """
    past = PastRefusal(
        was_listed=absences.was_listed(catalog, record.name, index_urls),
        has_other_file=absences.has_file_from_elsewhere(catalog, record.name, index_urls),
        is_of_pypi=is_public_index(record.origin),
        is_moved_link_page=record.name == LINKS and bool(record.location),
    )
    return holds_in_outage(past)


def repeated_refusal(record: PageRecord) -> IndexRefusal:
    """Return the error that gives a tool a stored refusal again."""
    headers = {"location": record.location} if record.location else {}
    response = PageResponse(f"{record.origin}{record.name}/", record.http_status, headers)
    answer = judge(IndexResponse(record.name, response.url, response.status), Stored.NO_PAGE)
    return IndexRefusal(record.name, response, answer, is_stale=True)
