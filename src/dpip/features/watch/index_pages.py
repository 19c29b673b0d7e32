"""Gets the page of a project for a check, from the node's own index or from another one.

A single check has the index confirm each page. With `--follow`, a page is requested only when it is
stale, so any number of watchers cost an index no more than one installer does.

The node has no logins for other indexes. It lists their missing pages as *due*, and the command
requests them before it asks again in the next *round* (`check_round.py`).
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from dpip.base.files.cache_directory import MAX_LIFETIME
from dpip.features.watch.answers import NO_ANSWER, page_url
from dpip.features.watch.check_round import Unchecked
from dpip.node.index.extended_pages import ExtendedPages
from dpip.simple.answers import IndexAnswer, IndexResponse, Stored, judge
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import ProjectExcluded, ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from dpip.features.watch.answers import OtherIndex
    from dpip.features.watch.check_round import CheckRound
    from dpip.node.core import NodeCore
    from dpip.simple.page import Page
    from dpip.store.catalog.records import PageRecord

OFFLINE = "the node is offline"


@dataclass(frozen=True, slots=True)
class IndexPages:
    """Gets pages for one round. Its methods raise Unchecked if a page is not current enough."""

    core: NodeCore
    check_round: CheckRound

    async def own_page(self, name: str) -> Page | None:
        """Return a page of the node's own index, or None if that has no such project."""
        core = self.core
        request = PageRequest(name, is_for_explanation=True)
        record = core.stored.catalog.page_record(name)
        if record and record.source == DEFAULT_SOURCE and self._is_fresh(OWN_INDEX, record):
            request = replace(request, confirmed_since=record.confirmed_at)
        elif self.check_round.confirms:
            request = replace(request, freshness=Freshness.RELOADED)
        try:
            page = await ExtendedPages(core.pages, core.index.routes).get(request)
        except ProjectNotFound as error:
            if isinstance(error, ProjectExcluded) or core.settings.offline:
                raise  # The index was not asked, so it has denied nothing.
            return None
        if core.settings.offline:
            raise Unchecked(OFFLINE)
        if page.is_stale or page.is_outage:
            raise Unchecked(NO_ANSWER)
        return page

    async def answer_of(self, index: OtherIndex, name: str) -> PageRecord:
        """Return the record of another index's answer: a page, or that it has no such project.

        Without a current record, raise Unchecked, and list the page as due unless it was requested.
        """
        settings = self.core.settings
        if index.why_not_asked:
            raise Unchecked(index.why_not_asked)
        if settings.offline:
            raise Unchecked(OFFLINE)
        if not settings.cache_extra_indexes:
            raise Unchecked("it has another index; run `dpip config unset cache_extra_indexes`")
        await self.core.pages.writes.finish(name)
        url = page_url(index.key, name)
        record = self.core.stored.catalog.for_index(index.key).page_record(name)
        if record and self._is_fresh(index.key, record):
            if not record.absent:
                return record
            # An absence counts only if the status of that response means "no such project".
            response = IndexResponse(name, url, record.http_status)
            if judge(response, Stored.NO_PAGE) is IndexAnswer.NO_PROJECT:
                return record
        if url in self.check_round.requested:
            raise Unchecked(self.check_round.requested[url])
        self.check_round.due.append([index.key, name])
        raise Unchecked(NO_ANSWER)

    async def stored_page(self, index: OtherIndex, name: str) -> Page:
        """Return the page for which `answer_of` has a record, after the node's filters."""
        pages = self.core.pages
        request = PageRequest(name, is_for_explanation=True)

        async def unfiltered_page() -> Page:
            page = await pages.of_index(index.key).get(request)
            # The node cannot ask this index itself, so its cache marks the page as from an outage.
            # But `answer_of` has just found it current.
            return replace(page, is_stale=False, is_outage=False)

        return await pages.filter(unfiltered_page(), index.key, request)

    def _is_fresh(self, index_key: str, record: PageRecord) -> bool:
        """Return whether a stored answer counts without a new request.

        One from after the start of the check always does. Unless the round `confirms` all pages, so
        does one that is younger than the setting `page_max_age`, or than the max-age of its index.
        """
        if record.confirmed_at >= self.check_round.started_at:
            return True
        if self.check_round.confirms:
            return False
        age = time.time() - record.confirmed_at
        if age < self.core.settings.page_max_age:
            return age >= 0  # A negative age means that the clock was set back.
        content = self.core.stored.catalog.for_index(index_key).content(record.name)
        head = content.head if content else None
        return head is not None and age < min(head.max_age, MAX_LIFETIME)
