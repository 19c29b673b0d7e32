"""Fact fetcher: gives the solver facts from the cache, and fetches the others in parallel.

The solver's thread reads facts that are in memory or in the cache. For missing ones it returns a
`FactRequest`; `fetch` starts all its requests at once and waits for a fact that the solver needs.
Prefetching continues in the background: the order in which facts arrive affects how long a run
takes, but not its result.

Three rules keep it so:

* A fact never changes. If the cache and a worker both bring one, the first stays.
* A failed request is remembered, and raised only if the solver needs that fact. A prediction may
  ask for a project that the solution does without, and its failure must not end the run.
* Of several failures, the one that the solver has asked for first is raised.

A worker that has brought a fact also starts the requests that will probably follow from it
(`FollowUp`): from a page to the metadata of its best version, and from there to the pages of its
requirements. So the requests run ahead through the graph while the solver is busy.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from dpip.base.errors import DpipError
from dpip.base.threads.workers import WorkerPool
from dpip.resolver.errors import CannotWrite, LoginNeeded
from dpip.resolver.names import version
from dpip.resolver.search.facts import Dependencies, ProjectPage, split_page_key
from dpip.resolver.search.requirement_chain import PROJECT_KEY
from dpip.simple.names import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable, Sequence

    from dpip.resolver.fetch.project_pages import ProjectPages
    from dpip.resolver.metadata.direct_url import DirectUrlReader
    from dpip.resolver.metadata.sources import MetadataReader
    from dpip.resolver.search.facts import (
        CandidateFile,
        DirectReference,
        FactRequest,
        FollowUp,
        UnavailableFact,
    )
    from dpip.simple.model import DroppedFile


Fact = TypeVar("Fact")

MAX_CONCURRENT = 50
"""Limit of concurrent requests."""
BATCH_DELAY = 0.002
"""Seconds to wait for further facts before the solver runs again, which takes about as long."""


class FactFetcher:
    """The `Facts` of one run, read by one thread and written by many.

    `direct_urls` returns the reader of direct references, which is slow to import. `progress` is
    called with the numbers of facts requested and received.
    """

    def __init__(
        self,
        pages: ProjectPages,
        metadata: MetadataReader,
        direct_urls: Callable[[], DirectUrlReader],
        progress: Callable[[int, int], Any],
    ) -> None:
        self._pages = pages
        self._metadata = metadata
        self._direct_urls = direct_urls
        self._workers = WorkerPool(MAX_CONCURRENT)
        self._progress = progress
        self._facts: dict[Hashable, Any] = {}
        """By ("page", name), ("file", URL) or ("direct", URL), as in the next three."""
        self._failed: dict[Hashable, DpipError] = {}
        self._pending: set[Hashable] = set()
        self._checked_cache: set[Hashable] = set()
        self._changed = threading.Condition()

    def close(self) -> None:
        """Stop fetching."""
        self._workers.close()

    def project(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return the page of a normalized project name, if it was fetched or is cached."""
        return self._lookup(("page", name), lambda: self._pages.cached(name))

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        """Return the dependencies of a listed file, if they were fetched or are cached."""
        return self._lookup(("file", file.url), lambda: self._metadata.cached(file))

    def direct(self, url: str) -> DirectReference | UnavailableFact | None:
        """Return the package that a direct reference points to, if it was read."""
        # No cache is asked: what is in a folder or at a URL can change at any time.
        return self._facts.get(("direct", url))

    def prefetch(self, names: Iterable[str]) -> None:
        """Start to fetch pages that will be needed."""
        for name in names:
            if self.project(name) is None:
                self._fetch_page(name)

    def records(self) -> list[Dependencies]:
        """Return all dependency records fetched so far, newest versions first."""
        with self._changed:
            records = [each for each in self._facts.values() if isinstance(each, Dependencies)]
        return sorted(records, key=lambda each: version(each.version), reverse=True)

    def dropped_files(self) -> dict[str, list[DroppedFile]]:
        """Return what was dropped from the pages fetched so far, by project."""
        dropped: dict[str, list[DroppedFile]] = {}
        with self._changed:
            for fact in self._facts.values():
                if isinstance(fact, ProjectPage) and fact.dropped:
                    dropped.setdefault(fact.name, []).extend(fact.dropped)
        return dropped

    def fetch(self, request: FactRequest, timeout: float | None = None) -> None:
        """Fetch facts; return when any of them, `request.ahead` aside, has arrived or time is up.

        The solver then runs again: it may get further, and its next requests are sent while the
        rest of this round is still pending. Raises the error of the first request that failed,
        in the order of the request, unless that is only a guess.
        """
        guesses = {(kind, each) for kind in ("page", "file") for each in request.guesses}
        with self._changed:
            given_up = {each for kind, each in guesses if (kind, each) in self._failed}
        pages = [name for name in request.projects if name not in given_up]
        files = [file for file in request.metadata if file.url not in given_up]
        needed = [self._fetch_direct(each.url) for each in request.direct]
        needed += [self._fetch_page(name, request.follow_up) for name in pages]
        needed += [self._fetch_file(file, request.follow_up) for file in files]
        # These are guesses, so they are neither waited for nor followed further.
        for file in request.ahead:
            self._fetch_file(file)
        if timeout is None:
            self._wait_for_short_queue()
        self._wait_for_any(needed, timeout)
        with self._changed:
            if any(isinstance(self._failed.get(key), LoginNeeded) for key in needed):
                # Any other fact may lead to a page which proves that the index needs no login. So
                # the solver goes on, and asks again, until it gets no further.
                self._changed.wait_for(lambda: not self._count_pending(needed), timeout)
                if any(key in self._facts for key in needed):
                    return
            for key in needed:
                if key in self._failed and key not in guesses:
                    raise self._failed[key]

    def _fetch_page(self, name: str, follow_up: FollowUp | None = None) -> Hashable:
        def then(_page: Any) -> None:
            file = follow_up.next_file(name) if follow_up else None
            if file is not None:
                self._fetch_file(file, follow_up)

        project, _index = split_page_key(name)
        return self._start(("page", name), lambda: self._pages.project(name), project, then)

    def _fetch_file(self, file: CandidateFile, follow_up: FollowUp | None = None) -> Hashable:
        def then(record: Any) -> None:
            for name in follow_up.next_projects(record) if follow_up else ():
                self._fetch_page(name, follow_up)

        read = partial(self._metadata.read, file)
        project = project_from_filename(file.filename) or ""
        return self._start(("file", file.url), read, project, then)

    def _fetch_direct(self, url: str) -> Hashable:
        return self._start(("direct", url), partial(self._direct_urls().read, url))

    def _lookup(self, key: Hashable, load: Callable[[], Fact]) -> Fact | None:
        """Return a fact from memory, else from the cache through `load`, else None."""
        fact: Fact | None = self._facts.get(key)
        if fact is None and key not in self._checked_cache:
            # The cache is read once: facts that arrive later are added to `_facts`.
            self._checked_cache.add(key)
            fact = load()
            if fact is not None:
                # A worker may have brought it meanwhile; then that one counts.
                with self._changed:
                    fact = self._facts.setdefault(key, fact)
        return fact

    def _start(
        self,
        key: Hashable,
        read: Callable[[], Any],
        project: str = "",
        then: Callable[[Any], None] = lambda _found: None,
    ) -> Hashable:
        """Run `read` in a worker thread, which then calls `then` with the result.

        Returns `key`. Nothing is started for a fact that is known or on its way: the solver names
        it again in each round until it is there.
        """
        with self._changed:
            if key in self._facts or key in self._pending:
                return key
            self._pending.add(key)
            self._failed.pop(key, None)
        self._workers.submit(lambda: self._run(key, read, project, then))
        return key

    def _run(
        self,
        key: Hashable,
        read: Callable[[], Any],
        project: str,
        then: Callable[[Any], None],
    ) -> None:
        try:
            fact = read()
        except DpipError as error:
            # With this name, the message can say what has required the project
            # (`requirement_chain.py`).
            if project:
                error.context[PROJECT_KEY] = project
            self._finish(key, None, error)
        except OSError as error:
            # Errors of the network are DpipErrors already. This one is from the disk.
            self._finish(key, None, CannotWrite.because(error))
        except BaseException as error:  # noqa: BLE001 - re-raised in the waiting thread
            # Otherwise the fact would stay pending, and the solver would wait for ever.
            self._finish(key, None, _WorkerCrashed(error))
        else:
            self._finish(key, fact, None)
            # The solver will meet the same error and report it with its context.
            with suppress(DpipError):
                then(fact)

    def _finish(self, key: Hashable, fact: Any, error: DpipError | None) -> None:
        with self._changed:
            self._pending.discard(key)
            if error is None:
                self._facts.setdefault(key, fact)
            else:
                self._failed[key] = error
            self._changed.notify_all()

    def _wait_for_short_queue(self) -> None:
        """Wait while the workers have plenty to do, unless a request fails.

        Further requests would only queue, and each run of the solver looks at all that is missing.
        """
        with self._changed:
            failures = len(self._failed)
            while len(self._pending) > 2 * MAX_CONCURRENT and len(self._failed) == failures:
                self._changed.wait()
                self._progress(len(self._facts) + len(self._pending), len(self._facts))

    def _wait_for_any(self, needed: Sequence[Hashable], timeout: float | None) -> None:
        """Wait for one of `needed`, and a moment longer for others that arrive together with it."""
        with self._changed:
            # Every fact that arrives wakes this thread, also one that was only prefetched. One of
            # `needed` may even have arrived since the solver ran, and then there is no wait.
            while needed and self._count_pending(needed) == len(needed):
                if not self._changed.wait(timeout):
                    return  # Only the search for hints has a time-out, and goes without the fact.
            # Responses to one round come close together. Without this, the solver would run again
            # for each of them.
            self._changed.wait_for(lambda: not self._count_pending(needed), timeout=BATCH_DELAY)
            self._progress(len(self._facts) + len(self._pending), len(self._facts))

    def _count_pending(self, keys: Iterable[Hashable]) -> int:
        return sum(key in self._pending for key in keys)


class _WorkerCrashed(DpipError):
    """Stands for an unexpected exception of a worker thread in the waiting thread."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(f"{type(error).__name__}: {error}")
        self.__cause__ = error
