"""Tells `simple/answers.py` what the catalog has, against which a response is judged."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.simple.answers import Stored

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog


def stored_page(catalog: Catalog, index_url: str, name: str, *, is_pypi: bool) -> Stored:
    """Return what a catalog has from the index at a URL about a project."""
    record, content = catalog.page_record(name), catalog.content(name)
    if record is None or content is None or not record.is_from(index_url):
        return Stored.NO_PAGE
    if content.head is None and not record.origin:
        # Only a followed index or a peer has supplied it.
        return Stored.NO_PAGE
    if is_pypi:
        # It ignores credentials, such as the `default` entry of a netrc file.
        return Stored.OPEN_PAGE
    if content.head is None:
        return Stored.EDITED_PAGE
    return Stored.PROTECTED_PAGE if content.head.has_credentials else Stored.OPEN_PAGE
