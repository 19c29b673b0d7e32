"""`dpip store verify`: scan a home for damage, then compare its pages with upstream if asked to."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from itertools import islice
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.configured import ConfiguredIndex
from dpip.features.mirror import mirror
from dpip.features.mirror.rules.filtered_source import FilteredPages
from dpip.features.mirror.sync.due import SyncItem
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.features.mirror.verify.differences import differences
from dpip.home import Home
from dpip.ipfs.disk import INDEX, FileFinding
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.totals import totals
from dpip.store.content_store import open_blocks, opened
from dpip.store.databases import Databases
from dpip.store.owner_files import OwnerFiles
from dpip.store.scan import Report, Run, Scan, archives_of, forget_run
from dpip.store.stores import saved_index_url

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from dpip.cache.protocols import PageFetcher
    from dpip.settings import Settings
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog

AT_ONCE = 6
BATCH = 24
"""Projects between two checkpoints."""


@dataclass(frozen=True, slots=True)
class Options:
    """What to check: the projects `names`, else all. `share` of the archives are hashed."""

    names: tuple[str, ...] = ()
    share: float = 1.0
    repair: bool = False
    upstream: bool = False


def verify(
    settings: Settings,
    options: Options,
    *,
    restart: bool = False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
    block_progress: Callable[[int, int], object] = lambda *_: None,
) -> Report:
    """Check a home. An interrupted run over all projects is resumed, unless `restart`.

    `block_progress` counts the bytes of blocks; then `progress` counts archives and projects.
    Raises UsageError, and the errors of opening a home.
    """
    with Databases(settings.home) as databases:
        catalog = databases.catalog
        settings = settings._replace(index_url=saved_index_url(settings, catalog))
        counts = totals(catalog)
        total = counts["archives"] + counts["pages"] * options.upstream
        if options.names:
            total = sum(
                len(archives_of(catalog, name)) + options.upstream for name in options.names
            )
        # Only a digest is saved, because the URL may have credentials.
        question = repr((options, settings.index_url, settings.offline))
        key = None if options.names else sha256(question.encode()).hexdigest()
        if restart:
            forget_run(catalog)
        run = Run(
            catalog, key, lambda done, name: progress(total, done.archives + done.projects, name)
        )
        report = run.state.report
        if options.repair:
            report.findings += _repair_block_index(settings.home)
        with opened(settings.home) as contents:
            scan = Scan(
                databases,
                contents,
                run,
                share=options.share,
                repair=options.repair,
                on_discard=partial(_queue_for_sync, databases),
            )
            if options.names:
                scan.projects(options.names)
            else:
                scan.everything(block_progress)
        if options.upstream:
            asyncio.run(_Comparison(settings, databases, options, run).run())
        if not options.names:
            report.findings += _unlisted_archives(databases) if options.upstream else ()
            forget_run(catalog)
    return report


def _queue_for_sync(databases: Databases, sha256: str) -> None:
    """Have the next sync of a mirror download an archive again, though its page is unchanged."""
    if databases.home.mirror_config.is_file():
        catalog = databases.catalog
        projects = sorted({file.project for file in catalog.files_with_hash(sha256)})
        SyncQueue(catalog).add(list(map(SyncItem, projects)), time.time()).result()


def _repair_block_index(home: Path) -> Iterator[FileFinding]:
    blocks, remade = open_blocks(home)
    blocks.close()
    if remade:
        yield FileFinding("damaged-index", INDEX, "rebuilt from packs and journal", repaired=True)


def _unlisted_archives(databases: Databases) -> Iterator[FileFinding]:
    """Yield the stored archives that no page lists or listed, except uploads and the owner's."""
    catalog = databases.catalog
    ours = {*databases.state.listed_upload_hashes(), *OwnerFiles(databases.home.root)}
    for archive in catalog.archives():
        if archive.sha256 not in ours and not catalog.is_known(archive.sha256):
            why = "stored, but no page lists it"
            yield FileFinding("extra", archive.filename, why, {"store": archive.sha256})


class _Comparison:
    """Compares the pages of the node's own index with upstream."""

    def __init__(
        self, settings: Settings, databases: Databases, options: Options, run: Run
    ) -> None:
        self._catalog = catalog = databases.catalog
        self._upstream = upstream = ConfiguredIndex(settings)
        self._pages: PageFetcher = upstream
        self._routes = databases.routes()
        self._whole = Home(settings.home).mirror_config.is_file()
        self._options = options
        self._run = run
        self._report = run.state.report
        self._slots = asyncio.Semaphore(AT_ONCE)
        if self._whole:
            scope = mirror.LiveScope(settings.home, SyncQueue(catalog))
            self._pages = FilteredPages(upstream, scope, catalog)

    async def run(self) -> None:
        """Compare projects in parallel, and add the results to the report."""
        state = self._run.state
        names = iter(self._options.names or _stored(self._catalog, state.last_project))
        async with contextlib.aclosing(self._upstream):
            while batch := list(islice(names, BATCH)):
                for found in await asyncio.gather(*map(self._project, batch)):
                    self._report.findings += found
                state.last_project = batch[-1]
                self._run.advance(batch[-1])

    async def _project(self, name: str) -> list[FileFinding]:
        async with self._slots:
            ours = self._catalog.project(name)
            if ours is None and self._catalog.indexes(name):
                self._report.problems.append(f"{name}: not compared: it is from an extra index")
                return []
            asked, theirs = await self._upstreams(name)
            if ours is None and theirs is None:
                return []
            files = self._catalog.files(name)
            keys = self._catalog.stored_keys(file.key for file in files)
            stored = {file.filename: file.sha256 or "" for file in files if file.key in keys}
            self._report.projects += 1
            self._report.files += len(files)
            return list(differences(ours, theirs, stored, asked=asked, whole=self._whole))

    async def _upstreams(self, name: str) -> tuple[bool, Project | None]:
        """Return whether upstream was asked, and its page of a project."""
        if self._routes.source_of(name) != DEFAULT_SOURCE:
            return False, None
        try:
            return True, (await self._pages.fetch(name)).project
        except ProjectNotFound:
            return True, None
        except DpipError as error:
            self._report.problems.append(f"{name}: cannot read from upstream: {error.message}")
            return False, None


def _stored(catalog: Catalog, last: str) -> Iterator[str]:
    while rows := catalog.page_names(after=last):
        yield from (name for name, _, _ in rows)
        last = rows[-1][0]
