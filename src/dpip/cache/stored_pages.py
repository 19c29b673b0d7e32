"""Tells `simple/answers.py` what the catalog has, against which a response is judged."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.base.http.urls import origin_of
from dpip.simple.answers import MAX_WITHOUT_FILES, Stored

if TYPE_CHECKING:
    from dpip.simple.page import PageResponse
    from dpip.store.catalog.catalog import Catalog


def stored_page(catalog: Catalog, index_url: str, name: str, *, is_pypi: bool) -> Stored:
    """Return what a catalog has from the index at a URL about a project."""
    record, content = catalog.page_record(name), catalog.content(name)
    if record is None or content is None or not record.is_from(index_url):
        return Stored.NO_PAGE
    if content.head is None and not record.origin:
        # Only a followed index or a peer has supplied it.
        return Stored.NO_PAGE
    if content.size <= MAX_WITHOUT_FILES and not content.project.files:
        return Stored.NO_PAGE
    if is_pypi:
        # It ignores credentials, such as the `default` entry of a netrc file.
        return Stored.OPEN_PAGE
    if content.head is None:
        return (
            Stored.PROTECTED_PAGE if catalog.get_mark(_mark(catalog, name)) else Stored.OTHER_PAGE
        )
    if _has_needed_login(content.head, index_url):
        return Stored.PROTECTED_PAGE
    return Stored.OTHER_PAGE if content.head.has_credentials else Stored.OPEN_PAGE


async def note_login(catalog: Catalog, index_url: str, name: str, response: PageResponse) -> None:
    """Keep whether a page was read with credentials, if it is stored without its response."""
    key = _mark(catalog, name)
    if _has_needed_login(response, index_url):
        await asyncio.wrap_future(catalog.set_mark(key, "yes"))
    elif catalog.get_mark(key):
        await asyncio.wrap_future(catalog.delete_mark(key))


async def note_redirect(catalog: Catalog, name: str, *, had_login: bool) -> None:
    """Keep whether the request that an index has redirected to a page has had a login."""
    if had_login != was_redirected_with_login(catalog, name):
        key = _redirect_mark(name)
        change = catalog.set_mark(key, "yes") if had_login else catalog.delete_mark(key)
        await asyncio.wrap_future(change)


def was_redirected_with_login(catalog: Catalog, name: str) -> bool:
    """Return what `note_redirect` has kept for a project of upstream."""
    return bool(catalog.get_mark(_redirect_mark(name)))


def _redirect_mark(name: str) -> str:
    return f"redirected with login {name}"


def _has_needed_login(response: PageResponse, index_url: str) -> bool:
    return response.has_credentials and origin_of(response.url).host == origin_of(index_url).host


def _mark(catalog: Catalog, name: str) -> str:
    return f"login {catalog.index_url} {name}"
