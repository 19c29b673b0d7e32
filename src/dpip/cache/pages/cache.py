"""The cache of project pages (`/simple/NAME/`). Each request for one calls `PageCache.get`.

The node has one `PageCache` for each index. The pages are kept in the *catalog*, the node's
database. A `PageClient` sends the requests to the index, and has the credentials. It is either the
node's own client, or stands for a *tool*: a pip or uv whose request dpip's proxy has intercepted.
Both kinds of request take the same steps:

1. `freshness.py` decides whether the stored page is recent enough.
2. If not, the index is asked. Clients that would send the same request share a single one.
3. The client interprets the response (`simple/answers.py`). A page confirms the stored one,
   replaces it, or is an old copy from a cache in front of the index (`older_pages.py`).
4. If there is no answer in time, the stored page is served as stale (`cache/outages.py`). If
   the host is down, that is also an *outage*, in which files cannot be downloaded either.

A tool (`PageClient.is_tool`) believes that it talks to the index, so it is treated differently:

- It gets the index's refusals and errors as they are, such as the 401 that makes it authenticate.
- It waits as long as the host accepts connections, because it has a time-out of its own.
- Its failures make no other client back off, because its own credentials or `--cert` may be the
  reason.

No page is kept in memory here. Each request reads the catalog, so what a sync, a download or
another process has written takes effect at once, and nothing has to be invalidated.

Terms:

    upstream    the node's default index, usually PyPI
    source      the one index that may supply a project: upstream, unless the user has routed the
                project's name to another
    followed    said of an index on IPFS whose packages the node offers too, such as a snapshot (an
                offline bundle). If it is *closed*, no other source may supply its projects.
    quarantine  the status by which an index marks a project as unsafe (PEP 792)
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.http.urls import NOT_FOUND, NOT_STORED
from dpip.cache.pages.clients import IndexRefusal, UnverifiedIndex, was_overwritten
from dpip.cache.pages.expiry import Expiry
from dpip.cache.pages.freshness import (
    FreshnessDecision,
    PageState,
    decide,
    retry_after,
)
from dpip.cache.pages.older_pages import (
    OlderPage,
    has_older_serial,
    lists_deleted_file,
    may_be_older,
    refuse_if_older,
)
from dpip.cache.pages.quarantines import contradicts_quarantine, last_quarantine
from dpip.cache.pages.received import ReceivedContent
from dpip.cache.pages.stored_refusals import outage_error
from dpip.cache.pages.storing import store_page
from dpip.cache.protocols import ONLY_FILES_AT, is_filtering
from dpip.simple.answers import IndexAnswer
from dpip.simple.client import bypasses_caches, decoded
from dpip.simple.model import Project, ProjectEntry
from dpip.simple.page import Freshness, Page, PageRequest, PageResponse
from dpip.simple.repository import (
    AccessDenied,
    NodeRefused,
    NoResponse,
    ProjectExcluded,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import OWN_INDEX, to_records
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import QUARANTINED, Reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Hashable, Iterator, Sequence

    from dpip.base.timeouts import Timeouts
    from dpip.cache.files.restricted_files import PrivateFiles
    from dpip.cache.pages.clients import NodeClient, PageClient
    from dpip.cache.pages.writes import PageWrites
    from dpip.simple.client import Fetched
    from dpip.simple.page import PageContent, Validators
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)


class StoredAnswer(NamedTuple):
    """The last answer of an index about a page; `content` is None if there is no such page."""

    record: PageRecord
    content: PageContent | None


class _Fallback(NamedTuple):
    """A stored answer that can be served if the index fails, and the cache that has it."""

    cache: PageCache
    answer: StoredAnswer


class _Running(NamedTuple):
    """A request to the index that is under way. `began` is a value of `time.monotonic`."""

    task: asyncio.Task[Page]
    began: float


class _Failures(NamedTuple):
    """The failed requests for one page, after which the node waits before it asks again."""

    number: int
    last_at: float
    last_error: DpipError
    recoveries: int
    """`HostHealth.recoveries` at the last failure. Once that changes, the back-off is reset."""


@dataclass(frozen=True, slots=True)
class _Lookup:
    """One call of `PageCache.get`: its arguments, and the stored answer if there is one."""

    request: PageRequest
    client: PageClient
    stored: StoredAnswer | None
    fallback_caches: Sequence[PageCache]
    expiry: object | None
    """The result of `Expiry.mark_of`. If the page expires again meanwhile, it stays expired."""

    @property
    def name(self) -> str:
        return self.request.name

    @property
    def is_reload(self) -> bool:
        return self.request.freshness is Freshness.RELOADED

    @property
    def key(self) -> tuple[str, Hashable]:
        """A value that is equal for lookups that can share one request to the index."""
        return self.name, (self.client.key, self.is_reload)

    @property
    def waits_for_slow_index(self) -> bool:
        """Whether to wait for an index that is only slow, rather than serve the stored page."""
        etag = self.stored.record.etag if self.stored else None
        # A host is "optional" if the node has snapshots to fall back on. A stored page that the
        # index has not confirmed may then list only their files, so it is worth waiting.
        has_snapshots = self.client.health.is_optional()
        may_be_incomplete = has_snapshots and not self.client.is_current(etag)
        return self.client.is_tool or may_be_incomplete


class PageCache:
    """Caches the project pages of one source, such as upstream or the team server, in `catalog`.

    `client` asks the source in the node's own name. `source` is its name in the routing table:
    stored pages of other sources are ignored. `writes` stores pages in the background.
    `private_files` is told of the files on each page before anybody can request them. `now` returns
    seconds since the epoch.
    """

    def __init__(
        self,
        catalog: Catalog,
        client: NodeClient,
        writes: PageWrites,
        timeouts: Timeouts,
        *,
        source: str = DEFAULT_SOURCE,
        private_files: PrivateFiles | None = None,
        now: Callable[[], float] = time.time,
    ) -> None:
        self.catalog = catalog
        self.client = client
        self._writes = writes
        self._timeouts = timeouts
        self._source_name = source
        self._private_files = private_files
        self._now = now
        self._running: dict[tuple[str, Hashable], _Running] = {}
        """The requests that others can join, by `_Lookup.key`."""
        self._tasks: set[asyncio.Task[Page]] = set()
        self._failures: dict[str, _Failures] = {}
        self._expiry = Expiry()
        self.requests = 0
        """The number of requests to the source since the node started, for the metrics."""

    async def get(
        self,
        request: PageRequest,
        client: PageClient | None = None,
        fallback_caches: Sequence[PageCache] = (),
    ) -> Page:
        """Return a project's unfiltered page, from the catalog or from the index.

        `client` is a tool's client; by default the node's own is used. `fallback_caches` have pages
        of the same index that were fetched with other credentials, for use in an outage. For
        upstream, the first of them must be the cache for tools with credentials of their own,
        because `_store_refusal` writes to it. Raises ProjectNotFound, UpstreamUnavailable and
        UpstreamInvalid.
        """
        client, name = client or self.client, request.name
        # An earlier answer for this project may still be waiting to be stored.
        await self._writes.finish(name)
        if not (client.index_url or client.policy.offline):
            # The node has just started, and does not know upstream's URL yet. Without that URL,
            # `last_answer` could not reject a page that was stored from another index.
            await client.prepare()
        is_nodes_client = client is self.client
        if is_nodes_client and client.policy.offline and self.client.is_readable_offline:
            # A followed index may have the page on the local disk, as an imported snapshot does.
            # It is only stored here, and the steps below then find it in the catalog.
            with contextlib.suppress(DpipError):
                await self._fetch_and_store(self._look_up(request, client))
        lookup = self._look_up(request, client, fallback_caches)
        if lookup.stored is None and self._has_unverified_page(name):
            # pip's `trusted-host` decides whether that page is usable, and may not be loaded yet.
            await self.client.prepare()
            lookup = self._look_up(request, client, fallback_caches)
        state = self._state(lookup)
        match decide(request, state, self._now(), client.policy):
            case FreshnessDecision.FRESH:
                max_age = min(client.policy.max_age, state.index_max_age)
                age = self._now() - (state.confirmed_at or 0.0)
                return replace(self._stored_page(lookup.stored), fresh_for=max_age - age)
            case FreshnessDecision.ABSENT:
                raise ProjectNotFound(f"the index has no project {name!r}", project=name)
            case FreshnessDecision.ASK:
                return await self._ask(lookup)
            case FreshnessDecision.BACK_OFF:
                # The last request has failed a short while ago, so the index is not asked yet.
                last_error = self._failures[name].last_error
                error = UpstreamUnavailable(
                    f"project {name!r} is not stored, and upstream is unavailable",
                    hint=last_error.hint,
                    retry_after=retry_after(request, state, self._now(), client.policy),
                )
                error.has_general_hint = last_error.has_general_hint
                return await self._after_failure(lookup, last_error, otherwise=error)
            case FreshnessDecision.OFFLINE:
                not_stored = ProjectNotFound(
                    f"project {name!r} is not stored, and the node is offline",
                    hint="install or prefetch it once while you are connected",
                )
                if lookup.stored is None or client.is_tool:
                    not_stored = not_stored.with_headers({NOT_STORED: "page"})
                return await self._during_outage(lookup, otherwise=not_stored)

    # What is stored

    def _look_up(
        self, request: PageRequest, client: PageClient, fallback_caches: Sequence[PageCache] = ()
    ) -> _Lookup:
        stored = self.last_answer(request.name, client)
        return _Lookup(request, client, stored, fallback_caches, self._expiry.mark_of(request.name))

    def last_answer(self, name: str, client: PageClient) -> StoredAnswer | None:
        """Return the stored answer about a project, or None if there is none that `client` may use.

        The answer is either a page, or the index's refusal to give one.
        """
        record = self.catalog.page_record(name)
        if record is None:
            return None
        if record.source != self._source_name:
            # The user has since routed the name to another source, or has removed its route.
            return None
        if not record.is_from(client.index_url):
            # Upstream was another index then, as before a change of `index-url` in pip.conf.
            return None
        if record.confirmed_at < self.client.valid_since:
            # The page is older than the user's decision to follow a closed index. That index may
            # own this project, so the page must not be served, even in an outage.
            return None
        if record.came_unverified and not (self.client.index and self.client.index.is_unverified):
            # The user has since removed the index from pip's `trusted-host`.
            return None
        if record.absent:
            # A 401 or a redirect that a tool has got does not mean that the index lacks the name.
            is_valid = client.is_tool or record.http_status in NOT_FOUND
            return StoredAnswer(record, None) if is_valid else None
        content = self.catalog.content(name)
        return None if content is None else StoredAnswer(record, content)

    def _has_unverified_page(self, name: str) -> bool:
        """Return whether the stored page came while the index's certificate was not checked."""
        record = self.catalog.page_record(name)
        return record is not None and record.came_unverified

    def _state(self, lookup: _Lookup) -> PageState:
        """Collect the facts from which `freshness.decide` tells whether to ask the index."""
        client, health = lookup.client, lookup.client.health
        state = PageState(
            is_index_answering=health.is_answering,
            is_index_failing=health.last_connect_failed or health.failure is not None,
        )
        failures = self._failures.get(lookup.name)
        # A host that is down may be back at any moment, and its requests share one attempt.
        if not health.is_down and failures is not None and failures.recoveries == health.recoveries:
            state = replace(state, failures=failures.number, failed_at=failures.last_at)
        if lookup.stored is None:
            return state
        record, content = lookup.stored
        is_expired = self._expiry.covers(record)
        if content is None:
            confirmed_at = None if is_expired else record.confirmed_at
            return replace(state, absent=True, confirmed_at=confirmed_at)
        if is_expired or not (client.can_use(content) and client.is_current(record.etag)):
            # The page is never fresh, but is still the fallback in an outage. For example, it came
            # as JSON and this tool reads only HTML, or mirror.toml has changed since.
            return replace(state, stored=True)
        # `head` has the headers of the index's response, whose Cache-Control may limit the age.
        head = content.head if client.policy.obeys_index else None
        max_age = head.max_age if head else 0.0
        return replace(state, stored=True, confirmed_at=record.confirmed_at, index_max_age=max_age)

    def _stored_page(self, stored: StoredAnswer | None) -> Page:
        assert stored is not None and stored.content is not None, "a page is stored"  # noqa: PT018
        return Page(stored.record.name, stored.content, self.catalog.index_url)

    # Asking the index

    async def _ask(self, lookup: _Lookup) -> Page:
        """Ask the index for a page. Return the stored page if it fails or is too slow."""
        client = lookup.client
        has_fallback = self._fallback(lookup) is not None
        no_response = NoResponse(f"the index does not respond for {lookup.name!r}", retry_after=0)
        if has_fallback and client.health.is_unresponsive(patient=lookup.waits_for_slow_index):
            return await self._during_outage(lookup, otherwise=no_response)
        task = self._join_or_start(lookup)
        if has_fallback:
            await self._wait_for(task, lookup)
        else:
            # Not `await task`: a client that disconnects must not cancel a shared request.
            await asyncio.wait([task])
        if not task.done():
            if not client.health.is_unresponsive(patient=lookup.waits_for_slow_index):
                # Only this request is slow. That is no outage: files can still be downloaded.
                return replace(self._stored_page(lookup.stored), is_stale=True)
            # The connection may be dead, so the next request gets a new one.
            self._running.pop(lookup.key, None)
            return await self._during_outage(lookup, otherwise=no_response)
        try:
            return task.result()
        except DpipError as error:
            if _is_definite_refusal(lookup, error):
                raise
            page = await self._after_failure(lookup, error, otherwise=error)
            log.warning("serving the stale page of %s: %s", lookup.name, error.message)
            return page

    def _join_or_start(self, lookup: _Lookup) -> asyncio.Task[Page]:
        """Return the task that asks for a page: another client's if possible, or else a new one."""
        key, now = lookup.key, time.monotonic()
        if (running := self._running.get(key)) is not None:
            # A tool that tries again after its time-out expects a new connection.
            is_retry = lookup.client.is_tool and now - running.began > self._timeouts.shared_request
            if not is_retry:
                return running.task
        task = asyncio.create_task(self._fetch_and_store(lookup), name=lookup.name)
        running = _Running(task, now)
        self._running[key] = running
        self._tasks.add(running.task)
        running.task.add_done_callback(lambda _: self._on_done(lookup, running))
        return running.task

    async def _wait_for(self, task: asyncio.Task[Page], lookup: _Lookup) -> None:
        """Wait for a request to the index, but only as long as this kind of client should."""
        client = lookup.client
        if client.is_tool:
            # Without dpip, `pip install --timeout 60` would wait for a slow index, too.
            await client.health.wait_for(task, seconds=None)
            return
        # `prepare` may ask pip which index is upstream. That must not count towards the time-out.
        await client.prepare()
        seconds = None if lookup.waits_for_slow_index else self._timeouts.stored_page
        await client.health.wait_for(task, seconds, self.client.is_held_up)

    def _on_done(self, lookup: _Lookup, running: _Running) -> None:
        """Forget a finished request to the index, and update the back-off for its page."""
        name, client, task = lookup.name, lookup.client, running.task
        self._tasks.discard(task)
        if self._running.get(lookup.key) is running:
            del self._running[lookup.key]
        if task.cancelled():
            return
        error, seconds = task.exception(), time.monotonic() - running.began
        if not isinstance(error, DpipError) or _is_definite_refusal(lookup, error):
            self._failures.pop(name, None)
        elif not client.is_tool:
            previous, recoveries = self._failures.get(name), client.health.recoveries
            number = 1
            if previous is not None and previous.recoveries == recoveries:
                number = previous.number + 1
            self._failures[name] = _Failures(
                number=number, last_at=self._now(), last_error=error, recoveries=recoveries
            )
        elif isinstance(error, NoResponse) and seconds > self._timeouts.slow_page:
            # A tool's failure may be due to its own settings, so it makes no other client back off.
            # But the host is marked, so that the next requests get their stored pages sooner.
            client.health.note_unresponsive()

    # Doing without the index

    async def _after_failure(
        self, lookup: _Lookup, error: DpipError, *, otherwise: DpipError
    ) -> Page:
        """Return the stored page after a request has failed with `error`, or raise `otherwise`."""
        if self._is_page_from_other_index(lookup, error):
            raise otherwise
        if isinstance(error, UpstreamUnavailable):
            return await self._during_outage(lookup, otherwise=otherwise)
        # The index has answered, but with an old or unreadable page. Its files can be downloaded.
        if lookup.stored is None or lookup.stored.content is None:
            raise otherwise
        if isinstance(error, OlderPage):
            return error.applied_to(self._stored_page(lookup.stored))
        if lookup.client.is_tool:
            # The tool may understand what the node does not.
            raise otherwise
        return replace(self._stored_page(lookup.stored), is_stale=True)

    def _is_page_from_other_index(self, lookup: _Lookup, error: DpipError) -> bool:
        """Return whether `error` is from a followed index, and the stored page links elsewhere.

        Such a page may be upstream's, from before the followed index had the project.
        """
        # A followed index adds to its errors the prefix that the URLs of all its files have.
        url_prefix = error.context.get(ONLY_FILES_AT)
        if not url_prefix:
            return False
        fallback = self._fallback(lookup)
        if fallback is None or fallback.answer.content is None:
            return False
        files = fallback.answer.content.project.files
        return not all(file.url.startswith(url_prefix) for file in files)

    async def _during_outage(self, lookup: _Lookup, *, otherwise: DpipError) -> Page:
        """Return the last page of an index that cannot be asked, or repeat its last refusal."""
        if (fallback := self._fallback(lookup)) is None:
            if not lookup.client.is_tool and self._has_unverified_page(lookup.name):
                raise UnverifiedIndex(
                    f"the stored page of {lookup.name!r} came while pip's trusted-host named its"
                    " index, and the index cannot be asked again; check the network and the"
                    " index's certificate"
                )
            raise otherwise
        cache, (record, content) = fallback
        if content is None:
            index_urls = {known.catalog.index_url for known in (self, *lookup.fallback_caches)}
            raise await asyncio.to_thread(outage_error, self.catalog, record, index_urls, otherwise)
        return Page(lookup.name, content, cache.catalog.index_url, is_stale=True, is_outage=True)

    def _fallback(self, lookup: _Lookup) -> _Fallback | None:
        """Return the best stored answer: a page rather than a refusal, and then the latest."""
        answers = [(self, lookup.stored)]
        answers += [
            (cache, cache.last_answer(lookup.name, lookup.client))
            for cache in lookup.fallback_caches
        ]
        # A stored refusal is of use only to a tool, which then goes on to its next index.
        usable = [
            _Fallback(cache, stored)
            for cache, stored in answers
            if stored is not None and (stored.content is not None or lookup.client.is_tool)
        ]

        def preference(fallback: _Fallback) -> tuple[bool, float]:
            record = fallback.answer.record
            return not record.absent, record.confirmed_at

        return max(usable, key=preference, default=None)

    # Storing the answer

    async def _fetch_and_store(self, lookup: _Lookup) -> Page:
        """Ask the index for a page, store its answer, and return the page."""
        name, client = lookup.name, lookup.client
        validators = self._validators(lookup)
        if client.is_tool and self.client.index is not None:
            validators = self.client.index.as_condition(validators)
        self.requests += 1
        bypasses_caches.set(lookup.is_reload)
        source_at_start = self.client.source
        answer: Fetched | ProjectNotFound
        try:
            answer = await client.fetch(name, validators)
        except ProjectNotFound as error:
            answer = error
        if client is self.client and source_at_start is not self.client.source:
            # The followed indexes have changed during the request, and a closed one may now own
            # this project. So the answer is discarded, and the new source is asked.
            return await self._fetch_and_store(self._look_up(lookup.request, client))
        if isinstance(answer, ProjectNotFound):
            await self._store_refusal(lookup, answer)
            raise answer
        if answer.stale:
            # The index is another dpip node that cannot reach its own upstream. It may leave files
            # out meanwhile, so the next request asks again.
            self._expiry.expire(name)
        if answer.is_modified:
            page = await self._store_answer(lookup, answer)
        else:
            page = await self._confirm(lookup, answer)
        cookies = answer.response.cookies if answer.response else ()
        max_age = answer.response.max_age if answer.response and not answer.stale else 0
        return replace(
            page,
            is_stale=answer.stale,
            is_outage=answer.is_outage,
            cookies=cookies,
            fresh_for=min(client.policy.max_age, max_age),
        )

    def _validators(self, lookup: _Lookup) -> Validators | None:
        """Return the stored page's ETag and date, or None if "304 Not Modified" would not do."""
        stored = lookup.stored
        if not (stored and stored.content and lookup.client.can_use(stored.content)):
            return None
        if self.catalog.is_unsaved(lookup.name):
            # The last write has failed, so the stored validators belong to an earlier page.
            return None
        if contradicts_quarantine(self.catalog, stored.record):
            # Only a whole page can begin or end a quarantine.
            return None
        return stored.record.validators

    async def _confirm(self, lookup: _Lookup, fetched: Fetched) -> Page:
        """Record that the index has answered "304 Not Modified", and return the stored page."""
        stored = lookup.stored
        if stored is None or stored.content is None:
            raise UpstreamUnavailable(
                f"upstream answers 304 for {lookup.name!r}, which is not stored", retry_after=0
            )
        with _ignoring_disk_errors(lookup.name):
            await asyncio.wrap_future(self.catalog.confirm_page(stored.record, self._now()))
        response = fetched.response
        # The 304 may say that the page must no longer be cached.
        is_uncacheable = response and "cache-control" in response.headers and not response.max_age
        head = stored.content.head if lookup.client.policy.obeys_index else None
        if is_uncacheable and head and head.max_age:
            # The stored page keeps its old headers, by which it would now be fresh again.
            self._expiry.expire(lookup.name)
        self._expiry.end(lookup.name, lookup.expiry)
        # A download may have added to the page meanwhile, or a peer may have sent a newer one.
        content = self.catalog.content(lookup.name) or stored.content
        if content.version != stored.content.version:
            # If another tool's answer has replaced the page, this tool still gets its own.
            confirmed = stored.content.response
            if confirmed is not None and was_overwritten(content, lookup.client, confirmed):
                content = stored.content
        return Page(lookup.name, content, self.catalog.index_url)

    async def _store_answer(self, lookup: _Lookup, fetched: Fetched) -> Page:
        """Store a new page. Raises OlderPage, and UpstreamInvalid if it cannot be decoded.

        The node's own client delivers a decoded page, which is stored at once. A tool's client
        delivers the bytes of the response, because the tool may not need more. If the catalog has
        nothing about the project yet, these bytes are usually decoded and stored in the background.
        """
        if fetched.project is not None:
            return await self._store_decoded(lookup, fetched, self._now())
        assert fetched.response is not None, "a page that is not decoded is a response"
        return await self._store_response(lookup, fetched.response, self._now())

    async def _store_response(self, lookup: _Lookup, response: PageResponse, now: float) -> Page:
        """Store the raw response to a tool's request if it is a project page; return its `Page`."""
        name, client = lookup.name, lookup.client
        received = ReceivedContent(name, response, self.catalog)
        page = Page(name, received, self.catalog.index_url)
        if not client.may_store(response):
            return page
        # The rules have to know at once if this page begins or ends a quarantine. It can end
        # one only if one is on record, and begin one only if it contains that status.
        quarantine = last_quarantine(self.catalog, PageRecord(name, now, source=self._source_name))
        is_urgent = quarantine is not None or QUARANTINED.encode() in response.body
        if self.catalog.page_record(name) is None and not is_urgent:
            # There is nothing to compare the page with, so the tool need not wait for it.
            write = partial(self._store_first, lookup, response, now)
            # A page that another node has passed on (its `sender`) is written without delay.
            # Otherwise, files that are downloaded meanwhile would not be attributed to it.
            postpone = client.may_postpone and not response.sender
            self._writes.add(name, write, len(response.body), postpone=postpone)
            return page
        fetched = await decoded(response, name, client.index_url)
        if not client.is_page(fetched):
            # It is some other web page. The tool gets it, but it is not stored.
            return page
        return await self._store_decoded(lookup, fetched, now)

    async def _store_decoded(self, lookup: _Lookup, fetched: Fetched, now: float) -> Page:
        """Store a decoded page at once, and return it with the facts that the catalog adds."""
        name, client = lookup.name, lookup.client
        stored = self.last_answer(name, client)
        if stored is not None and fetched.project is not None:
            refuse_if_older(self.catalog, *stored, fetched.project)
        if stored is not None and fetched.project is not None and not lookup.is_reload:
            reload = replace(lookup, request=replace(lookup.request, freshness=Freshness.RELOADED))
            # The page may be an old copy, so ask again, bypassing caches. If that fails, a file
            # that either the stored page or the new one has withdrawn counts as withdrawn.
            if lists_deleted_file(self.catalog, stored.record, fetched.project):
                return await self._fetch_and_store(reload)
            if await asyncio.to_thread(may_be_older, *stored, fetched, now):
                with contextlib.suppress(UpstreamUnavailable, UpstreamInvalid):
                    return await self._fetch_and_store(reload)
        with _ignoring_disk_errors(name):
            await self._store(name, fetched, now, is_of_tool=client.is_tool)
        self._expiry.end(lookup.name, lookup.expiry)
        # The page is read back, because storing it adds what the catalog already knew.
        content, response = self.catalog.content(name), fetched.response
        if response is not None and was_overwritten(content, client, response):
            content = ReceivedContent(name, response, self.catalog)
        if content is None:
            raise ProjectNotFound(f"the index has no project {name!r}", project=name)
        page = Page(name, content, self.catalog.index_url)
        if not client.is_tool or fetched.project is None:
            return page
        kept_yanks = _yanked_filenames(await page.decode()) - _yanked_filenames(fetched.project)
        if kept_yanks:
            # The stored page marks a file as yanked and this answer does not, but `store_page` has
            # kept the yank. The tool would get another page without dpip, so its user is told.
            return replace(page, is_newer_than_index=True)
        return page

    async def _store_first(self, lookup: _Lookup, response: PageResponse, now: float) -> None:
        """Store a project's first page in the background, unless another was stored meanwhile."""
        fetched = await decoded(response, lookup.name, lookup.client.index_url)
        if lookup.client.is_page(fetched) and self.catalog.page_record(lookup.name) is None:
            await self._store(lookup.name, fetched, now, is_of_tool=lookup.client.is_tool)

    async def _store(self, name: str, fetched: Fetched, now: float, *, is_of_tool: bool) -> None:
        if is_of_tool and self.client.index is not None:
            # A tool shares this cache only if it connects as the node does.
            fetched = self.client.index.with_sender(fetched)
        if self._private_files is not None and fetched.project is not None:
            project = self.catalog.with_known_facts(replace(fetched.project, name=name))
            self._private_files.add_page(list(to_records(project)))
        await store_page(self.catalog, name, fetched, now=now, source=self._source_name)

    async def _store_refusal(self, lookup: _Lookup, error: ProjectNotFound) -> None:
        """Record that the index has no page for a project, or does not show it to this client."""
        name, client = lookup.name, lookup.client
        last = lookup.stored.record if lookup.stored else None
        absent = PageRecord(
            name,
            self._now(),
            absent=True,
            # The last serial is kept, to tell an old copy of the page from a re-created project.
            serial=last.serial if last and not last.sender else None,
            source=self._source_name,
            origin=client.index_url,
        )
        cache = self
        if isinstance(error, IndexRefusal):
            response = error.response
            stored = self.last_answer(name, client)
            if not (client.may_store(response) and _is_worth_storing(error, stored)):
                return
            location = response.headers.get("location", "")
            absent = absent._replace(http_status=error.status, location=location)
            if error.status not in NOT_FOUND and self.catalog.index_url == OWN_INDEX:
                # This cache is also that of the node's own index. Its other clients would take a
                # 401, a 403 or a redirect for a deleted project. So the refusal is stored in the
                # first of `fallback_caches`, which is upstream's cache for tools with other
                # credentials.
                cache = lookup.fallback_caches[0]
                if not _is_worth_storing(error, cache.last_answer(name, client)):
                    return
        # A deleted file is listed again for those who have pinned it. An excluded one must not be.
        reason = Reason.FILTERED if isinstance(error, ProjectExcluded) else Reason.DELETED
        with _ignoring_disk_errors(name):
            await asyncio.wrap_future(cache.catalog.put_absence(absent, reason=reason))
        if cache is self:
            self._expiry.end(lookup.name, lookup.expiry)

    # Changes that no request has caused

    async def refresh(self, name: str) -> None:
        """Ask the source for a page now, bypassing all caches, even if the stored one is fresh."""
        # Running requests may predate the caller's change, so they must end before this one starts.
        if earlier := [running.task for key, running in self._running.items() if key[0] == name]:
            await asyncio.wait(earlier)
        await self._ask(self._look_up(PageRequest(name, Freshness.RELOADED), self.client))

    async def store_from_peer(self, name: str, fetched: Fetched, at: float) -> None:
        """Store a page from a trusted peer. `at` is when that peer got it from its source.

        Raises UpstreamUnavailable if the page is older than the stored one, or filtered out.
        """
        await self._writes.finish(name)
        source = self.client.source
        if is_filtering(source):
            # A filter of the source, such as the rules of a mirror, applies to a peer's page too.
            try:
                fetched = await source.filter_page(name, fetched)
            except ProjectNotFound as error:
                raise UpstreamUnavailable(error.message) from None
        assert fetched.project is not None, "an event contains a page"
        stored = self.last_answer(name, self.client)
        if stored is not None and has_older_serial(stored.record, fetched.project):
            raise UpstreamUnavailable(f"the page of {name!r} is older than the stored one")
        await self._store(name, fetched, at, is_of_tool=False)
        self._expiry.end(name, self._expiry.mark_of(name))

    async def mark_absent(self, name: str, at: float, sender: str) -> None:
        """Record that a trusted peer reports a project as deleted.

        `at` is in seconds since the epoch. A page that is newer than that is still accepted.
        """
        absent = PageRecord(name, at, absent=True, source=self._source_name, sender=sender)
        await asyncio.wrap_future(self.catalog.put_absence(absent))

    def expire(self, name: str) -> None:
        """Make the next request for a page ask the source, even if the stored page is fresh."""
        # The record keeps its time, which is that of the source's last response.
        if self.catalog.page_record(name) is not None:
            self._expiry.expire(name)

    def expire_all(self) -> None:
        """Make the next request for any page ask the source."""
        self._expiry.expire_all(self._now())
        self._failures.clear()

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list of the source, or the stored names if it is unavailable."""
        started = False
        if not self.client.policy.offline:
            try:
                async for entry in self.client.source.projects():
                    started = True
                    yield entry
            except DpipError as error:
                if started:
                    # Part of the list has been sent, so it is too late for the stored one.
                    raise
                log.warning("using the stored project list: %s", error.message)
            else:
                return
        # The catalog returns the names in sorted batches.
        last_name = ""
        while batch := self.catalog.page_names(after=last_name):
            for name, serial, source in batch:
                last_name = name
                if source == self._source_name:
                    yield ProjectEntry(name, serial)

    async def close(self) -> None:
        """Cancel running requests to the source."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _is_definite_refusal(lookup: _Lookup, error: DpipError) -> bool:
    """Return whether an error is the index's final answer, so that no stored page may be served."""
    if isinstance(error, AccessDenied):
        is_stored = lookup.stored is not None and lookup.stored.content is not None
        return not (error.is_host_failure or is_stored)
    return isinstance(error, ProjectNotFound | NodeRefused)


def _yanked_filenames(project: Project) -> set[str]:
    return {file.filename for file in project.files if file.yanked is not None}


def _is_worth_storing(refusal: IndexRefusal, stored: StoredAnswer | None) -> bool:
    """Return whether an index's refusal of a tool's request takes the place of a stored answer."""
    # A 407 is a proxy's demand for credentials, and says nothing about the page.
    if stored is None:
        return refusal.status != 407
    if stored.content is not None:
        # Only "not found" replaces a page. A redirect may be NO_PROJECT too, but perhaps only
        # because it was judged against another cache, which lacks the page.
        return refusal.answer is IndexAnswer.NO_PROJECT and refusal.status in NOT_FOUND
    # A refusal replaces an earlier one, except for the 401 that a tool gets before it logs in.
    is_login_challenge = refusal.status == 401 and not refusal.response.has_credentials
    return refusal.status != 407 and not is_login_challenge


@contextlib.contextmanager
def _ignoring_disk_errors(name: str) -> Iterator[None]:
    """Log an error of the catalog: a full disk must not keep a client from its page."""
    try:
        yield
    except DpipError as error:
        log.warning("cannot store the page of %s: %s", name, error.message)
