"""Scan the cache of a home for damage: the catalog, the blocks, and the archives of all indexes.

Repair restores what the home has another copy of, and removes a lost archive unless it is pinned:
an index can send the others again. Whether an upload is lost is decided by `home_check.py`, which
runs first.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.archives import LocalArchives, RemoteStoreError
from dpip.ipfs.disk import LOST, FileFinding, check_archive, check_blocks
from dpip.ipfs.errors import IpfsError, Unavailable
from dpip.ipfs.unixfs import walk
from dpip.store.archives.content_store import owners_pins, pinned_archives
from dpip.store.checks.damage import DAMAGED_CATALOG
from dpip.store.state import findings

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable

    from dpip.archives import StoredArchive
    from dpip.ipfs.disk import Archive, Archives
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import ArchiveRecord
    from dpip.store.databases import Databases

_DAMAGED_PIN = "damaged-pin"
_IF_PINNED = "download or import it again, take it from a backup, or unpin it"


@dataclass(slots=True)
class Report:
    """Progress and result of a run. `problems` say what could not be checked.

    Of the `archives`, `hashed` were read, with `size` bytes. The `projects`, which list `files`,
    were compared. `prepared` counts the prepared wheels.
    """

    archives: int = 0
    hashed: int = 0
    size: int = 0
    blocks: int = 0
    projects: int = 0
    files: int = 0
    prepared: int = 0
    findings: list[FileFinding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


def archives_of(catalog: Catalog, name: str) -> list[ArchiveRecord]:
    """Return the stored archives of a project, whichever index they are from."""
    hashes = {file.sha256 or "" for file in catalog.files_of_all_indexes(name)}
    return list(filter(None, map(catalog.archive, sorted(hashes))))


class Scan:
    """Checks a home, and adds to a `report`. With `quick`, no archive is hashed.

    `on_checked` gets the name of each archive. The archives whose SHA-256 is `skipped` have been
    reported already.
    """

    def __init__(
        self,
        databases: Databases,
        contents: Archives,
        report: Report,
        *,
        quick: bool,
        repair: bool,
        skipped: Container[str],
        on_checked: Callable[[str], object],
    ) -> None:
        self._catalog = databases.catalog
        self._state = databases.state
        self._home = databases.home
        self._skipped = skipped
        self._contents = contents
        self._report = report
        self._deep = not quick
        self._repair = repair
        self._on_checked = on_checked
        self.checked: set[str] = set()
        """The SHA-256 of the archives that `projects` has checked."""
        self.has_unread_files = False
        self._is_bucket_down = False
        self._discarded: set[str] = set()

    def everything(self, block_progress: Callable[[int, int], object]) -> None:
        """Check all archives and, unless it is quick, the catalog and the blocks."""
        contents = self._contents
        if self._deep:
            # Damaged blocks go first, so that the archives which need them can restore them.
            self._report.findings += self._check_catalog()
            self._report.findings += check_blocks(
                contents, repair=self._repair, progress=block_progress
            )
            self._report.blocks = contents.store.count()
        for record in self._catalog.archives():
            self._check(record)
            self._on_checked(record.filename)
        for stored in (contents.listing(), contents.new()):
            for archive in stored:
                if not (self._catalog.archive(archive.sha256) or archive.sha256 in self._discarded):
                    self._check(archive)
        found = self._report.findings
        has_lost_blocks = any(each.kind == "damaged-blocks" and each.repaired for each in found)
        if has_lost_blocks or any(
            each.kind == _DAMAGED_PIN for each in findings.recorded(self._state)
        ):
            self._report.findings += self._check_pins()

    def projects(self, names: Iterable[str]) -> None:
        """Check the archives of some projects, whichever index they are from."""
        for name in names:
            if not self._catalog.files_of_all_indexes(name):
                self._report.problems.append(f"{name}: no such project is stored")
            for record in archives_of(self._catalog, name):
                self._check(record)
                self.checked.add(record.sha256)
                self._on_checked(record.filename)

    def _check_catalog(self) -> Iterable[FileFinding]:
        name = self._catalog.path.name
        if self._catalog.set_aside is not None:
            detail = "replaced; the node rebuilds it at its next start"
            yield FileFinding(DAMAGED_CATALOG, name, detail, repaired=True)
        elif self._catalog.read("PRAGMA quick_check(1)") != [("ok",)]:
            yield FileFinding(DAMAGED_CATALOG, name, "stop the node and delete it; it is rebuilt")

    def _check_pins(self) -> Iterable[FileFinding]:
        """Find the pins that have lost blocks of their own, such as the pages of a snapshot."""
        archives = self._contents
        roots = {cid.multihash for each in archives.listing() for cid in archives.cids(each)}
        for pin in owners_pins(self._contents):
            try:
                for _ in walk(self._contents.store, pin.cid, set(roots)):
                    pass
            except IpfsError as error:
                yield FileFinding(_DAMAGED_PIN, str(pin.cid), f"{error}; {_IF_PINNED}")

    def _check(self, archive: ArchiveRecord | Archive | StoredArchive) -> None:
        deep, sha256 = self._deep, archive.sha256
        if sha256 in self._skipped:
            return
        is_own = self._is_own(sha256)
        if not is_own and not self._contents.has(sha256):
            return  # The primary may have it as chunks.
        file = self._contents.files.find(sha256, archive.filename) if self._is_bucket_down else None
        if file is not None and file.path is None:
            return  # Otherwise each of thousands of files would wait for its own time-out.
        repair = self._repair and is_own
        try:
            finding = check_archive(
                self._contents, sha256, archive.filename, archive.size, deep=deep, repair=repair
            )
        except Unavailable as error:
            self._report.problems.append(f"{archive.filename}: cannot be rebuilt here: {error}")
            return
        except OSError as error:
            self._report.problems.append(f"{archive.filename}: cannot be read: {error.strerror}")
            self.has_unread_files = True
            self._is_bucket_down |= isinstance(error, RemoteStoreError)
            return
        if finding is not None and finding.kind == LOST:
            if not (self._catalog.archive(sha256) or self._contents.find(sha256)):
                return  # The node has removed it meanwhile.
            if repair:
                finding = self._discard(sha256, finding)
            elif not is_own:
                finding = replace(finding, detail=f"{finding.detail}; repair it on the primary")
        self._report.findings += [finding] if finding else []
        self._report.archives += 1
        self._report.hashed += deep
        self._report.size += archive.size * deep

    def _is_own(self, sha256: str) -> bool:
        """Return False on a secondary for the archives of the primary, which its catalog lists."""
        if not self._home.is_secondary or self._contents.find(sha256):
            return True
        return LocalArchives(self._home.archives).find(sha256) is not None

    def _discard(self, sha256: str, finding: FileFinding) -> FileFinding:
        """Let a lost archive be downloaded again. The loss of a pinned one stays on record."""
        is_pinned = sha256 in self._pinned
        if not is_pinned:
            self._contents.remove(sha256)
        self._catalog.drop_archive(sha256).result()
        self._discarded.add(sha256)
        advice = _IF_PINNED if is_pinned else "it will be downloaded again"
        return replace(finding, detail=f"{finding.detail}; {advice}", repaired=not is_pinned)

    @cached_property
    def _pinned(self) -> set[str]:
        return {archive.sha256 for archive in pinned_archives(self._contents)}
