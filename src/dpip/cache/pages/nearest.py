"""Upstream's pages from the nearest who has them: the team server, or upstream itself."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from msgspec import structs

from dpip.cache.pages.clients import IndexRefusal
from dpip.cache.stored_pages import stored_page
from dpip.simple.answers import IndexAnswer
from dpip.simple.client import Fetched, decoded, judge_response, received
from dpip.simple.model import files_of_index
from dpip.simple.repository import NoResponse, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from dpip.cache.configured import ConfiguredIndex
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import PageResponse, Validators
    from dpip.store.catalog.catalog import Catalog

    AskIndex = Callable[[str, Validators | None], Awaitable[Fetched]]
    """Asks upstream for the page of a name: as the node itself, or as a tool."""


class PageCopies(Protocol):
    """A node that has copies of an index's responses: the team's."""

    @property
    def replaces_index(self) -> bool:
        """Whether it has sent a copy of a page of upstream, and still answers."""
        ...

    async def copy_of(self, index: str, name: str, known: Validators | None) -> PageResponse | None:
        """Return the response of an index for a page in JSON, with this node as its `sender`.

        Its status is 200, 304 or 404.
        """
        ...


class NearestPages:
    """The PageFetcher of upstream. `copies` are asked before its `index` is.

    `catalog` has the stored pages. `last_resort` returns a page while the index is down, if it has
    a better one than the catalog: that is the bucket of a team with several servers. It is also
    used if the index has been silent for `patience` seconds.
    """

    def __init__(
        self,
        index: ConfiguredIndex,
        copies: Sequence[PageCopies],
        catalog: Catalog,
        last_resort: Callable[[str], Awaitable[PageResponse | None]] | None = None,
        patience: float | None = None,
    ) -> None:
        self._patience = patience
        self._index = index
        self._catalog = catalog
        self._last_resort = last_resort
        self._copies = copies

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page, or that it has not changed."""
        if self._index.is_offline:
            raise UpstreamUnavailable("the node is offline", retry_after=0)
        await self._index.prepare()
        # A stored page has its own time limit in the cache, whose request goes on afterwards.
        is_new = self._last_resort is not None and self._catalog.revision(name) is None
        ask = self._ask_unless_it_hangs if is_new else self._index.fetch
        fetched = await self.fetch_with(ask, name, known, takes_copy=True)
        if fetched.project is None and fetched.response is not None and fetched.is_modified:
            # This is a copy. The rules of a mirror and followed indexes need a project.
            with_project = await decoded(fetched.response, name, self._index.root)
            return replace(with_project, is_outage=fetched.is_outage)
        return fetched

    async def fetch_with(
        self, ask: AskIndex, name: str, known: Validators | None, *, takes_copy: bool
    ) -> Fetched:
        """Return the team's copy of a page, which is not decoded, or else what `ask` returns."""
        copy = await self._nearer_copy(name, known) if takes_copy else None
        if copy is not None and not copy.stale:
            # The team server reaches upstream, and has its files too.
            self._index.health.note_answer()
            self._index.health.note_page(name)
            return copy
        # Otherwise each page of an install would wait for its own time-out.
        if takes_copy and self._index.health.is_down and (last := await self._last_copy(name)):
            return last
        try:
            with self._index.repeating(name, lambda index: index.fetch(name)):
                return await ask(name, known)
        except UpstreamUnavailable:
            # A stale copy is only better than no answer at all.
            copy = copy or (await self._last_copy(name) if takes_copy else None)
            if copy is None:
                raise
            return replace(copy, is_outage=True)

    @property
    def has_copies(self) -> bool:
        """Whether anybody is asked before the index."""
        return bool(self._copies)

    @property
    def is_index_replaced(self) -> bool:
        """Whether a holder of copies answers for the index, which may well be out of reach."""
        return any(holder.replaces_index for holder in self._copies)

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list."""
        return self._index.projects()

    async def _ask_unless_it_hangs(self, name: str, known: Validators | None) -> Fetched:
        """Ask upstream. Raises NoResponse early if it is silent and the last resort has a page."""
        health, began = self._index.health, time.monotonic()
        asking = asyncio.create_task(self._index.fetch(name, known))
        try:
            await asyncio.wait([asking], timeout=self._patience)
            is_silent = not (asking.done() or health.is_answering)
            if is_silent and await self._last_copy(name) and not asking.done():
                error = NoResponse(f"the index does not respond for {name!r}", retry_after=0)
                health.note_failure(error, began)
                raise error
            return await asking
        finally:
            asking.cancel()

    async def _last_copy(self, name: str) -> Fetched | None:
        response = await self._last_resort(name) if self._last_resort else None
        if response is None:
            return None
        return replace(received(response, None, self._index.root), is_outage=True)

    async def _nearer_copy(self, name: str, known: Validators | None) -> Fetched | None:
        if not self._copies:
            return None
        identity = self._index.identity()
        if identity is None or identity.authorization or identity.client_certificate:
            # With credentials, an index may show more.
            return None
        copy = None
        for holder in self._copies:
            copy = copy or await holder.copy_of(self._index.root, name, known)
        if copy is None:
            return None
        if copy.status == 404:
            # The holder has sent no credentials either, so its answer is judged as the index's.
            self._index.health.note_answer()
            stored = stored_page(self._catalog, self._index.root, name, is_pypi=False)
            answer = judge_response(name, copy.url, copy, stored, is_conditional=False)
            if answer is IndexAnswer.NO_PROJECT:
                raise IndexRefusal(name, copy)
            return None
        if copy.is_stale and copy.status == 304:
            # The holder cannot reach upstream either, and has nothing that is not stored here.
            return None
        if copy.is_partial and self._catalog.revision(name) is not None:
            # The files that only the stored page lists would pass for deleted.
            return None
        if copy.is_stale and not await asyncio.to_thread(self._may_replace_stored, name, copy):
            return None
        if copy.has_credentials:
            # The team server has authenticated, so what comes from there is not for everybody.
            self._index.note_credentials()
        return received(structs.replace(copy, has_credentials=False), known, self._index.root)

    def _may_replace_stored(self, name: str, copy: PageResponse) -> bool:
        """Return whether a stale copy cannot be older than the stored page. Blocks."""
        record = self._catalog.page_record(name)
        if record is None or record.sender == copy.sender or not record.is_from(self._index.root):
            return True
        stored = self._catalog.project(name)
        if stored is None or not files_of_index(stored):
            return True
        try:
            serial = copy.decode(name).last_serial
        except UpstreamInvalid:
            return False
        return serial is not None and record.serial is not None and serial >= record.serial
