"""A published index on IPFS as a source of pages and files.

The head is an IPNS record signed by the index's key, so it can come from anywhere: a gateway, a
peer, or the local disk. Everything below the head is addressed by hash. Requests always use the
current head; `refresh_heads.py` looks for a newer one in the background.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar

from dpip.base.errors import DpipError
from dpip.base.units import format_limit
from dpip.features.published import project_page
from dpip.features.published.project_page import SCHEME
from dpip.features.published.tree import JSON_PAGE, PAGE
from dpip.ipfs import unixfs
from dpip.ipfs.errors import (
    ContentMismatch,
    InvalidPath,
    IpfsError,
    NoLink,
    NotFound,
    RateLimited,
    Unavailable,
)
from dpip.ipfs.remote import in_thread
from dpip.simple.client import Fetched, FileStream, Range
from dpip.simple.codecs import HtmlListReader
from dpip.simple.model import ProjectEntry, is_valid_name
from dpip.simple.page import Validators
from dpip.simple.repository import (
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator

    from dpip.base.timeouts import Timeouts
    from dpip.features.published.keep import Replicator
    from dpip.ipfs import CID
    from dpip.ipfs.remote import FetchingBlockstore
    from dpip.simple.model import File


log = logging.getLogger(__name__)
T = TypeVar("T")
THREADS = 64
"""uv downloads 50 files at once, and each of them may wait for a gateway in a thread."""
HEAD_POLL = 0.05
MAX_PROJECTS = 5_000_000
MAX_ROOT_PAGE = 100 * MAX_PROJECTS
"""Bytes. A few blocks can describe a page of any size, which need not name a single project."""

RATE_LIMIT_HINT = "the gateway limits the rate of requests; run the command again in a few minutes"


class NoHead(UpstreamUnavailable):
    """No signed record of a followed index is known yet."""

    slug = "no-index-head"
    default_hint = "run `dpip index refresh --wait`"
    has_general_hint = False


class IndexUnavailable(UpstreamUnavailable):
    """No gateway, peer or IPFS daemon sends the content of a followed index."""

    slug = "index-unavailable"
    default_hint = "name a gateway that has it: `dpip index use INDEX@URL`"
    has_general_hint = False

    @classmethod
    def because(cls, cause: IpfsError, message: str, **details: Any) -> IndexUnavailable:
        """Return the error for a failure of the gateways. `details` are as for any DpipError."""
        if isinstance(cause, RateLimited):
            details["hint"] = RATE_LIMIT_HINT
        return cls(message, **details)


class PublishedIndex:
    """A published index as a PageFetcher and FileFetcher.

    `store` reads missing blocks from the network. `target` returns the current path of the root,
    `/ipfs/…`, or None. `label` names the index in messages. A `replicator` stores the pages that
    are read.
    """

    def __init__(
        self,
        label: str,
        store: FetchingBlockstore,
        target: Callable[[], str | None],
        timeouts: Timeouts,
        replicator: Replicator | None = None,
    ) -> None:
        self.replicator = replicator
        self.label = label
        self._store = store
        self._target = target
        self._timeouts = timeouts
        self.active_at: Callable[[], float] = lambda: float("-inf")
        """Returns when a block last arrived, or a gateway's pause ends, as `time.monotonic`."""
        self.first_search: asyncio.Future[Any] | None = None
        """The first search for a head. Without a head, requests for pages wait for it."""
        self.search_failure: DpipError | None = None
        """Why the last search found no head."""
        self.unreadable: tuple[str, str] | None = None
        """The project that was requested last and the reason, if its page could not be read."""
        self.was_missed = False
        """Whether any stored page may lack this index, as when no head was known."""
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="subscribed")

    async def aclose(self) -> None:
        """Cancel running requests."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def note_search(self, failure: DpipError | None) -> None:
        """Take the result of a search for its head, and try an unreadable page again."""
        self.search_failure = failure
        if failure is not None:
            log.warning("%s", failure, extra={"cause": f"head of {self.label}"})
        if self.unreadable is not None:
            with contextlib.suppress(DpipError):
                await self.fetch(self.unreadable[0])

    def root(self) -> CID:
        """Return the current root directory. Raises NoHead and UpstreamInvalid."""
        target = self._target()
        if target is None:
            if why := self.search_failure:
                raise NoHead(why.message, hint=why.hint, retry_after=0)
            raise NoHead(f"no record is known for the index {self.label}", retry_after=0)
        with _map_errors(UpstreamInvalid):
            cid, segments = unixfs.split(target)
        if segments:
            # Gateways would serve another directory than the one that is read and verified here.
            raise UpstreamInvalid(f"the record of {self.label} points to a path, not to a CID")
        return cid

    async def is_snapshot(self) -> bool:
        """Return whether it is a snapshot that is named by its CID. Raises DpipError."""
        # The publisher of an index with a name could add the list of files, and any project.
        if self.label != str(root := self.root()):
            return False
        return await self._run(lambda: project_page.is_snapshot(self._store, root))

    async def directories(self) -> list[str]:
        """Return the names of all projects, including those that the root page leaves out."""

        def read() -> list[str]:
            links = unixfs.entries(self._store, unixfs.load(self._store, self.root()))
            names = [link.name for link in islice(links, MAX_PROJECTS + 1)]
            if len(names) > MAX_PROJECTS:
                raise UpstreamInvalid(f"the index has more than {MAX_PROJECTS:,} projects")
            return sorted(name for name in names if name != PAGE and is_valid_name(name))

        return await self._run(read)

    async def listed_files(self, name: str) -> list[File]:
        """Return the files on all pages of a project: nodes prefer JSON, pip reads HTML."""

        def read() -> list[File]:
            store = self._store
            folder = project_page.find_project(store, self.root(), name)
            pages = project_page.pages_in(store, folder, name).items()
            return [f for page in pages for f in project_page.decode(store, name, *page).files]

        return await self._run(read)

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a project's page from the current head.

        If the head has the project, an error has `is_listed` in its context.
        """
        if await self._run(self._target) is None:
            try:
                await self._wait_for_head()
            finally:
                self.was_missed = self.was_missed or self._target() is None
        self.unreadable = None
        folder = None
        try:
            root = await self._run(self.root)
            folder = await self._run(lambda: self._find(root, name), missing=ProjectNotFound)
            return await self._run(
                lambda: self._page(root, folder, name, known), missing=UpstreamInvalid
            )
        except (IndexUnavailable, UpstreamInvalid) as error:
            self.unreadable = name, error.message
            error.context["is_listed"] = folder is not None
            raise

    async def missing_file(self, name: str) -> CID | None:
        """Return the CID of one of a project's files that the home lacks, or None."""
        replicator = self.replicator
        return (
            await self._run(lambda: replicator.missing_file(self.root(), name))
            if replicator
            else None
        )

    async def check_reachable(self, cid: CID) -> None:
        """Raise IndexUnavailable if the sources of a block fail; "not found" is an answer."""

        def ask() -> None:
            with contextlib.suppress(NotFound):
                self._store.uncached.size(cid)

        with _map_errors():
            await asyncio.wrap_future(in_thread(ask))

    async def _wait_for_head(self) -> None:
        """Wait for the first head, not for the slowest gateway."""
        search, began = self.first_search, time.monotonic()
        while search and not search.done():
            if time.monotonic() - max(began, self.active_at()) >= self._timeouts.first_head:
                return
            await asyncio.wait([search], timeout=HEAD_POLL)
            if await self._run(self._target) is not None:
                return

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the names on the root page, or those of the directories if there is none."""
        reader = HtmlListReader()
        url = f"{SCHEME}{self.root()}/{PAGE}"
        try:
            _, size = await self._locate(url)
        except FileNotFound:
            # Installers never ask for that page, so an index works without it.
            for name in await self.directories():
                yield ProjectEntry(name)
            return
        if size > MAX_ROOT_PAGE:
            raise UpstreamInvalid(f"{url} is larger than {format_limit(MAX_ROOT_PAGE)}")
        async with self.open_file(url) as listing:
            async for chunk in listing.chunks:
                for entry in reader.feed(chunk):
                    yield entry
        for entry in reader.finish():
            yield entry

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Open a file of the index at `offset`."""
        cid, size = await self._locate(url)
        validators = Validators(etag=f'"{cid}"')
        start = offset if known is None or known.etag in {None, validators.etag} else 0
        chunks = self._chunks(cid, start)
        try:
            yield FileStream(chunks, start, size, validators)
        finally:
            await chunks.aclose()

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small file. Raises UpstreamInvalid if it is larger than `limit`."""
        cid, size = await self._locate(url)
        if size > limit:
            raise UpstreamInvalid(f"{url} is larger than {format_limit(limit)}")
        if self.replicator and url.endswith(".metadata"):
            return await self._run(partial(self.replicator.keep_content, cid))
        return await self._run(lambda: b"".join(self._store.read_file(cid)))

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last bytes of a file."""
        cid, size = await self._locate(url)
        return await self._range(cid, max(0, size - length), size, size)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return a range of a file."""
        cid, size = await self._locate(url)
        return await self._range(cid, offset, min(size, offset + length), size)

    async def _locate(self, url: str) -> tuple[CID, int]:
        """Return the CID and the size of a file."""
        cid = await self._run(lambda: project_page.resolve_url(self._store, url))
        return cid, await self._run(lambda: unixfs.size(self._store, cid))

    async def _range(self, cid: CID, start: int, stop: int, size: int) -> Range:
        data = await self._run(lambda: b"".join(unixfs.read(self._store, cid, start, stop)))
        return Range(data, start, size)

    def _find(self, root: CID, name: str) -> CID:
        if self.replicator is not None:
            return self.replicator.keep_way(root, name)
        return project_page.find_project(self._store, root, name)

    def _page(self, root: CID, folder: CID, name: str, known: Validators | None) -> Fetched:
        if self.replicator is not None:
            self.replicator.keep_pages(root, name)
        # An HTML page need not change with its files: it may have no hashes, and they may be
        # anywhere below the root.
        version = project_page.pages_in(self._store, folder, name).get(JSON_PAGE, root)
        validators = Validators(etag=f'"{version}"')
        if known is not None and known.etag == validators.etag:
            return Fetched(None, validators)
        return Fetched(project_page.read_page(self._store, root, name), validators)

    async def _chunks(self, cid: CID, start: int) -> AsyncGenerator[bytes, None]:
        """Yield a file's bytes."""
        pieces, reading = self._store.read_file(cid, start), threading.Lock()

        def next_piece() -> bytes | None:
            with reading:
                return next(pieces, None)

        def close() -> None:
            # After a cancellation, a thread may still be waiting for the next piece.
            with reading:
                pieces.close()

        try:
            while (piece := await self._run(next_piece)) is not None:
                yield piece
        finally:
            in_thread(close)

    async def _run(self, work: Callable[[], T], *, missing: type[DpipError] = FileNotFound) -> T:
        with _map_errors(missing):
            return await unixfs.run_walk(self._threads, work)


@contextlib.contextmanager
def _map_errors(missing: type[DpipError] = FileNotFound) -> Iterator[None]:
    """Map errors of the block store to those of an index."""
    try:
        yield
    except (InvalidPath, NoLink) as error:
        raise missing(str(error)) from None
    except (NotFound, Unavailable, ContentMismatch) as error:
        message = f"a followed index is unavailable: {error}"
        raise IndexUnavailable.because(error, message, retry_after=0) from None
    except IpfsError as error:
        raise UpstreamInvalid(f"the published index is malformed: {error}") from None
