"""Scan a home for damage: the catalog, the blocks, and the archives of all indexes.

Repair restores what the home has another copy of, and removes a lost archive if an index can send
it again. A lost upload has no other source, so it is reported until it is restored or deleted.
"""

from __future__ import annotations

import random
import time
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

import msgspec

from dpip.ipfs.disk import LOST, FileFinding, check_archive, check_blocks
from dpip.ipfs.errors import Unavailable
from dpip.simple.provenance import VerificationResult  # noqa: TC001 - msgspec needs it

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.ipfs.disk import Archives, Expected
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import ArchiveRecord
    from dpip.store.databases import Databases

MARK = "verify"
SAVE_EVERY = 1.0
"""Minimum seconds between two checkpoints."""


@dataclass(slots=True)
class Report:
    """Progress and result of a run. `problems` say what could not be checked.

    Of the `archives`, `hashed` were read, with `size` bytes. The `projects`, which list `files`,
    were compared. `attested` has the results of verifying attestations, by file name.
    """

    archives: int = 0
    hashed: int = 0
    size: int = 0
    blocks: int = 0
    projects: int = 0
    files: int = 0
    findings: list[FileFinding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    attested: dict[str, VerificationResult] = field(default_factory=dict)
    resumed: bool = False


class Checkpoint(msgspec.Struct):
    """How far a run with certain options has come. Archives and projects are taken in order."""

    options: str
    report: Report = msgspec.field(default_factory=Report)
    last_archive: str = ""
    last_project: str = ""


class Run:
    """A run that continues an interrupted one with the same `options`; with None it keeps none."""

    def __init__(
        self, catalog: Catalog, options: str | None, progress: Callable[[Report, str], object]
    ) -> None:
        self._marks = None if options is None else catalog
        self._progress = progress
        self._next_save = time.monotonic() + SAVE_EVERY
        self.state = Checkpoint(options or "")
        if self._marks and (text := self._marks.get_mark(MARK)):
            try:
                saved = msgspec.json.decode(text, type=Checkpoint)
            except msgspec.DecodeError:
                return
            if saved.options == options:
                self.state, saved.report.resumed = saved, True

    def advance(self, name: str) -> None:
        """Show the progress and what was checked last, and save it from time to time."""
        if self._marks and (began := time.monotonic()) >= self._next_save:
            self._marks.set_mark(MARK, msgspec.json.encode(self.state).decode()).result()
            # The report grows, so saving it is limited to a tenth of the time.
            self._next_save = began + SAVE_EVERY * max(1, 10 * (time.monotonic() - began))
        self._progress(self.state.report, name)


def forget_run(catalog: Catalog) -> None:
    """Delete the checkpoint, so that the next run starts at the beginning."""
    catalog.set_mark(MARK, "").result()


def archives_of(catalog: Catalog, name: str) -> list[ArchiveRecord]:
    """Return the stored archives of a project, whichever index they are from."""
    hashes = {file.sha256 or "" for file in catalog.files_of_all_indexes(name)}
    return list(filter(None, map(catalog.archive, sorted(hashes))))


class Scan:
    """Checks a home. `share` is the fraction of archives that are hashed, chosen at random.

    `on_discard` gets the SHA-256 of each lost archive that a repair has removed.
    """

    def __init__(
        self,
        databases: Databases,
        contents: Archives,
        run: Run,
        *,
        share: float,
        repair: bool,
        on_discard: Callable[[str], object],
    ) -> None:
        self._catalog = databases.catalog
        self._uploads = frozenset(databases.state.listed_upload_hashes())
        self._contents = contents
        self._run = run
        self._report = run.state.report
        self._share = share
        self._repair = repair
        self._on_discard = on_discard

    def everything(self, block_progress: Callable[[int, int], object]) -> None:
        """Check all archives and, if all are hashed, the catalog and the blocks."""
        state, contents = self._run.state, self._contents
        if state.last_project:
            return
        if self._share == 1 and not state.last_archive:
            # Damaged blocks go first, so that the archives which need them can restore them.
            self._report.findings += self._check_catalog()
            self._report.findings += check_blocks(
                contents, repair=self._repair, progress=block_progress
            )
            self._report.blocks = contents.store.count()
        for record in self._catalog.archives(after=state.last_archive):
            self._check(record)
            state.last_archive = record.sha256
            self._run.advance(record.filename)
        for stored in (contents.listing(), contents.new()):
            for archive in stored:
                if self._catalog.archive(archive.sha256) is None:
                    self._check(archive, is_recorded=False)

    def projects(self, names: Iterable[str]) -> None:
        """Check the archives of some projects, whichever index they are from."""
        for name in names:
            if not self._catalog.files_of_all_indexes(name):
                self._report.problems.append(f"{name}: no such project is stored")
            for record in archives_of(self._catalog, name):
                self._check(record)
                self._run.advance(record.filename)

    def _check_catalog(self) -> Iterable[FileFinding]:
        name = self._catalog.path.name
        if self._catalog.set_aside is not None:
            detail = "replaced; the node rebuilds it at its next start"
            yield FileFinding("damaged-catalog", name, detail, repaired=True)
        elif self._catalog.read("PRAGMA quick_check(1)") != [("ok",)]:
            yield FileFinding("damaged-catalog", name, "stop the node and delete it; it is rebuilt")

    def _check(self, archive: Expected, *, is_recorded: bool = True) -> None:
        deep, sha256 = random.random() < self._share, archive.sha256
        try:
            found = check_archive(self._contents, archive, deep=deep, repair=self._repair)
        except Unavailable as error:
            self._report.problems.append(f"{archive.filename}: cannot be rebuilt here: {error}")
            return
        if found is not None and found.kind == LOST:
            if not (self._catalog.archive(sha256) or self._contents.find(sha256)):
                return  # The node has removed it meanwhile.
            if self._repair and is_recorded and sha256 not in self._uploads:
                self._discard(sha256)
                detail = f"{found.detail}; it will be downloaded again"
                found = replace(found, detail=detail, repaired=True)
        self._report.findings += [found] if found else []
        self._report.archives += 1
        self._report.hashed += deep
        self._report.size += archive.size * deep

    def _discard(self, sha256: str) -> None:
        """Remove an archive, so that it is downloaded again."""
        self._contents.remove(sha256)
        self._catalog.drop_archive(sha256).result()
        self._on_discard(sha256)
