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

    from dpip.base.errors import DpipError
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord

_OFFLINE_HINT = (
    "this index did not have the project when it last answered; check the network, or run"
    " `dpip config set offline on` to work with what is stored"
)


def outage_error(
    catalog: Catalog, record: PageRecord, index_urls: Collection[str], outage: DpipError
) -> DpipError:
    """Return the refusal in `record` if it still holds, and else the error `outage`. Blocks.

    `index_urls` are the keys under which the catalog has the pages of that index.
    """
    past = PastRefusal(
        was_listed=absences.was_listed(catalog, record.name, index_urls),
        has_other_file=absences.has_file_from_elsewhere(catalog, record.name, index_urls),
        is_of_pypi=is_public_index(record.origin),
        is_moved_link_page=record.name == LINKS and bool(record.location),
    )
    if holds_in_outage(past):
        return _repeated_refusal(record)
    # Advice about a particular cause, such as a certificate or credentials, is the better one.
    if outage.has_general_hint and not past.was_listed:
        # An offline node downloads nothing, so a stranger's package cannot come in that way.
        return outage.with_hint(_OFFLINE_HINT)
    return outage


def _repeated_refusal(record: PageRecord) -> IndexRefusal:
    """Return the error that gives a tool a stored refusal again."""
    headers = {"location": record.location} if record.location else {}
    response = PageResponse(f"{record.origin}{record.name}/", record.http_status, headers)
    answer = judge(IndexResponse(record.name, response.url, response.status), Stored.NO_PAGE)
    return IndexRefusal(record.name, response, answer, is_stale=True)
