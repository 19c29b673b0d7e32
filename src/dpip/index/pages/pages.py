"""Project pages of one source: from memory, the catalog, or upstream.

A page is rendered when upstream's page changes, never per request. All requests for a page share
one request to upstream. If that takes too long and a page is stored, it continues in the
background, and the stored page is served as stale: with all files if upstream answers other
requests meanwhile, else with those that can be served without it (`available.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.index.pages.available import stored_files
from dpip.index.pages.freshness import (
    FreshnessDecision,
    FreshnessPolicy,
    PageState,
    decide,
    is_older,
    retry_after,
)
from dpip.index.pages.page_cache import PageCache
from dpip.index.pages.storing import store_page
from dpip.index.protocols import PageFilter
from dpip.simple.client.upstream import Validators
from dpip.simple.model import ProjectEntry
from dpip.simple.render import render
from dpip.simple.repository import (
    AccessDenied,
    ProjectNotFound,
    StoredPage,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.catalog import PageRecord
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from dpip.index.pages.available import AvailableFiles
    from dpip.index.protocols import PageFetcher
    from dpip.simple.client.upstream import Fetched
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord
    from dpip.timeouts import Timeouts

log = logging.getLogger(__name__)
SILENCE = 10.0
"""Seconds for which stored pages are served at once after upstream did not respond in time."""


class Pages:
    """The pages of one source; `simple.routing.RoutedPages` combines several.

    `source` is its name in the routing table: stored pages of other sources are ignored. `now`
    returns seconds since the epoch.

    `available` selects the files that are listed during an outage; None lists all. While `is_down`
    is true, because another request to upstream failed, fresh pages are checked as well. `prepare`
    does what the first request needs, for which upstream must not be blamed; it never raises.
    Pages that were last confirmed before `valid_since` are ignored, even during an outage. So are
    those of another index than that at `index_url`, if it returns one.
    `has_changed` returns whether upstream has announced a new page that has not arrived yet.
    `is_followed` returns whether the source has followed indexes: they are read offline, too.
    """

    def __init__(
        self,
        *,
        upstream: PageFetcher,
        source: str = DEFAULT_SOURCE,
        catalog: Catalog,
        policy: FreshnessPolicy,
        now: Callable[[], float],
        timeouts: Timeouts,
        on_files: Callable[[list[FileRecord]], None] | None = None,
        available: AvailableFiles | None = None,
        is_down: Callable[[], bool] = lambda: False,
        has_changed: Callable[[str], bool] = lambda _: False,
        is_followed: Callable[[], bool] = lambda: False,
        prepare: Callable[[], Awaitable[None]] | None = None,
        valid_since: float = 0.0,
        index_url: Callable[[], str] = str,
    ) -> None:
        self._upstream = upstream
        self._source = source
        self._catalog = catalog
        self._index_url = index_url
        self.policy = policy
        self._now = now
        self._timeouts = timeouts
        self._on_files = on_files
        self._available = available
        self._is_down = is_down
        self._has_changed = has_changed
        self._is_followed = is_followed
        self._prepare = prepare
        self._valid_since = valid_since
        self._expired_before = 0.0
        self._cache = PageCache()
        self._running: dict[str, asyncio.Task[StoredPage]] = {}
        self._tasks: set[asyncio.Task[StoredPage]] = set()
        self._answers = 0
        """Requests that upstream has answered, even if the response was unusable."""
        self._silent_until = 0.0
        self._failures: dict[str, PageState] = {}
        self._expired: set[str] = set()
        self.requests = 0
        """Requests to upstream since the node started, for the metrics."""

    def cached(self, name: str) -> StoredPage | None:
        """Return a page if it is fresh and in memory, else None."""
        return None if self._is_down() else self._cache.get_fresh(name, self._now())

    async def page(self, name: str) -> StoredPage:
        """Return a page, asking upstream if it is expired."""
        if (page := self.cached(name)) is not None:
            return page
        return await self._page(name, self._current_policy())

    async def confirmed(self, name: str) -> StoredPage:
        """Return a page that upstream confirmed a moment ago, else the stored one as stale."""
        return await self._page(name, self.policy.for_confirmed_pages())

    async def only_stored(self, name: str) -> StoredPage:
        """Return a page with the files that are stored here, without asking anybody.

        Raises ProjectNotFound if there are none.
        """
        page: StoredPage | None
        if self._available is None and self._source != DEFAULT_SOURCE:
            # The pages of private packages are made in this home.
            page = await self.page(name)
        else:
            page = self._catalog.page(name) if self._state(name).stored else None
        selected = await stored_files(page, self._catalog) if page else None
        if selected is None:
            raise ProjectNotFound(f"no file of {name!r} is stored")
        return selected

    def _current_policy(self) -> FreshnessPolicy:
        return self.policy.for_confirmed_pages() if self._is_down() else self.policy

    async def _page(self, name: str, policy: FreshnessPolicy) -> StoredPage:
        if self._prepare is not None and not (self._index_url() or policy.offline):
            await self._prepare()
        if policy.offline and self._is_followed():
            with contextlib.suppress(DpipError):
                await self._fetch(name)
        known = self._state(name)
        match decide(known, self._now(), policy):
            case FreshnessDecision.FRESH:
                return self._load(name, known)
            case FreshnessDecision.ABSENT:
                raise ProjectNotFound(f"there is no project {name!r}")
            case FreshnessDecision.STALE:
                return await self._during_failure(name, outage=policy.offline or known.outage)
            case FreshnessDecision.REFUSE if policy.offline:
                raise ProjectNotFound(
                    f"project {name!r} is not stored, and the node is offline",
                    hint="offline, only projects that were requested before can be installed",
                )
            case FreshnessDecision.REFUSE:
                raise UpstreamUnavailable(
                    f"project {name!r} is not stored, and upstream is unavailable",
                    retry_after=retry_after(known, self._now(), policy),
                )
            case FreshnessDecision.ASK:
                return await self._request(name, known)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list of the source, or the stored names if it is unavailable."""
        started = False
        if not self.policy.offline:
            try:
                async for entry in self._upstream.projects():
                    started = True
                    yield entry
            except DpipError as error:
                if started:
                    raise
                log.warning("using the stored project list: %s", error.message)
            else:
                return
        for entry in self._stored():
            yield entry

    def _stored(self) -> Iterator[ProjectEntry]:
        last = ""
        while names := self._catalog.page_names(after=last):
            for name, serial, source in names:
                if source == self._source:
                    yield ProjectEntry(name, serial)
            last = names[-1][0]

    async def refresh(self, name: str) -> StoredPage:
        """Ask the source now, even if the stored page is fresh."""
        task = self._running.get(name)
        if task is not None:
            # The running request may have started before the caller's change.
            await asyncio.wait([task])
        return await self._request(name, self._state(name))

    async def store_news(
        self, name: str, fetched: Fetched, at: float, on_rendered: Callable[[str], None]
    ) -> StoredPage:
        """Store a page sent by a trusted peer.

        `at` is when the peer got it from its source. `on_rendered` is called with the page's ETag
        before it is stored. Raises UpstreamUnavailable if the page is older than the stored one, or
        filtered out.
        """
        if isinstance(self._upstream, PageFilter):
            try:
                fetched = await self._upstream.filter_page(name, fetched)
            except ProjectNotFound as error:
                raise UpstreamUnavailable(error.message) from None
        assert fetched.project is not None, "news contain a page"
        if _is_outdated(self._record_of(name), fetched.project):
            raise UpstreamUnavailable(f"the page of {name!r} is older than the stored one")
        page = await self._store(name, fetched, at, on_rendered)
        self._expired.discard(name)
        # Offline no page is fresh: each request selects the files that can be served.
        self._cache.put(page, at, 0.0 if self.policy.offline else self.policy.max_age)
        return page

    async def mark_absent(self, name: str, at: float) -> None:
        """Record that a trusted peer reports a project as deleted.

        `at` is the time of the latest page that is known to be deleted: a later one is news again.
        """
        self._cache.drop(name)
        absent = PageRecord(name, at, absent=True, source=self._source)
        await asyncio.wrap_future(self._catalog.put_page_record(absent))

    def expire(self, name: str) -> None:
        """Ask the source at the next request, even if the page is fresh."""
        # The record keeps its time, which is that of the source's last response.
        if self._record_of(name) is not None:
            self._expired.add(name)
        self._cache.drop(name)

    def expire_all(self) -> None:
        """Ask the source for each page at its next request."""
        self._expired_before = self._now()
        self._cache.clear()
        self.forget_failures()

    def replace_upstream(self, upstream: PageFetcher, valid_since: float) -> None:
        """Use another source from now on, also for running requests."""
        self._upstream, self._valid_since = upstream, valid_since
        self.expire_all()

    def clear_cache(self) -> None:
        """Remove all pages from memory, because the rules of the source have changed."""
        self._cache.clear()

    def forget(self, name: str) -> None:
        """Remove a page from memory, so that the next request reads the catalog."""
        self._cache.drop(name)

    def forget_failures(self) -> None:
        """Allow requests to the source again, because it is available."""
        self._failures.clear()
        self._silent_until = 0.0

    async def close(self) -> None:
        """Cancel running requests to the source."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _record_of(self, name: str) -> PageRecord | None:
        record = self._catalog.page_record(name)
        if record is None or record.source != self._source:
            return None
        if not record.is_from(self._index_url()):
            return None
        if record.absent and record.http_status not in {404, 410}:
            # A tool was refused or redirected. That does not mean that the index lacks the name.
            return None
        return None if record.confirmed_at < self._valid_since else record

    def _state(self, name: str) -> PageState:
        record = self._record_of(name)
        previous = self._failures.get(name, PageState())
        return PageState(
            confirmed_at=self._confirmed_at(name, record),
            stored=record is not None and not record.absent,
            absent=record is not None and record.absent,
            failed_at=previous.failed_at,
            failures=previous.failures,
            outage=previous.outage,
        )

    def _confirmed_at(self, name: str, record: PageRecord | None) -> float | None:
        if record is None:
            return None
        is_expired = name in self._expired or not (record.absent or self._is_current(record.etag))
        is_expired = is_expired or record.confirmed_at < self._expired_before
        return 0.0 if is_expired else record.confirmed_at

    def _is_current(self, etag: str | None) -> bool:
        """Return whether a stored page was filtered by the current rules."""
        return not isinstance(self._upstream, PageFilter) or self._upstream.is_current(etag)

    def _read(self, name: str) -> StoredPage | None:
        page = self._cache.get(name)
        is_current = page is not None and page.etag == self._catalog.validator(name)
        return page if is_current else self._catalog.page(name)

    def _load(self, name: str, known: PageState) -> StoredPage:
        page = self._read(name)
        if page is None:
            raise ProjectNotFound(f"there is no project {name!r}")
        confirmed_at = known.confirmed_at or 0.0
        self._cache.put(page, confirmed_at, self.policy.max_age)
        return page

    async def _during_failure(self, name: str, *, outage: bool) -> StoredPage:
        page = self._stale(name)
        return await self._select(page) if outage else page

    async def _select(self, page: StoredPage) -> StoredPage:
        """Return a page with the files that can be served without upstream."""
        return page if self._available is None else await self._available.select(page)

    def _stale(self, name: str) -> StoredPage:
        page = self._cache.get(name) or self._catalog.page(name)
        if page is None:
            raise UpstreamUnavailable(
                f"project {name!r} is not stored, and upstream is unavailable", retry_after=0
            )
        self._cache.put(page, since=0.0, max_age=0.0)
        return dataclasses.replace(page, stale=True)

    async def _request(self, name: str, known: PageState) -> StoredPage:
        if known.stored and self._now() < self._silent_until:
            return await self._during_failure(name, outage=True)
        task = self._running.get(name)
        if task is None:
            task = self._running[name] = asyncio.create_task(self._request_once(name), name=name)
            self._tasks.add(task)
            task.add_done_callback(lambda done: self._on_response(name, done))
        if not known.stored:
            return await asyncio.shield(task)
        if self._prepare is not None:
            await self._prepare()
        answers = self._answers
        await asyncio.wait([task], timeout=self._timeouts.stored_page)
        if self._has_changed(name):
            await asyncio.wait([task], timeout=self._timeouts.changed_page)
        if not task.done():
            return await self._before_response(name, task, answers)
        return await self._result(name, task)

    async def _result(self, name: str, task: asyncio.Task[StoredPage]) -> StoredPage:
        """Return the page from a finished request, or the stored one if it failed."""
        try:
            return task.result()
        except ProjectNotFound:
            raise
        except DpipError as error:
            if self._is_for_client(name, error):
                raise
            log.warning("serving the stale page of %s: %s", name, error.message)
            outage = isinstance(error, UpstreamUnavailable)
            return await self._during_failure(name, outage=outage)

    def _is_for_client(self, name: str, error: BaseException | None) -> bool:
        """Return whether an error is a refusal that the client must see, and not an outage."""
        if not isinstance(error, AccessDenied):
            return False
        return error.status == 403 and not self._state(name).stored

    async def _before_response(
        self, name: str, task: asyncio.Task[StoredPage], answers: int
    ) -> StoredPage:
        """Return the stored page, because the request for it takes too long.

        If upstream has answered nothing since `answers` were counted, it counts as unreachable.
        """
        page = self._stale(name)
        if answers != self._answers:
            return page
        available = await self._select(page)
        if task.done():
            return await self._result(name, task)
        if answers != self._answers:
            return page
        self._silent_until = self._now() + SILENCE
        # The next request needs a new connection.
        self._running.pop(name, None)
        return available

    def _on_response(self, name: str, task: asyncio.Task[StoredPage]) -> None:
        self._tasks.discard(task)
        if self._running.get(name) is task:
            del self._running[name]
        if task.cancelled():
            return
        error = task.exception()
        is_answer = isinstance(error, ProjectNotFound) or self._is_for_client(name, error)
        outage = isinstance(error, UpstreamUnavailable) and not is_answer
        if not outage:
            self._answers += 1
            self._silent_until = 0.0
        if error is None or is_answer:
            self._failures.pop(name, None)
        elif isinstance(error, DpipError):
            failures = self._failures.get(name, PageState()).failures + 1
            self._failures[name] = PageState(
                failed_at=self._now(), failures=failures, outage=outage
            )

    async def _request_once(self, name: str) -> StoredPage:
        """Request the page from the source, and store the response."""
        was_expired = name in self._expired
        self._expired.discard(name)
        try:
            return await self._fetch(name)
        except ProjectNotFound:
            raise
        except BaseException:
            if was_expired:
                self._expired.add(name)
            raise

    async def _fetch(self, name: str) -> StoredPage:
        record = self._record_of(name)
        known = None
        if record is not None and not record.absent and (record.etag or record.last_modified):
            known = Validators(record.etag, record.last_modified)
        self.requests += 1
        upstream = self._upstream
        try:
            fetched = await upstream.fetch(name, known)
        except ProjectNotFound:
            if upstream is not self._upstream:
                return await self._fetch(name)
            self._cache.drop(name)
            absent = PageRecord(name, self._now(), absent=True, source=self._source)
            await self._store_record(dataclasses.replace(absent, origin=self._index_url()))
            raise
        if upstream is not self._upstream:
            return await self._fetch(name)
        return await self._record(name, record, fetched)

    async def _record(self, name: str, before: PageRecord | None, fetched: Fetched) -> StoredPage:
        now = self._now()
        page = None
        if _is_outdated(before, fetched.project) and not self._has_new_files(name, fetched):
            raise UpstreamInvalid(
                f"upstream's page of {name!r} is older than the stored one", retry_after=0
            )
        if fetched.project is None and before is not None:
            await self._store_record(dataclasses.replace(before, confirmed_at=now))
            page = self._read(name)
        if page is None:
            if fetched.project is None:
                raise UpstreamUnavailable(
                    f"upstream answers 304 for {name!r}, which is not stored", retry_after=0
                )
            page = await self._store(name, fetched, now)
        is_expired = fetched.stale or now < self._expired_before
        self._cache.put(page, now, 0.0 if is_expired else self.policy.max_age)
        if not fetched.stale:
            return page
        # Upstream is a node that cannot reach its own index now, and may hide files meanwhile.
        self._expired.add(name)
        return dataclasses.replace(page, stale=True)

    def _has_new_files(self, name: str, fetched: Fetched) -> bool:
        """Return whether a page cannot be an old copy of the stored one, whatever its serial.

        Serials begin anew if an index stops forwarding a name, and has a project of its own.
        """
        stored = self._catalog.file_urls(name)
        files = fetched.project.files if fetched.project else ()
        return any(file.filename not in stored for file in files)

    async def _store_record(self, record: PageRecord) -> None:
        """Store the response of the source; a full disk is no error for the client."""
        try:
            await asyncio.wrap_future(self._catalog.put_page_record(record))
        except DpipError as error:
            log.warning("cannot store the page of %s: %s", record.name, error.message)

    async def _store(
        self,
        name: str,
        fetched: Fetched,
        now: float,
        on_rendered: Callable[[str], None] | None = None,
    ) -> StoredPage:
        """Store a new page and return it. A full disk is an error only with `on_rendered`."""

        def before_storing(project: Project) -> None:
            if on_rendered is not None:
                on_rendered(render(project).etag)
            if self._on_files is not None:
                self._on_files(list(to_records(project)))

        catalog, source = self._catalog, self._source
        try:
            await store_page(
                catalog, name, fetched, now=now, source=source, before_storing=before_storing
            )
        except DpipError as error:
            if on_rendered is not None:
                raise
            log.warning("cannot store the page of %s: %s", name, error.message)
        page = await asyncio.to_thread(catalog.page, name)
        if page is None:
            raise ProjectNotFound(f"there is no project {name!r}")
        return page


def _is_outdated(before: PageRecord | None, project: Project | None) -> bool:
    if before is None or project is None:
        return False
    is_empty = not project.files and project.status != QUARANTINED
    return is_older(before.serial, project.last_serial, empty=is_empty)
