"""`dpip verify`: compare stored files, index pages and upstream."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.errors import DpipError, HomeNotWritable, UsageError
from dpip.home import Home
from dpip.ipfs.errors import IpfsError
from dpip.mirror.catalog.file_records import to_records
from dpip.mirror.catalog.totals import totals
from dpip.mirror.check.differences import (
    Difference,
    differences,
)
from dpip.mirror.check.rebuild import unlisted_archives
from dpip.mirror.check.verify import hash_rebuilt
from dpip.mirror.databases import Databases
from dpip.mirror.files.content_store import opened
from dpip.mirror.files.provenance import ProvenanceStore
from dpip.mirror.rules.filtered_source import FilteredPages
from dpip.mirror.rules.read_metadata import MetadataFilter, read_sidecars
from dpip.mirror.sync.queue import SyncQueue
from dpip.node.mirroring import mirror
from dpip.node.stores import saved_index_url
from dpip.node.upstream import ConfiguredUpstream
from dpip.simple import provenance
from dpip.simple.model import Project
from dpip.simple.names import normalize
from dpip.simple.provenance import VerificationResult
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from sigstore.verify import Verifier

    from dpip.ipfs.disk.archives import Archives as Contents
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.protocols import PageFetcher
    from dpip.settings import Settings
    from dpip.simple.model import File


# The journal of a run over all projects, from which an interrupted run is resumed.
#
# One line of JSON is appended for each batch of projects; an incomplete last line is ignored. The
# first line has the options of the run; a run with other options starts a new journal.


@dataclass(slots=True)
class VerifiedBatch:
    """The results for some projects; `last` is the last of them in alphabetical order.

    `attested` has the results of verifying attestations, by file name.
    """

    last: str = ""
    projects: int = 0
    files: int = 0
    size: int = 0
    differences: list[Difference] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    attested: dict[str, VerificationResult] = field(default_factory=dict)

    def add(self, other: VerifiedBatch) -> None:
        """Add the results of the next projects."""
        self.last = other.last
        self.projects += other.projects
        self.files += other.files
        self.size += other.size
        self.differences += other.differences
        self.problems += other.problems
        self.attested |= other.attested


class VerifyJournal:
    """The journal of a home for a run with certain options."""

    def __init__(self, home: Path, options: str) -> None:
        self._path = Home(home).verify_journal
        self._options = options

    def resume(self) -> VerifiedBatch | None:
        """Return the results of an interrupted run with the same options, or start a new journal.

        Raises HomeNotWritable.
        """
        found, good = self._read()
        with self._mapped():
            if found is None:
                self._path.write_bytes(msgspec.json.encode(self._options) + b"\n")
            else:
                os.truncate(self._path, good)
        return found

    def note(self, batch: VerifiedBatch) -> None:
        """Append results. Raises HomeNotWritable."""
        with self._mapped(), self._path.open("ab") as file:
            file.write(msgspec.json.encode(batch) + b"\n")

    def end(self) -> None:
        """Delete the journal. Raises HomeNotWritable."""
        with self._mapped():
            self._path.unlink(missing_ok=True)

    def _read(self) -> tuple[VerifiedBatch | None, int]:
        """Return the results in the file, and the size of its complete lines."""
        try:
            first, *lines = self._path.read_bytes().splitlines(keepends=True)
            if msgspec.json.decode(first, type=str) != self._options:
                return None, 0
        except (OSError, ValueError, msgspec.MsgspecError):
            return None, 0
        found, good = VerifiedBatch(), len(first)
        for line in lines:
            with contextlib.suppress(msgspec.MsgspecError):
                if line.endswith(b"\n"):
                    found.add(msgspec.json.decode(line, type=VerifiedBatch))
                    good += len(line)
                    continue
            break
        return (found if found.last else None), good

    @contextlib.contextmanager
    def _mapped(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise HomeNotWritable(f"cannot write {self._path}: {error.strerror}") from None


AT_ONCE = 6
BATCH = 24
"""Projects in a line of the journal."""


@dataclass(slots=True)
class Report(VerifiedBatch):
    """The results for `total` projects, of which an interrupted run had compared `resumed`."""

    total: int = 0
    resumed: int = 0


async def verify(
    settings: Settings,
    names: Sequence[str],
    *,
    with_provenance: bool = False,
    publishers: Sequence[str] = (),
    restart: bool = False,
    progress: Callable[[Report], object] = lambda _: None,
) -> Report:
    """Compare the named projects, or all that are stored, and hash all of their files.

    An interrupted run over all projects is resumed, unless `restart`. With `publishers`, every
    stored file must have attestations by one of them.
    """
    verifier = attestation_verifier(settings.trusted_root) if with_provenance else None
    databases = Databases(settings.home)
    catalog = databases.catalog
    settings = replace(settings, index_url=saved_index_url(settings, catalog))
    upstream = ConfiguredUpstream(settings)
    try:
        with opened(settings.home) as contents:
            work = _Work(
                settings, databases, upstream, contents, verifier=verifier, publishers=publishers
            )
            if names:
                report = Report(total=len(names))
                await work.all(names, report, None, progress)
                return report
            options = f"{settings.index_url} {settings.offline} {with_provenance}"
            options += f" {settings.trusted_root} {' '.join(publishers)}" * with_provenance
            journal = VerifyJournal(settings.home, options)
            if restart:
                journal.end()
            report = _begun(journal, catalog)
            await work.all(_stored(catalog, report.last), report, journal, progress)
            report.differences += unlisted_archives(catalog, databases.private.listed_hashes())
            journal.end()
            return report
    finally:
        await upstream.aclose()
        databases.close()


def attestation_verifier(trusted_root: str) -> Verifier:
    """Return a verifier for attestations that works offline.

    `trusted_root` is a file with the trusted authorities and logs. By default, they are those of
    Sigstore's public instance, as last updated on this machine.
    Raises UsageError if the packages are not installed or the file cannot be used.
    """
    try:
        import pypi_attestations  # noqa: F401 - used later; a long run should not fail half-way
        from sigstore.errors import Error
        from sigstore.models import ClientTrustConfig, TrustedRoot
        from sigstore.verify import Verifier
    except ImportError as error:
        raise UsageError(
            f"verifying attestations needs packages that are not installed: {error}",
            hint="install dpip from its clone with the extra: '.[provenance]'",
        ) from None
    # It would warn on every run that it works offline.
    logging.getLogger("sigstore").setLevel(logging.ERROR)
    try:
        if trusted_root:
            root = TrustedRoot.from_file(str(Path(trusted_root).expanduser()))
        else:
            root = ClientTrustConfig.production(offline=True).trusted_root
        return Verifier(trusted_root=root)
    except (OSError, ValueError, Error) as error:
        place = trusted_root or "the cache of sigstore"
        raise UsageError(
            f"no usable trusted root in {place}: {provenance.one_line(error)}",
            hint="set a trusted root file (JSON): dpip config set trusted_root FILE",
        ) from None


def _begun(journal: VerifyJournal, catalog: Catalog) -> Report:
    report = Report(total=totals(catalog)["pages"])
    before = journal.resume()
    if before is not None:
        report.add(before)
        report.resumed = before.projects
    return report


class _Work:
    def __init__(
        self,
        settings: Settings,
        databases: Databases,
        upstream: ConfiguredUpstream,
        contents: Contents,
        *,
        verifier: Verifier | None,
        publishers: Sequence[str],
    ) -> None:
        self._catalog = catalog = databases.catalog
        self._contents = contents
        self._provenances = ProvenanceStore(catalog, upstream, offline=settings.offline)
        self._pages: PageFetcher = upstream
        self._offline = settings.offline
        self._routes = databases.routes()
        self._whole = Home(settings.home).mirror_config.is_file()
        self._verifier = verifier
        self._publishers = publishers
        if self._whole:
            scope = mirror.LiveScope(settings.home, SyncQueue(catalog))
            self._pages = FilteredPages(
                upstream, scope, catalog, MetadataFilter(catalog, read_sidecars(upstream))
            )

    async def all(
        self,
        names: Iterable[str],
        report: Report,
        journal: VerifyJournal | None,
        progress: Callable[[Report], object],
    ) -> None:
        """Compare projects in parallel, and add the results to the report."""
        slots = asyncio.Semaphore(AT_ONCE)

        async def one(name: str) -> VerifiedBatch:
            async with slots:
                return await self._project(name)

        for batch in _batches(names):
            done = VerifiedBatch(last=batch[-1])
            for found in await asyncio.gather(*map(one, batch)):
                found.last = done.last
                done.add(found)
            report.add(done)
            if journal is not None:
                await asyncio.to_thread(journal.note, done)
            progress(report)

    async def _project(self, name: str) -> VerifiedBatch:
        done, ours = VerifiedBatch(), self._catalog.project(name)
        asked, theirs = await self._upstreams(name, done)
        if ours is None and theirs is None:
            done.problems.append(f"{name}: neither stored nor known upstream")
            return done
        stored = await asyncio.to_thread(self._hashes, ours, done)
        done.projects += 1
        done.files += len(ours.files) if ours else 0
        found = differences(name, ours, theirs, stored, asked=asked, whole=self._whole)
        done.differences += found
        if self._verifier is not None:
            listed = {file.filename: file for page in (ours, theirs) if page for file in page.files}
            for file in listed.values():
                await self._attested(name, file, stored.get(file.filename), done)
        return done

    async def _upstreams(self, name: str, done: VerifiedBatch) -> tuple[bool, Project | None]:
        """Return whether upstream was asked, and its page of a project."""
        if self._offline or self._routes.source_of(normalize(name)) != DEFAULT_SOURCE:
            return False, None
        try:
            return True, (await self._pages.fetch(name)).project
        except ProjectNotFound:
            return True, None
        except DpipError as error:
            done.problems.append(f"{name}: cannot read from upstream: {error.message}")
            return False, None

    def _hashes(self, project: Project | None, done: VerifiedBatch) -> dict[str, str]:
        """Hash the stored files; returns SHA-256 by file name."""
        found: dict[str, str] = {}
        for file in project.files if project else ():
            if file.sha256 is None:
                continue
            whole = self._contents.files.find(file.sha256, file.filename)
            archive = None if whole is not None else self._contents.find(file.sha256)
            if whole is not None:
                found[file.filename] = whole.hash()
                done.size += whole.size
            elif archive is not None and archive.recipe is not None:
                try:
                    found[file.filename] = hash_rebuilt(self._contents, archive.recipe)
                    done.size += archive.size
                except IpfsError as error:
                    done.problems.append(f"{file.filename}: cannot be made again: {error}")
        return found

    async def _attested(
        self, name: str, file: File, stored: str | None, done: VerifiedBatch
    ) -> None:
        """Verify a file's attestations from upstream, else the stored ones.

        `stored` is the SHA-256 of the stored file.
        """
        assert self._verifier is not None
        [record] = to_records(Project(name, (file,)))
        body = self._provenances.stored(record.key, record.filename)
        if file.provenance is not None:
            try:
                body = await self._provenances.fetch(record)
            except DpipError as error:
                if body is None:
                    done.problems.append(f"{file.filename}: no provenance: {error.message}")
                    return
        sha256 = stored or file.sha256
        if body is None:
            problems = ("no attestations",) if stored and self._publishers else ()
            done.attested[file.filename] = VerificationResult(problems=problems)
        elif sha256 is None:
            done.problems.append(f"{file.filename}: the index has no SHA-256")
        else:
            done.attested[file.filename] = provenance.check(
                body, file.filename, sha256, self._verifier, self._publishers
            )


def _stored(catalog: Catalog, last: str) -> Iterator[str]:
    while rows := catalog.page_names(after=last):
        yield from (name for name, _, _ in rows)
        last = rows[-1][0]


def _batches(names: Iterable[str]) -> Iterator[list[str]]:
    batch: list[str] = []
    for name in names:
        batch.append(name)
        if len(batch) == BATCH:
            yield batch
            batch = []
    if batch:
        yield batch
