"""Finds out whether upstream refuses one project, or all of them.

A 403, or a notice in place of a page, says nothing about the index as a whole. Object stores deny
the names that they lack, and a company's index denies what it has banned. But an expired login or
a maintenance looks just the same. So after such an answer, upstream is asked for pages that it has
sent before, and if those are too few, for its list of projects. If it sends none of them, it does
not work.

The result is only shown, in the status and the metrics. No request is served differently for it.
"""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff
from dpip.base.errors import DpipError
from dpip.base.http.async_transport import is_for_stranger
from dpip.base.http.urls import REDIRECTS
from dpip.cache.configured import LONGEST_BACKOFF
from dpip.cache.outages import is_notice
from dpip.cache.pages.clients import IndexFailure
from dpip.cache.stored_pages import stored_page
from dpip.simple.answers import Stored
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    NoResponse,
    ProjectNotFound,
    UpstreamInvalid,
)
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.cache.configured import ConfiguredIndex
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord

KNOWN_PAGES = 2
"""How many stored pages are requested. One of them may be the very project that is denied."""


class CrossCheck:
    """Sets `general_failure` in upstream's health. `first_delay` is in seconds."""

    def __init__(
        self,
        upstream: ConfiguredIndex,
        catalog: Catalog,
        *,
        is_private: Callable[[str], bool],
        first_delay: float,
    ) -> None:
        self._upstream = upstream
        self._catalog = catalog
        self._is_private = is_private
        self._delay = partial(backoff, first=first_delay, longest=max(first_delay, LONGEST_BACKOFF))

    async def watch(self) -> None:
        """Check upstream after each doubtful answer, and again for as long as it does not work."""
        health = self._upstream.health
        # The doubtful request may have been a stranger's.
        is_for_stranger.set(True)
        failures = 0
        while True:
            if health.general_failure is None:
                failures = 0
                await health.has_doubt.wait()
            health.has_doubt.clear()
            failure = await self._check()
            # A page may have come meanwhile.
            health.general_failure = failure if health.doubt else None
            failures += 1
            await asyncio.sleep(self._delay(failures))

    async def _check(self) -> DpipError | None:
        """Return the first error if upstream sends nothing that it should have."""
        health = self._upstream.health
        if (doubt := health.doubt) is None:
            return None
        errors: list[DpipError] = []
        try:
            records = await asyncio.to_thread(self._known_pages)
            for record in records:
                if (error := await self._request_page(record)) is None:
                    return None
                errors.append(error)
            if errors and len(health.doubted_projects | {record.name for record in records}) > 1:
                # A list may be open, or come from a cache, while no page does.
                return errors[0]
            if await (await self._upstream.client()).lists_projects():
                return None
            list_status = 200
        except FileNotFound:
            list_status = 404
        except DpipError as error:
            if errors:
                return errors[0]
            # An object store denies its list too, and a new node knows no name that it has.
            may_be_unknown_name = _status_of(error) == 403 and len(health.doubted_projects) < 2
            return None if may_be_unknown_name else error
        # An index need not have a list. Then one error counts only if the list is answered alike.
        first = errors[0] if errors else doubt
        return first if _status_of(first) in {list_status, None} else None

    async def _request_page(self, record: PageRecord) -> DpipError | None:
        """Return the error for a page, if any. Raises NoResponse, which all others would get."""
        client = await self._upstream.client()
        validators = self._upstream.as_condition(record.validators)
        try:
            await client.fetch(record.name, validators, insist=False)
        except ProjectNotFound:
            return None
        except NoResponse:
            raise
        except DpipError as error:
            return error
        return None

    def _known_pages(self) -> list[PageRecord]:
        """Return some pages that upstream itself has sent, so it learns no name. Blocks."""
        root, last = self._upstream.root, self._upstream.health.last_page
        # The page that has come last is the least likely to be denied by itself.
        stored = dict.fromkeys([last, *(name for name, _, _ in self._catalog.page_names())])
        records = (self._catalog.page_record(name) for name in stored if name is not None)
        known = (
            record
            for record in records
            if record is not None
            and record.source == DEFAULT_SOURCE
            and not self._is_private(record.name)
            and stored_page(self._catalog, root, record.name, is_pypi=False) is not Stored.NO_PAGE
        )
        return list(islice(known, KNOWN_PAGES))


def _status_of(error: DpipError) -> int | None:
    """Return the status of the response that has led to an error; None for an outage."""
    if isinstance(error, IndexFailure):
        return error.response.status
    if isinstance(error, AccessDenied):
        # A redirect leads to a form to sign in.
        return 200 if error.status in REDIRECTS else error.status
    return 200 if is_notice(error) or isinstance(error, UpstreamInvalid) else None
