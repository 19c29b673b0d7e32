"""Compare anybody's published index with upstream: `dpip store verify --index`."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.units import counted
from dpip.cache.configured import ConfiguredIndex
from dpip.features.published.following import reading, refresh_heads
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.features.published.indexes import Subscription
from dpip.ipfs.disk import FileFinding
from dpip.ipfs.remote import in_thread
from dpip.simple.names import normalize
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.checks.scan import Report
from dpip.store.databases import Databases
from dpip.store.stores import saved_index_url

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from dpip.cache.protocols import PageFetcher
    from dpip.settings import Settings
    from dpip.simple.model import File

WORKERS = 6
DISAGREE = "the hashes disagree"


@dataclass(slots=True, kw_only=True)
class IndexComparison(Report):
    """A published index of `total` projects compared with upstream.

    `missing` counts upstream's files of the same projects that the index lacks; `missing_files`
    lists them unless it is None.
    """

    index: str
    root: str
    total: int
    missing_files: list[str] | None = None
    missing: int = 0

    def describe_missing(self) -> list[str]:
        """Return the lines that tell the user which of upstream's files the index lacks."""
        lines = [f"missing: {filename}" for filename in self.missing_files or ()]
        if self.missing:
            lines.append(f"upstream has {counted(self.missing, 'more file')} of these projects")
        return lines

    def add(self, listed: Sequence[File], upstream: Sequence[File]) -> None:
        """Compare the files of a project."""
        ours = dict.fromkeys((file.filename, file.sha256) for file in listed)
        theirs = {file.filename: file.sha256 for file in upstream}
        for name, sha256 in ours:
            hashes = {"index": sha256, "upstream": theirs.get(name)}
            if name not in theirs:
                self.findings.append(FileFinding("extra", name, "not listed upstream", hashes))
            elif theirs[name] is None:
                self.problems.append(f"{name}: upstream gives no SHA-256")
            elif sha256 is None:
                self.problems.append(f"{name}: the index gives no SHA-256")
            elif theirs[name] != sha256:
                self.findings.append(FileFinding("different", name, DISAGREE, hashes))
        self._compare_metadata(listed, upstream)
        yanked = {file.filename for file in upstream if file.yanked is not None}
        for name in sorted(yanked & {file.filename for file in listed if file.yanked is None}):
            self.findings.append(FileFinding("different", name, "only upstream has yanked it"))
        names = {name for name, _ in ours}
        self.projects += 1
        self.files += len(names)
        self.missing += len(theirs.keys() - names)
        if self.missing_files is not None:
            self.missing_files += sorted(theirs.keys() - names)

    def _compare_metadata(self, listed: Sequence[File], upstream: Sequence[File]) -> None:
        """Find forged metadata files, which would add dependencies to a genuine wheel."""
        theirs = _metadata_hashes(upstream)
        expected = {(name, sha256): metadata for name, sha256, metadata in theirs}
        genuine = {(file.filename, file.sha256) for file in upstream if file.sha256}
        for name, sha256, metadata in _metadata_hashes(listed):
            if (name, sha256) not in genuine:
                continue  # The file itself has been reported.
            if (wanted := expected.get((name, sha256))) is None:
                self.problems.append(f"{name}.metadata: upstream gives no SHA-256")
            elif wanted != metadata:
                hashes = {"index": metadata, "upstream": wanted}
                self.findings.append(FileFinding("different", f"{name}.metadata", DISAGREE, hashes))


def _metadata_hashes(files: Iterable[File]) -> set[tuple[str, str | None, str | None]]:
    """Return name, SHA-256 and the metadata's SHA-256 of the files that have a metadata file."""
    return {
        (file.filename, file.sha256, file.core_metadata.get("sha256"))
        for file in files
        if file.core_metadata is not None
    }


async def compare(
    settings: Settings,
    text: str,
    names: Sequence[str],
    *,
    complete: bool,
    progress: Callable[[int, int], object],
) -> IndexComparison:
    """Compare some or all projects at the newest head of an index, without following it."""
    async with contextlib.AsyncExitStack() as stack:
        index = await _open_newest(settings, Subscription.parse(text), stack)
        with Databases(settings.home) as databases:
            routes, url = databases.routes(), saved_index_url(settings, databases.catalog)
        upstream = ConfiguredIndex(settings._replace(index_url=url))
        stack.push_async_callback(upstream.aclose)
        names = names or await index.directories()
        report = IndexComparison(index=index.label, root=str(index.root()), total=len(names))
        report.missing_files = [] if complete else None
        waiting = iter(names)

        async def work() -> None:
            for name in waiting:
                if routes.source_of(normalize(name)) != DEFAULT_SOURCE:
                    report.problems.append(f"{name}: private or routed, so upstream was not asked")
                    continue
                try:
                    report.add(await index.listed_files(name), await upstream_files(upstream, name))
                except DpipError as error:
                    report.problems.append(f"{name}: {error.message}")
                progress(report.total, report.projects)

        await asyncio.gather(*(work() for _ in range(WORKERS)))
    report.findings.sort(key=lambda one: one.name)
    return report


async def _open_newest(
    settings: Settings, wanted: Subscription, stack: contextlib.AsyncExitStack
) -> PublishedIndex:
    """Open an index at its newest head. It stays at that head, whatever is published later."""
    if not wanted.gateways:
        followed = [
            one for one in map(Subscription.parse, settings.followed_indexes) if one.is_same(wanted)
        ]
        wanted = replace(wanted, gateways=followed[0].gateways if followed else ())
    wanted = refresh_heads.with_key(settings, wanted)
    settings = settings._replace(followed_indexes=(str(wanted),))
    failures = await asyncio.wrap_future(in_thread(partial(refresh_heads.refresh, settings)))
    path = wanted.path(settings.home)
    blocks = stack.enter_context(reading.opened(settings, wanted.label))
    index = PublishedIndex(wanted.label, blocks, lambda: path, settings.timeouts)
    await index.note_search(failures.get(wanted.label))
    stack.push_async_callback(index.aclose)
    return index


async def upstream_files(upstream: PageFetcher, name: str) -> Sequence[File]:
    """Return the files on the page of a project; none if there is no such project."""
    try:
        page = (await upstream.fetch(name)).project
    except ProjectNotFound:
        return ()
    return page.files if page else ()
