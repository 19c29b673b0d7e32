"""Import of packages from another index, as private packages.

A name has one source, so a project moves in one step: its files are collected and verified in the
home's scratch folder, and only then does the node list all of them together
(`PrivateUploads.accept_project`). Until then the name keeps its old source.

An interrupted import is resumed by running it again. Files that are listed are skipped.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable, NotRunning, UsageError
from dpip.base.files.digest import hash_of
from dpip.base.system.files import remove
from dpip.base.threads.storage import to_storage_thread
from dpip.base.times import parse_time
from dpip.features.private.import_source import CHECK_URL
from dpip.features.private.packages import ImportedFile, PrivatePackages, format_time
from dpip.home import disk_errors
from dpip.simple.filenames import is_distribution_of, release_key
from dpip.simple.repository import AccessDenied, UpstreamInvalid, UpstreamUnavailable
from dpip.simple.routing import PRIVATE, Routes, normalize_route
from dpip.store.archives.partial_files import IMPORT_PREFIX
from dpip.store.checks.soundness import is_sound

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from dpip.features.private.import_source import ImportSource
    from dpip.simple.model import File
    from dpip.store.databases import Databases

AT_ONCE = 8
"""Number of projects that are imported, and of pages or files that are read, at the same time."""
MAX_PROJECTS = 5_000
"""An index with more probably includes the public one, whose names must not all become private."""
HASHES = ("sha256", "sha512", "sha384", "sha224", "sha1", "md5")
_ENDS_THE_IMPORT = (DiskFull, HomeNotWritable, NotRunning)


@dataclass(slots=True)
class ProjectResult:
    """What happened to a project. `imported` has the names of files.

    `present` counts the files that were here before, and `not_compared` those of them for which
    the source has no SHA-256. Of the imported ones, `undated` had no date at the source, and
    `unverified` no hash.
    """

    name: str
    imported: list[str] = field(default_factory=list)
    present: int = 0
    not_compared: int = 0
    deleted: int = 0
    """Files that were deleted here, and stay so."""
    mirrored: int = 0
    """Files that devpi only mirrors. They may be a stranger's, and must not become private."""
    bytes: int = 0
    undated: int = 0
    unverified: int = 0
    left_out: list[str] = field(default_factory=list)
    """Files that are no wheels or source distributions of the project: installers ignore them."""
    at_upstream: list[str] = field(default_factory=list)
    """Files of an extended project that are left out, because upstream has them."""
    problems: list[str] = field(default_factory=list)


async def choose_projects(source: ImportSource, patterns: Sequence[str]) -> list[str]:
    """Return the source's projects that match names or prefixes; all without any.

    Raises UsageError, and the errors of the source.
    """
    table = dict(normalize_route(pattern, PRIVATE) for pattern in patterns or ["*"])
    routes = Routes.from_patterns(table)
    try:
        listed = await source.names()
    except (UpstreamUnavailable, UpstreamInvalid, AccessDenied):
        if len(routes.names) < len(table):
            raise
        return sorted(routes.names)  # some indexes have no list of projects
    # Others have an empty or a partial one.
    for name in sorted(routes.names.keys() - listed):
        if not await source.has_own_files(name):
            raise UsageError(f"{source.name} has no project {name!r}")
        listed.add(name)
    if not listed:
        raise _has_no_packages(source)
    names = {name for name in listed if routes.source_of(name) == PRIVATE}
    if not names:
        raise UsageError(f"no project in {source.name} matches {' or '.join(patterns)}")
    if len(names) > MAX_PROJECTS and not patterns:
        raise UsageError(
            f"{source.name} has {len(names):,} projects, more than the limit of"
            f" {MAX_PROJECTS:,}, so it may include public ones",
            hint="choose yours with --project 'acme-*', or all with --project '*'",
        )
    return sorted(names)


def _has_no_packages(source: ImportSource) -> UsageError:
    message = f"found no wheels or source distributions in {source.name}"
    return UsageError(message, hint=CHECK_URL)


class PackageImporter:
    """Imports projects. `progress` gets the number of files to import, and of those done.

    `accept` lets the home's node make the change. It returns the names of the files that it has
    left out, because upstream has them.
    """

    def __init__(
        self,
        source: ImportSource,
        databases: Databases,
        accept: Callable[[str, list[ImportedFile]], list[str]],
        progress: Callable[[int, int], None],
    ) -> None:
        self._source = source
        self._databases = databases
        self._accept = accept
        self._progress = progress
        self._slots = asyncio.Semaphore(AT_ONCE)
        self._total = self._done = 0

    async def run(self, names: Iterable[str], *, dry_run: bool = False) -> list[ProjectResult]:
        """Import projects. The problem of one does not stop the others.

        Raises DiskFull, HomeNotWritable, NotRunning, and UsageError if none has a package.
        """
        results = [ProjectResult(name) for name in names]
        plans = await asyncio.gather(*map(self._plan, results))
        self._total = sum(map(len, plans))
        has_others = any(one.present or one.deleted or one.problems for one in results)
        if results and not (self._total or has_others):
            raise _has_no_packages(self._source)
        if dry_run:
            for result, new in zip(results, plans, strict=True):
                result.imported = [file.filename for file in new]
            return results
        waiting = deque((result, new) for result, new in zip(results, plans, strict=True) if new)
        # After an error, the other projects in progress are finished: the node may be taking them.
        workers = [asyncio.create_task(self._import_all(waiting)) for _ in range(AT_ONCE)]
        await asyncio.gather(*workers, return_exceptions=True)
        for worker in workers:
            worker.result()
        return results

    async def _import_all(self, waiting: deque[tuple[ProjectResult, list[File]]]) -> None:
        """Import projects, each with its new files, until none is waiting."""
        try:
            while waiting:
                result, new = waiting.popleft()
                with _noting_problem(result), contextlib.ExitStack() as copies:
                    await self._import(result, new, copies)
        finally:
            waiting.clear()  # An error that ends the import ends it for all workers.

    async def _plan(self, result: ProjectResult) -> list[File]:
        """Return the files of a project that are new."""
        listed: dict[str, File] = {}
        async with self._slots:
            with _noting_problem(result):
                listed = {file.filename: file for file in await self._source.files(result.name)}
        private = PrivatePackages(self._databases.state)
        hashes = private.released(result.name)
        deleted = hashes.keys() - {file.filename for file in private.files(result.name)}
        lost = {loss.filename for loss in self._databases.state.lost_uploads()}
        spellings = {release_key(name): name for name in hashes.keys() - listed.keys()}
        new = []
        for name, file in listed.items():
            ours = name if name in hashes else spellings.get(release_key(name))
            if self._source.is_mirrored(file):
                result.mirrored += 1
            elif not is_distribution_of(name, result.name):
                result.left_out.append(name)
            elif ours is None:
                new.append(file)
            elif file.sha256 not in {None, hashes[ours]}:
                result.problems.append(f"{name} already exists here, with different content")
            elif ours in deleted:
                result.deleted += 1
            elif name in lost:
                new.append(file)
            else:
                result.present += 1
                result.not_compared += file.sha256 is None
        return new

    async def _import(
        self, result: ProjectResult, files: list[File], copies: contextlib.ExitStack
    ) -> None:
        # No download may still be running when the copies are deleted.
        tasks = [asyncio.create_task(self._collect(file, copies)) for file in files]
        await asyncio.gather(*tasks, return_exceptions=True)
        collected = [task.result() for task in tasks]
        sizes = {each.filename: Path(each.path).stat().st_size for each in collected}
        result.at_upstream = await to_storage_thread(self._accept, result.name, collected)
        result.imported = [name for name in sizes if name not in result.at_upstream]
        result.bytes = sum(sizes[name] for name in result.imported)
        result.undated = sum(each.uploaded is None for each in collected)
        result.unverified = sum(not file.hashes.keys() & HASHES for file in files)

    async def _collect(self, file: File, copies: contextlib.ExitStack) -> ImportedFile:
        """Return a verified copy of a file in the scratch folder. `copies` will delete it."""
        scratch = self._databases.home.partial_downloads.absolute()
        # After a crash, the node deletes it like any other partial download.
        path = scratch / f"{IMPORT_PREFIX}{secrets.token_hex(16)}.part"
        # The node moves away the files that it does not have.
        copies.callback(remove, path)
        async with self._slots:
            try:
                with disk_errors(scratch):
                    scratch.mkdir(parents=True, exist_ok=True)
                    modified = await self._source.download(file, path)
                    sha256 = await asyncio.to_thread(_verify, path, file)
            finally:
                self._done += 1
                self._progress(self._total, self._done)
        uploaded = _upload_time(file.upload_time, modified)
        return ImportedFile(
            str(path), file.filename, sha256, uploaded, file.yanked, file.requires_python
        )


@contextlib.contextmanager
def _noting_problem(result: ProjectResult) -> Iterator[None]:
    try:
        yield
    except DpipError as error:
        # By slug, because errors of the node arrive as plain DpipError.
        if error.slug in {kind.slug for kind in _ENDS_THE_IMPORT}:
            raise
        result.problems.append(error.message + (f"; {error.hint}" if error.hint else ""))


def _verify(path: Path, file: File) -> str:
    """Return the SHA-256 of a copy. Raises UpstreamInvalid if the page disagrees."""
    digests = {name: hash_of(path, name) for name in {"sha256", *(file.hashes.keys() & HASHES)}}
    wrong = [
        name for name in digests if file.hashes.get(name, digests[name]).lower() != digests[name]
    ]
    if file.size not in {None, path.stat().st_size}:
        wrong.append("size")
    if wrong:
        raise UpstreamInvalid(f"{file.filename} does not have the {min(wrong)} that is listed")
    if not file.hashes.keys() & HASHES and not is_sound(path, file.filename):
        # A released file cannot be replaced, so a login page in its place would stay forever.
        raise UpstreamInvalid(f"{file.filename} is damaged, and the index gives no hash")
    return digests["sha256"]


def _upload_time(listed: str | None, modified: float) -> str | None:
    """Return the time on the page, else that of the last change; None if neither is plausible."""
    moment = parse_time(listed) or modified
    if moment <= 0:
        return None
    return format_time(datetime.fromtimestamp(min(moment, datetime.now(UTC).timestamp()), UTC))
