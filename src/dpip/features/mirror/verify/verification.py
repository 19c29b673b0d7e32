"""`dpip store verify`: scan a home for damage, then compare its pages with upstream if asked to."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.files.provenance import ProvenanceStore
from dpip.features.mirror import mirror
from dpip.features.mirror.rules.filtered_source import FilteredPages
from dpip.features.mirror.rules.read_metadata import MetadataFilter, read_sidecars
from dpip.features.mirror.sync.due import SyncItem
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.features.mirror.verify.differences import differences
from dpip.home import Home
from dpip.ipfs.disk import INDEX, FileFinding
from dpip.simple import provenance
from dpip.simple.model import Project
from dpip.simple.provenance import VerificationResult
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.totals import totals
from dpip.store.content_store import open_blocks, opened
from dpip.store.databases import Databases
from dpip.store.owner_files import OwnerFiles
from dpip.store.scan import Report, Scan, archives_of
from dpip.store.stores import saved_index_url

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from sigstore.verify import Verifier

    from dpip.cache.protocols import PageFetcher
    from dpip.settings import Settings
    from dpip.simple.model import File
    from dpip.store.catalog.catalog import Catalog

AT_ONCE = 6
BATCH = 24
"""Projects between two reports of progress."""


@dataclass(frozen=True, slots=True)
class Options:
    """What to check: the projects `names`, else all. With `quick`, no archive is hashed.

    With `publishers`, every stored file must have attestations by one of them.
    """

    names: tuple[str, ...] = ()
    quick: bool = False
    repair: bool = False
    upstream: bool = False
    provenance: bool = False
    publishers: tuple[str, ...] = ()


def verify(
    settings: Settings,
    options: Options,
    *,
    progress: Callable[[int, int, str], object] = lambda *_: None,
    block_progress: Callable[[int, int], object] = lambda *_: None,
) -> Report:
    """Check a home.

    `block_progress` counts the bytes of blocks; then `progress` counts archives and projects.
    Raises UsageError, and the errors of opening a home.
    """
    verifier = attestation_verifier(settings.trusted_root) if options.provenance else None
    compares = options.upstream or options.provenance
    with Databases(settings.home) as databases:
        catalog = databases.catalog
        settings = settings._replace(index_url=saved_index_url(settings, catalog))
        counts = totals(catalog)
        total = counts["archives"] + counts["pages"] * compares
        if options.names:
            total = sum(len(archives_of(catalog, name)) + compares for name in options.names)
        report = Report()

        def on_checked(name: str) -> None:
            progress(total, report.archives + report.projects, name)

        if options.repair:
            report.findings += _repair_block_index(settings.home)
        with opened(settings.home) as contents:
            scan = Scan(
                databases,
                contents,
                report,
                quick=options.quick,
                repair=options.repair,
                on_checked=on_checked,
                on_discard=partial(_queue_for_sync, databases),
            )
            if options.names:
                scan.projects(options.names)
            else:
                scan.everything(block_progress)
        if compares:
            asyncio.run(_Comparison(settings, databases, options, report, verifier).run(on_checked))
        if options.upstream and not options.names:
            report.findings += _unlisted_archives(databases)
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


def attestation_verifier(trusted_root: str) -> Verifier:
    """Return a verifier for attestations that works offline.

    `trusted_root` is a file with the trusted authorities and logs. By default, they are those of
    Sigstore's public instance, as last updated on this machine.
    Raises UsageError if the packages are not installed or the file cannot be used.
    """
    try:
        # It is used later; a long run should not fail half-way.
        import pypi_attestations  # noqa: F401, PLC0415
        from sigstore.errors import Error  # noqa: PLC0415 - an extra
        from sigstore.models import ClientTrustConfig, TrustedRoot  # noqa: PLC0415 - an extra
        from sigstore.verify import Verifier  # noqa: PLC0415 - an extra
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


class _Comparison:
    """Compares the pages of the node's own index with upstream, and verifies attestations."""

    def __init__(
        self,
        settings: Settings,
        databases: Databases,
        options: Options,
        report: Report,
        verifier: Verifier | None,
    ) -> None:
        self._catalog = catalog = databases.catalog
        self._upstream = upstream = ConfiguredIndex(settings)
        self._provenances = ProvenanceStore(catalog, upstream, offline=settings.offline)
        self._pages: PageFetcher = upstream
        self._routes = databases.routes()
        self._whole = Home(settings.home).mirror_config.is_file()
        self._options = options
        self._report = report
        self._verifier = verifier
        self._slots = asyncio.Semaphore(AT_ONCE)
        if self._whole:
            scope = mirror.LiveScope(settings.home, SyncQueue(catalog))
            self._pages = FilteredPages(
                upstream, scope, catalog, MetadataFilter(catalog, read_sidecars(upstream))
            )

    async def run(self, on_checked: Callable[[str], object]) -> None:
        """Compare projects in parallel, and add the results to the report."""
        names = iter(self._options.names or _stored(self._catalog))
        async with contextlib.aclosing(self._upstream):
            while batch := list(islice(names, BATCH)):
                for found in await asyncio.gather(*map(self._project, batch)):
                    self._report.findings += found
                on_checked(batch[-1])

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
            if self._verifier is not None:
                pages = filter(None, (ours, theirs))
                for file in {file.filename: file for page in pages for file in page.files}.values():
                    await self._attested(name, file, stored.get(file.filename), self._report)
            return list(differences(ours, theirs, stored, asked=asked, whole=self._whole))

    async def _upstreams(self, name: str) -> tuple[bool, Project | None]:
        """Return whether upstream was asked, and its page of a project."""
        if not self._options.upstream or self._routes.source_of(name) != DEFAULT_SOURCE:
            return False, None
        try:
            return True, (await self._pages.fetch(name)).project
        except ProjectNotFound:
            return True, None
        except DpipError as error:
            self._report.problems.append(f"{name}: cannot read from upstream: {error.message}")
            return False, None

    async def _attested(self, name: str, file: File, stored: str | None, done: Report) -> None:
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
        digest = stored or file.sha256
        if body is None:
            problems = ("no attestations",) if stored and self._options.publishers else ()
            done.attested[file.filename] = VerificationResult(problems=problems)
        elif digest is None:
            done.problems.append(f"{file.filename}: the index has no SHA-256")
        else:
            done.attested[file.filename] = provenance.check(
                body, file.filename, digest, self._verifier, self._options.publishers
            )


def _stored(catalog: Catalog) -> Iterator[str]:
    last = ""
    while rows := catalog.page_names(after=last):
        yield from (name for name, _, _ in rows)
        last = rows[-1][0]
