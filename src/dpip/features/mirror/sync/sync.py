"""Sync a mirror with its upstream: plan, then update project by project.

A project is done when its page and all its files are stored. If the sync is interrupted, the next
one continues with the remaining projects and partial downloads. An upstream error only fails one
project, which is retried later; only local errors (disk full, permissions) stop the sync.
If upstream asks for a pause, the sync waits and repeats the request; if that takes too long, the
rest is left to the next sync.

`plan.py` puts the projects that have changed into a queue on disk (`queue.py`). For each, `Sync`
then

1. requests the page, and stores it if `due.py` finds it plausible;
2. downloads the files on the stored page, with the node's one downloader, so they may come from
   peers;
3. marks the project as done, or as failed with a time for the next attempt.

At the end, projects that have lost a stored file go through these steps again.

The steps return the reason for a failure as text, which is empty after a success.
"""

from __future__ import annotations

import asyncio
from asyncio import FIRST_COMPLETED
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.pauses import Patience
from dpip.cache.pages.storing import store_page
from dpip.features.mirror.mirrored_pages import MirroredPages
from dpip.features.mirror.rules.scope import UNRESOLVED
from dpip.features.mirror.sync.changes import describe_change
from dpip.features.mirror.sync.due import PageSummary, is_absence_confirmed, judge_page, retry_delay
from dpip.features.mirror.sync.plan import (
    apply_changed_rules,
    apply_changed_upstream,
    queue_changes,
    queue_new_names,
    selectable_projects,
)
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.simple.answers import LOGIN_HINT
from dpip.simple.client import bypasses_caches, patiently
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    HostBusy,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import QUARANTINED
from dpip.store.checks.soundness import hash_archive

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence

    from dpip.archives import ArchiveStore
    from dpip.cache.configured import ConfiguredIndex
    from dpip.cache.files.downloads import Downloader
    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.features.mirror.sync.due import FollowedProject
    from dpip.simple.client import Fetched
    from dpip.simple.model import File
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

NAMED_CHANGES = 20


@dataclass(frozen=True, slots=True)
class SyncLimits:
    """Concurrency and waiting times. Times are in seconds.

    `workers` is the number of parallel projects, and of parallel downloads. `max_wait` is how long
    a sync waits for the retry of a failed project. `recheck` is the time between checks of a
    project if upstream's project list has no serials.
    """

    workers: int = 6
    max_wait: float = 8.0
    recheck: float = 0.0


@dataclass(slots=True)
class SyncRound:
    """Progress of a sync; `bytes` is the size of downloaded files.

    `from_peers` counts files that came from peers, `bytes_saved` the traffic saved by that.
    """

    planned: int = 0
    done: int = 0
    failed: int = 0
    files: int = 0
    bytes: int = 0
    from_peers: int = 0
    bytes_saved: int = 0
    problems: list[str] = field(default_factory=list)
    """Errors other than those of projects, such as unresolvable dependencies."""
    changed: int = 0
    """Projects whose files differ now."""
    changes: list[str] = field(default_factory=list)
    """What has happened to the first of these, such as "lamp: added 2.0, removed 1.0"."""


class Sync:
    """Syncs with one upstream. `now` returns seconds since the epoch.

    `is_own` returns whether a project may come from this upstream (private ones may not).

    `origin` is the index itself, without peers and followed indexes. A stored file that is
    `owner_only` joins the mirror only if that index sends it again, because a public page can list
    the hash of any file.
    """

    def __init__(
        self,
        *,
        upstream: PageFetcher,
        scope: MirrorScope,
        is_own: Callable[[str], bool],
        catalog: Catalog,
        archives: ArchiveStore,
        downloader: Downloader,
        now: Callable[[], float],
        limits: SyncLimits | None = None,
        owner_only: Container[str] = (),
        origin: ConfiguredIndex | None = None,
    ) -> None:
        self._owner_only = owner_only
        self._origin = origin
        self._scope = scope
        self._is_own = is_own
        self._unfiltered = upstream
        self._upstream = MirroredPages(upstream, lambda: scope, catalog)
        self._catalog = catalog
        self._queue = SyncQueue(catalog)
        self._archives = archives
        self._downloader = downloader
        self._now = now
        self._limits = limits or SyncLimits()
        # For all projects together: one alone may have thousands of files.
        self._files = asyncio.Semaphore(self._limits.workers)
        self._is_list_empty = self._has_got_page = False
        self.round = SyncRound()
        self.notes: list[str] = []
        """Messages for the user that nobody has taken yet."""
        self._patience = Patience(self.notes.append)

    async def run(self) -> SyncRound:
        """Plan, and update until nothing is due. Raises errors that stop the whole sync."""
        await patiently(self.plan, self._patience)
        try:
            await self.work()
            await self._replace_lost_files()
        except HostBusy as busy:
            self.round.problems.append(f"{busy.message}; the next sync continues")
        # They store attestations, for example, and the node may be stopped right after the sync.
        await self._downloader.wait_for_follow_ups()
        return self.round

    async def plan(self) -> None:
        """Queue projects that changed upstream, or because of new rules."""
        await apply_changed_rules(self._catalog, self._scope, self._now())
        if self._origin is not None:
            await apply_changed_upstream(self._catalog, self._origin.root, self._now())
        named = filter(self._is_mirrored, self._scope.names)
        await queue_new_names(self._catalog, named, self._now())
        try:
            self._is_list_empty = not await queue_changes(
                self._catalog,
                selectable_projects(self._unfiltered, self._scope),
                self._is_mirrored,
                now=self._now(),
                recheck=self._limits.recheck,
            )
            if self._is_list_empty and self._scope.needs_list:
                await self._require_list()
        except (UpstreamUnavailable, UpstreamInvalid) as error:
            if self._origin is not None:
                self._origin.health.note_doubt(error)
            raise
        self.round.planned = (await asyncio.to_thread(self._queue.counts))["due"]

    async def _require_list(self) -> None:
        """Raise UpstreamInvalid if upstream has a web page in place of its list of projects."""
        if self._origin is not None and not await (await self._origin.client()).lists_projects():
            message = f"{self._origin.url} lists no project of this mirror, and may be a notice"
            raise UpstreamInvalid(message)

    def _is_mirrored(self, name: str) -> bool:
        return self._is_own(name) and self._scope.excludes(name) is None

    # Working

    async def work(self) -> None:
        """Update due projects until none is left, or all must wait for a retry."""
        running: dict[str, asyncio.Task[None]] = {}
        workers = self._limits.workers
        try:
            while True:
                # Running projects stay due until they are done, so they are among these.
                for one in self._queue.due(self._now(), workers):
                    if one.name not in running and len(running) < workers:
                        running[one.name] = asyncio.create_task(self._project(one), name=one.name)
                if running:
                    done, _ = await asyncio.wait(running.values(), return_when=FIRST_COMPLETED)
                    for task in done:
                        del running[task.get_name()]
                        task.result()  # raises the errors that stop the whole sync
                elif not await self._wait():
                    return
        finally:
            for task in running.values():
                task.cancel()
            await asyncio.gather(*running.values(), return_exceptions=True)

    async def _replace_lost_files(self) -> None:
        """Update the projects whose files were removed, as by `store gc` or by a repair.

        That may have happened before or during this sync, and upstream's serials do not show it.
        """
        if projects := await asyncio.to_thread(self._queue.incomplete):
            await asyncio.wrap_future(self._queue.add(projects, self._now()))
            self.round.planned += len(projects)
            await self.work()

    async def _wait(self) -> bool:
        """Wait for the next retry; return False if it is too far away."""
        next_due = self._queue.next_due()
        # The failed projects stay in the queue, for the next sync.
        if next_due is None or next_due - self._now() > self._limits.max_wait:
            return False
        await asyncio.sleep(max(0.0, next_due - self._now()))
        return True

    async def _project(self, one: FollowedProject) -> None:
        """Update one project, and record in the queue whether that has worked."""
        if not self._is_mirrored(one.name):
            # It has got another source or has been excluded since it was queued.
            await asyncio.wrap_future(self._queue.remove(one.name))
            return
        try:
            problem = await self._page(one) or await self._all_files(one.name)
        except HostBusy as busy:
            # Perhaps only this project is refused, so the next sync starts with the others.
            await self._note_failure(one, busy.message)
            raise
        except DpipError as error:
            # A full disk, say. Every other project would fail in the same way.
            if error.side == "ours":
                raise
            problem = error.message
            if isinstance(error, AccessDenied | ProjectNotFound) and error.is_hidden:
                problem += f" ({LOGIN_HINT}; if the project was deleted, add it to `deny`)"
        if problem:
            await self._note_failure(one, problem)
        else:
            self.round.done += 1
            await asyncio.wrap_future(self._queue.mark_done(one.name, self._now()))

    async def _note_failure(self, one: FollowedProject, problem: str) -> None:
        self.round.failed += 1
        failures = one.failures + 1
        again = self._now() + retry_delay(failures)
        await asyncio.wrap_future(self._queue.mark_failed(one.name, failures, again, problem))

    async def _page(self, one: FollowedProject) -> str:
        """Update a page; return why it must be requested again, or an empty string."""
        record, known, before = self._page_of_upstream(one.name), None, None
        if record is not None:
            known = record.validators
            stored = await asyncio.to_thread(self._catalog.project, one.name)
            before = PageSummary(record.serial, empty=not (stored and stored.files))
        try:
            fetched = await self._fetch_page(one, known)
        except ProjectNotFound:
            return await self._missing_page(one, is_stored=record is not None)
        self._has_got_page = True
        page, now = fetched.project, self._now()
        if page is None:
            if before is None or record is None:
                raise UpstreamInvalid(f"upstream answers 304 for {one.name!r}, which is not stored")
            await asyncio.wrap_future(self._catalog.confirm_page(record, now))
            # "Not modified" can be outdated too, if the project list has a newer serial.
            return judge_page(before, before, one.serial, one.failures).problem
        # A page without files may be a fault of upstream. It is none if the mirror's rules have
        # removed them all, or if the project is in quarantine.
        blank = not page.files and not fetched.left_out and page.status != QUARANTINED
        answer = PageSummary(page.last_serial, empty=blank)
        judgement = judge_page(before, answer, one.serial, one.failures)
        if judgement.accept:
            await self._note_change(one.name, page.files)
            if waiting := [name for name, why in fetched.left_out.items() if why == UNRESOLVED]:
                self.notes.append(
                    f"{max(waiting)} is left out, because {UNRESOLVED}: it has no solution"
                    f" (see `dpip resolve`), is withheld, or is newer than this sync"
                )
            await store_page(self._catalog, one.name, fetched, now=now)
        return judgement.problem

    async def _fetch_page(self, project: FollowedProject, known: Validators | None) -> Fetched:
        # A project leaves the list when it is deleted or quarantined, and a cache on the way may
        # still have its old page.
        before = bypasses_caches.set(not project.listed)
        try:
            fetch = partial(self._upstream.fetch, project.name, known)
            return await patiently(fetch, self._patience)
        finally:
            bypasses_caches.reset(before)

    async def _missing_page(self, project: FollowedProject, *, is_stored: bool) -> str:
        """Remove a project that upstream does not have; return why it must be asked for again."""
        if is_stored and self._is_list_empty and self._catalog.file_urls(project.name):
            # An index that has lost its data must not empty its mirror.
            return "its page is missing, and upstream lists no project of this mirror"
        if is_stored and not await self._shows_anything():
            return "its page is missing, and upstream has shown no other page, and no list"
        # Upstream caches its list and its pages apart, so they can contradict each other for a
        # while. One 404 must not delete a project from the mirror.
        # Without a serial, the name may come from the rules alone, and be a typo.
        existed = is_stored or project.serial is not None
        if not is_absence_confirmed(
            listed=project.listed, existed=existed, failures=project.failures
        ):
            return "upstream lists the project, but its page is missing"
        await self._note_change(project.name, ())
        absent = PageRecord(project.name, self._now(), absent=True)
        await asyncio.wrap_future(self._catalog.put_absence(absent))
        if not project.listed:
            # If the list or the rules name it, the next sync follows it again.
            await asyncio.wrap_future(self._queue.remove(project.name))
        return ""

    async def _shows_anything(self) -> bool:
        """Return whether upstream has sent a page to this sync, or has a list of projects."""
        if self._has_got_page or self._origin is None:
            return True
        try:
            return await (await self._origin.client()).lists_projects()
        except (FileNotFound, AccessDenied):
            return False

    async def _note_change(self, name: str, files: Sequence[File]) -> None:
        def describe() -> str:
            stored = self._catalog.project(name)
            return describe_change(name, stored.files if stored else (), files)

        # In a thread, because it decodes and compares a page that may have thousands of files.
        if change := await asyncio.to_thread(describe):
            self.round.changed += 1
            if len(self.round.changes) < NAMED_CHANGES:
                self.round.changes.append(change)

    def _page_of_upstream(self, name: str) -> PageRecord | None:
        """Return a stored page that can be compared with upstream's, by ETag and serial."""
        record = self._catalog.page_record(name)
        # The name may have had a route to another source, or have been private.
        if record is None or record.absent or record.source != DEFAULT_SOURCE:
            return None
        # The mirror may have been given another upstream since.
        return record if record.is_from(self._origin.root if self._origin else "") else None

    async def _all_files(self, name: str) -> str:
        """Store all files of a project; return an error message or an empty string."""
        record = self._catalog.page_record(name)
        if record is None or record.absent or record.status == QUARANTINED:
            return ""
        # In a thread: a project may have thousands of files, and the node has to go on answering.
        wanted = await asyncio.to_thread(self._wanted_files, name)
        tasks = [asyncio.create_task(self._file(*each)) for each in wanted]
        try:
            outcomes = await asyncio.gather(*tasks)
        finally:
            # After an error that ends the sync, the other files must not go on without it.
            for task in tasks:
                task.cancel()
        return next(filter(None, outcomes), "")

    def _wanted_files(self, name: str) -> list[tuple[FileRecord, bool]]:
        """Return the files to fetch, each with whether it is stored for the owner alone."""
        files = self._catalog.files(name)
        stored = self._catalog.stored_keys(file.sha256 for file in files if file.sha256)
        # The owner has got such bytes from another index. They must come once more from upstream
        # itself, not from a peer, before everybody may have them.
        marked = ((file, (file.sha256 or "") in self._owner_only) for file in files)
        return [
            (file, is_owners)
            for file, is_owners in marked
            if is_owners or file.sha256 not in stored
        ]

    async def _file(self, file: FileRecord, is_owners: bool) -> str:
        """Store one file; return an error message or an empty string."""
        if is_owners and not file.url.startswith(("http://", "https://")):
            # A followed index may take it from this home's own blocks, which proves nothing.
            return f"{file.filename}: only the owner may read it"
        async with self._files:
            if not is_owners and await self._recover(file):
                return ""
            origin = self._origin if is_owners else None
            fetch = partial(self._downloader.fetch, file, origin=origin, shareable=not is_owners)
            try:
                whole = await patiently(lambda: fetch().wait_finished(), self._patience)
            except DpipError as error:
                if error.side == "ours" or isinstance(error, HostBusy):
                    raise
                return f"{file.filename}: {error.message}"
        self.round.files += 1
        self.round.bytes += whole.size
        return ""

    async def _recover(self, file: FileRecord) -> bool:
        """Record a file that an interrupted sync has only stored; return whether there was one."""
        stored = self._archives.find(file.sha256 or "", file.filename)
        if stored is None:
            return False
        try:
            sha256, cid = await asyncio.to_thread(hash_archive, stored)
        except OSError:
            return False
        # Its name alone proves nothing. A damaged file is downloaded again.
        if sha256 != file.sha256:
            return False
        record = ArchiveRecord(
            sha256=sha256,
            filename=file.filename,
            size=stored.size,
            cid=cid,
            origin="disk",
            stored_at=self._now(),
        )
        await asyncio.wrap_future(self._catalog.put_archive(record, file))
        return True
