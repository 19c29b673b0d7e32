"""A followed index on top of upstream, so that following it takes nothing away.

This is for a publisher whom the user trusts. Snapshots have fewer rights: see `snapshot_pages.py`.

A published index lists only the files that its publisher has stored. So its page is merged with
upstream's: the index decides about the files that it lists, upstream adds the others, and a file
with two different hashes is refused. A yank by either side counts, or a stale index would bring
back bad releases. A file on both pages keeps upstream's URL, which is the one for lock files; its
bytes come from whichever of the two answers.

Either side may be down. An outage must not undo what is known, so the last page of the index and
the refused files are saved (`SavedListings`), and stand in for the side that does not answer.

    upstream        the index       the page is made of
    answers         answers         both pages
    answers         is down         upstream's page and the saved listing
    has no page     has a page      the listing alone
    is down         is unchanged    nothing new: the cache serves its stored page, as in any outage
    is down         has changed     the listing, and upstream's files that are stored here

The cache keeps one ETag for a page, so that of a merged page holds both: `"merged/INDEX/UPSTREAM"`.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import time
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.urls import filename_in
from dpip.base.system.files import write_atomically
from dpip.cache.files.fetchers import FilesByUrl
from dpip.cache.pages.available import UNAVAILABLE
from dpip.cache.protocols import ONLY_FILES_AT, is_filtering
from dpip.features.published.following.subscribed import NoHead
from dpip.features.published.project_page import SCHEME
from dpip.simple.client import Fetched
from dpip.simple.model import Project, versions_of
from dpip.simple.names import project_from_filename
from dpip.simple.page import FileAction, PageStep, StepReason, Validators
from dpip.simple.repository import (
    ProjectDenied,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
    from pathlib import Path

    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.features.published.following.subscribed import PublishedIndex
    from dpip.simple.client import FileStream
    from dpip.simple.model import ProjectEntry
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
BACKOFF = 60.0
"""Seconds for which nobody waits for a publisher after a timeout."""
LONGEST_WAIT = 180.0
"""Seconds for a publisher that is never silent for long, including the pauses of its gateways."""
MAX_REMEMBERED = 10_000
OUTAGE = "upstream is unavailable"
"""Without a reason, a file that is left out would count as deleted upstream."""
_STEP, _HINT = "followed index", "see `dpip index list`"
_MERGED = '"merged/'
"""The start of the ETag of a merged page."""


def merge(
    listed: Project, upstream: Project, excluded: Mapping[str, str]
) -> tuple[Project, dict[str, str], dict[str, str]]:
    """Return both pages as one, the files that it leaves out, and the new conflicts among them.

    The last two map file names to reasons, like `excluded`, which has what is left out already.
    """
    files, left_out = {file.filename: file for file in upstream.files}, dict(excluded)
    conflicts = {}
    for ours in listed.files:
        name = ours.filename
        if left_out.get(name) == OUTAGE:
            # Upstream cannot send it now, but this publisher can.
            del left_out[name]
        elif name in left_out:
            # A mirror's rules exclude it, or it was refused. Listing it does not bring it back.
            continue
        # A file that only the index has is merged with itself.
        theirs = files.setdefault(name, ours)
        if conflict := _conflict(ours.hashes, theirs.hashes):
            # One side has been tampered with, and nothing tells which.
            del files[name]
            left_out[name] = conflicts[name] = conflict
        else:
            files[name] = msgspec.structs.replace(
                theirs,
                hashes=ours.hashes | theirs.hashes,
                size=theirs.size or ours.size,
                requires_python=ours.requires_python or theirs.requires_python,
                # An empty string is a yank without a reason, so only None means "not yanked".
                yanked=theirs.yanked if ours.yanked is None else ours.yanked,
            )
    versions = dict.fromkeys([*upstream.versions, *versions_of(files.values())])
    page = replace(upstream, files=tuple(files.values()), versions=tuple(versions))
    # Like a yank, a quarantine by either side counts. Upstream's is on the page already.
    if listed.status == QUARANTINED:
        page = replace(page, status=listed.status, status_reason=listed.status_reason)
    return page, left_out, conflicts


def _conflict(ours: Mapping[str, str], theirs: Mapping[str, str]) -> str | None:
    """Return why two files with one name differ; None if no common algorithm shows that."""
    for algorithm in sorted(ours.keys() & theirs.keys(), reverse=True):
        listed, upstream = ours[algorithm].lower(), theirs[algorithm].lower()
        if listed != upstream:
            return f"hash mismatch: followed index {listed[:128]!r}, upstream {upstream[:128]!r}"
    return None


@dataclass(frozen=True, slots=True)
class IndexListing:
    """The page of a followed index, its ETag, and the reasons for its refused files by name."""

    page: Project
    etag: str
    refused: dict[str, str] = field(default_factory=dict)

    @property
    def prefix(self) -> str:
        """The start of the ETag of pages that were merged with this one; upstream's follows."""
        return f"{_MERGED}{quote(self.etag, safe='')}/"


class SavedListings:
    """The last known listings of a followed index, one file for each requested project."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def get(self, name: str) -> IndexListing | None:
        """Return the listing of a project, or None."""
        return self._read(self._path(name))

    def put(self, name: str, listing: IndexListing | None) -> None:
        """Save or remove the listing of a project. A full disk is no error for the client."""
        try:
            if listing is None:
                self._path(name).unlink(missing_ok=True)
            else:
                write_atomically(self._path(name), msgspec.json.encode(listing))
        except OSError as error:
            log.warning("cannot save the followed page of %s: %s", name, error)

    def refused(self) -> dict[str, str]:
        """Return the reasons for all refused files, by file name."""
        listings = filter(None, map(self._read, self._folder.glob("*.json")))
        return dict(sorted(item for listing in listings for item in listing.refused.items()))

    def _path(self, name: str) -> Path:
        return self._folder / f"{hashlib.sha256(name.encode()).hexdigest()[:32]}.json"

    def _read(self, path: Path) -> IndexListing | None:
        try:
            return msgspec.json.decode(path.read_bytes(), type=IndexListing)
        except (OSError, msgspec.MsgspecError):
            return None


class PublisherTimeout:
    """Limits the wait for a publisher, so that an unresponsive one delays one request, not each.

    A page takes several requests in a row, so only silence counts: `seconds` since the time that
    `active_at` returns (`PublishedIndex.active_at`).
    """

    def __init__(
        self, seconds: float, active_at: Callable[[], float] = lambda: float("-inf")
    ) -> None:
        self._seconds = seconds
        self._active_at = active_at
        self._expired_at = float("-inf")
        self.skipped: dict[str, str] = {}
        """The projects whose last page was made without the publisher's, each with the reason."""
        self.to_expire: set[str] = set()
        """Those whose stored page must not stay fresh. `FollowedIndex` takes them from here."""

    @contextlib.asynccontextmanager
    async def __call__(self) -> AsyncIterator[None]:
        """Raises UpstreamUnavailable if the publisher is silent in the block, or was recently."""
        unresponsive = UpstreamUnavailable("the publisher does not respond")
        began, loop = time.monotonic(), asyncio.get_running_loop()
        if began < self._expired_at + BACKOFF and self._active_at() < self._expired_at:
            raise unresponsive

        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            deadline = min(self._active_at() + self._seconds, began + LONGEST_WAIT)
            if (left := deadline - time.monotonic()) > 0:
                timer = loop.call_later(left, check)
            else:
                limit.reschedule(loop.time())

        timer = loop.call_later(self._seconds, check)
        try:
            async with asyncio.timeout(None) as limit:
                try:
                    yield
                finally:
                    timer.cancel()
        except TimeoutError:
            self._expired_at = time.monotonic()
            raise unresponsive from None

    @contextlib.asynccontextmanager
    async def for_page(self, name: str, *, is_patient: bool = False) -> AsyncIterator[None]:
        """Limit the time for reading a page, unless `is_patient`, and note if that fails."""
        try:
            async with contextlib.nullcontext() if is_patient else self():
                yield
        except ProjectNotFound:
            self.skipped.pop(name, None)
            raise
        except (UpstreamUnavailable, UpstreamInvalid) as error:
            self.skipped[name] = error.message
            self.to_expire.add(name)
            if len(self.skipped) > MAX_REMEMBERED:
                del self.skipped[next(iter(self.skipped))]
            raise
        self.skipped.pop(name, None)


class ClosedPages:
    """A PageFetcher: a project comes from the closed `index` if that has it, else from `upstream`.

    The order expresses trust. An unavailable index is not skipped, because an outage must not
    change the source of a project. That includes an index without a known head: any name may be
    one of its projects.

    It notices an outage although the pages are kept here. The node then lists only the files that
    it has, so that installers choose those.

    A project for which `is_closed_for` is false comes from `upstream` in any case.
    """

    def __init__(
        self,
        index: PublishedIndex,
        upstream: PageFetcher,
        timeout: PublisherTimeout,
        is_closed_for: Callable[[str], Awaitable[bool]],
    ) -> None:
        self._is_closed_for = is_closed_for
        self._index = index
        self._upstream = upstream
        self._timeout = timeout

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page. Raises UpstreamUnavailable for a known one whose files are cut off."""
        if not await self._is_closed_for(name):
            return await self._upstream.fetch(name, known)
        try:
            fetched = await self._index.fetch(name, known)
        except ProjectNotFound:
            return await self._upstream.fetch(name, known)
        except DpipError as error:
            if error.context.get("is_listed"):
                # The stored page may be upstream's, from before the index had this project.
                error.context[ONLY_FILES_AT] = SCHEME
            raise
        # An unchanged page may have come from the blocks that are kept here, and says nothing about
        # the publisher. A file that is not stored has to come from there.
        if fetched.project is None and (missing := await self._index.missing_file(name)):
            async with self._timeout():
                await self._index.check_reachable(missing)
        if fetched.project is None:
            return fetched
        why = StepReason(_STEP, "it is in an index that you follow with --only", _HINT)
        return replace(fetched.after(PageStep(Project(name), fetched.project, why)), is_closed=True)

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Return a peer's copy of upstream's page, filtered as upstream's own are.

        Raises UpstreamUnavailable if the project may belong to the index.
        """
        if await self._is_closed_for(name):
            with contextlib.suppress(ProjectNotFound):
                with contextlib.suppress(UpstreamInvalid):
                    await self._index.fetch(name)
                raise UpstreamUnavailable(f"{name!r} comes from a closed index")
        upstream = self._upstream
        return await upstream.filter_page(name, fetched) if is_filtering(upstream) else fetched

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page was filtered by upstream's current rules."""
        return not is_filtering(self._upstream) or self._upstream.is_current(etag)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the names of both sides; a name may appear twice."""
        with contextlib.suppress(NoHead):
            async for entry in self._index.projects():
                yield entry
        async for entry in self._upstream.projects():
            yield entry


class MergedPages:
    """A PageFetcher: `index` merged with `upstream`, which may contain further followed indexes."""

    def __init__(
        self,
        index: PageFetcher,
        upstream: PageFetcher,
        saved: SavedListings,
        catalog: Catalog,
        timeout: PublisherTimeout,
    ) -> None:
        self._index = index
        self._upstream = upstream
        self._saved = saved
        self._catalog = catalog
        self._timeout = timeout

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return the merged page, or that neither side has changed."""
        listing = await self._listing_in_time(name)
        try:
            fetched = await self._upstream.fetch(name, _upstream_validators(known, listing))
        except ProjectDenied:
            raise
        except (ProjectNotFound, UpstreamUnavailable) as error:
            listing = listing or await self._listing_at_any_cost(name, error)
            if isinstance(error, ProjectNotFound):
                # Only the index has this project, so its listing is merged with an empty page.
                fetched = Fetched(Project(name), Validators())
            elif _is_merged_with(known, listing):
                raise  # The cache serves its stored page, as in any outage.
            else:
                # The listing is new, and its releases should not have to wait for upstream.
                fetched = await asyncio.to_thread(self._available, name, listing)
        return await self._merged(name, listing, fetched)

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Treat a page from a peer like one from upstream."""
        if is_filtering(self._upstream):
            fetched = await self._upstream.filter_page(name, fetched)
        return await self._merged(name, await self._listing_in_time(name), fetched)

    def is_current(self, etag: str | None) -> bool:
        """Return whether upstream's part of a page was filtered by the current rules."""
        if etag and etag.startswith(_MERGED):
            etag = upstream_etag(etag)
        return not is_filtering(self._upstream) or self._upstream.is_current(etag)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the names of both sides; a name may appear twice."""
        # A publisher that is down must not take upstream's names away.
        with contextlib.suppress(UpstreamUnavailable, UpstreamInvalid):
            async for entry in self._index.projects():
                yield entry
        async for entry in self._upstream.projects():
            yield entry

    async def _listing_in_time(self, name: str) -> IndexListing | None:
        """Return the page of the index, or the saved one if the publisher is slow or down."""
        try:
            async with self._timeout.for_page(name):
                return await self._listing(name)
        except NoHead:
            # Nothing is known of the index yet, so upstream answers alone.
            return None
        except (UpstreamUnavailable, UpstreamInvalid) as error:
            extra = {"cause": f"followed index: {error.slug}"}
            log.warning("cannot read %s from a followed index: %s", name, error, extra=extra)
            return await asyncio.to_thread(self._saved.get, name)

    async def _listing_at_any_cost(self, name: str, of_upstream: DpipError) -> IndexListing:
        """Wait for the page of the index, as nothing else can help. Else raise upstream's error."""
        try:
            async with self._timeout.for_page(name, is_patient=True):
                listing = await self._listing(name)
        except NoHead as no_head:
            # The index may well have the project, so "not found" alone would mislead.
            of_upstream.message += f"; and {no_head.message}"
            of_upstream.hint, of_upstream.args = no_head.hint, (of_upstream.message,)
            listing = None
        if listing is None:
            raise of_upstream
        return listing

    async def _listing(self, name: str) -> IndexListing | None:
        """Read and save the page of the index; None if it has no such project. Raises NoHead."""
        saved, listing = await asyncio.to_thread(self._saved.get, name), None
        with contextlib.suppress(ProjectNotFound):
            fetched = await self._index.fetch(name, Validators(saved.etag) if saved else None)
            if fetched.project is None:
                return saved
            # They stay refused until a merge with upstream shows that the conflict is gone.
            refused = saved.refused if saved else {}
            listing = IndexListing(fetched.project, fetched.validators.etag or "", refused)
        if listing != saved:
            await asyncio.to_thread(self._saved.put, name, listing)
        return listing

    async def _merged(self, name: str, listing: IndexListing | None, fetched: Fetched) -> Fetched:
        """Merge upstream's answer with a listing, and save which files are refused."""
        if listing is None:
            return fetched
        etag = with_upstream_etag(listing.prefix, fetched.validators.etag)
        validators = Validators(etag, sender=fetched.validators.sender)
        if fetched.project is None:
            # Upstream says "not modified". It was asked that only if the listing is unchanged too.
            return replace(fetched, validators=validators)
        page, left_out, conflicts = merge(listing.page, fetched.project, fetched.left_out)
        refused = {**fetched.conflicts, **conflicts}
        if refused != listing.refused:
            for filename, reason in refused.items():
                log.error("%s is refused: %s", filename, reason)
            await asyncio.to_thread(self._saved.put, name, replace(listing, refused=refused))

        def why(action: FileAction, filename: str) -> StepReason:
            if action is not FileAction.REMOVED:
                verb = "lists" if action is FileAction.ADDED else "has yanked"
                return StepReason(_STEP, f"an index that you follow {verb} it", _HINT)
            return StepReason(_STEP, left_out.get(filename, "its name is listed twice"), _HINT)

        step = PageStep(fetched.project, page, why)
        return replace(
            fetched.after(step), validators=validators, left_out=left_out, conflicts=refused
        )

    def _available(self, name: str, listing: IndexListing) -> Fetched:
        """Return upstream's files on the stored page that this node or the publisher has."""
        record, page = self._catalog.page_record(name), self._catalog.project(name)
        if record is None or record.source != DEFAULT_SOURCE or page is None:
            # No page of upstream is stored. That of a former route must not pass for one.
            return Fetched(
                Project(name), Validators(), listing.refused, stale=True, conflicts=listing.refused
            )
        listed = {file.filename for file in listing.page.files}
        stored = self._catalog.stored_keys(file.sha256 for file in page.files if file.sha256)
        files = tuple(
            file
            for file in page.files
            if (file.filename in listed or file.sha256 in stored)
            # The stored page is a merged one, and files with such URLs were never upstream's.
            and not file.url.startswith(SCHEME)
        )
        hidden = {file.filename for file in page.files} - {file.filename for file in files}
        left_out = dict.fromkeys(hidden, OUTAGE) | listing.refused
        available = replace(page, files=files, versions=(), last_serial=record.serial)
        fetched = Fetched(
            page, Validators(sender=record.sender), left_out, stale=True, conflicts=listing.refused
        )
        return fetched.after(PageStep(page, available, UNAVAILABLE))


def _upstream_validators(
    known: Validators | None, listing: IndexListing | None
) -> Validators | None:
    """Return the validators for upstream; None if its whole page is needed for a new merge."""
    if listing is None:
        # The ETag of a merged page matches none of upstream's.
        return known
    if known is None or not _is_merged_with(known, listing):
        return None
    return Validators(upstream_etag(known.etag or ""), sender=known.sender)


def _is_merged_with(stored: Validators | None, listing: IndexListing) -> bool:
    """Return whether a stored page was merged with this listing, and not with another or none."""
    return stored is not None and (stored.etag or "").startswith(listing.prefix)


def with_upstream_etag(prefix: str, of_upstream: str | None) -> str:
    """Return the ETag of a page that was made from upstream's. `prefix` says with what."""
    return f'{prefix}{quote(of_upstream or "", safe="")}"'


def upstream_etag(etag: str) -> str | None:
    """Return upstream's ETag from a result of `with_upstream_etag`."""
    return unquote(etag.removesuffix('"').rpartition("/")[2]) or None


class MergedFiles(FilesByUrl):
    """A FileFetcher that downloads upstream's files from the publisher if it lists them, too."""

    def __init__(
        self,
        index: FileFetcher,
        upstream: FileFetcher,
        saved: SavedListings,
        timeout: PublisherTimeout,
    ) -> None:
        self._index = index
        self._upstream = upstream
        self._saved = saved
        self._timeout = timeout
        self._tried: set[str] = set()

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return upstream: metadata and ranges cannot be checked against the hash of the file."""
        del url
        return self._upstream

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Open a file at the publisher, or else upstream.

        A second request means that the transfer broke off or had wrong bytes, so it goes to
        upstream first.
        """
        copy = await asyncio.to_thread(self.published_url, url)
        async with contextlib.AsyncExitStack() as stack:
            enter, stream = stack.enter_async_context, None
            if copy is not None and self._is_first_try(copy):
                with contextlib.suppress(DpipError):
                    async with self._timeout():
                        stream = await enter(self._index.open_file(copy, offset=offset))
            if stream is None:
                try:
                    stream = await enter(self._upstream.open_file(url, offset=offset, known=known))
                except DpipError:
                    if copy is None:
                        raise
                    # The publisher is the last hope, so now it gets all the time that it needs.
                    stream = await enter(self._index.open_file(copy, offset=offset))
            yield stream

    async def available(self, project: str, catalog: Catalog) -> set[str]:
        """Return the hashes of a project's files that are not stored, if the publisher answers."""
        listing = await asyncio.to_thread(self._saved.get, project)
        urls = {f.sha256: f.url for f in listing.page.files if f.sha256} if listing else {}
        missing = urls.keys() - await asyncio.to_thread(catalog.stored_keys, urls)
        if missing:
            with contextlib.suppress(DpipError):
                async with self._timeout():
                    # One byte of one file stands for all: it shows that the publisher is there.
                    await self._index.read_tail(urls[min(missing)], 1)
                return missing
        return set()

    def _is_first_try(self, url: str) -> bool:
        is_first = url not in self._tried
        if len(self._tried) >= MAX_REMEMBERED:
            self._tried.clear()
        self._tried.add(url)
        return is_first

    def published_url(self, url: str) -> str | None:
        """Return the publisher's URL for a file of upstream, if it lists the file. Blocks."""
        filename = filename_in(url)
        listing = self._saved.get(project_from_filename(filename) or "")
        if listing is None or url.startswith(SCHEME):
            # The index lacks the project, or the URL is a publisher's already.
            return None
        if filename in listing.refused:
            # The publisher has other bytes under this name.
            return None
        return next((f.url for f in listing.page.files if f.filename == filename), None)
