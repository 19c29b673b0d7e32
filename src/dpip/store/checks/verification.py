"""`dpip store verify`: scan a home for damage."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, HomeNotWritable
from dpip.ipfs.disk import INDEX, FileFinding
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import open_blocks, open_uploads, opened
from dpip.store.archives.install_cache import InstallCache
from dpip.store.checks import damage
from dpip.store.checks.home_check import check_home
from dpip.store.checks.scan import Report, Scan, archives_of
from dpip.store.databases import Databases
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from dpip.settings import Settings

LOST_UPLOAD = "lost-upload"
"""Kind of the finding about an upload of which the home has no intact copy."""


def verify(
    settings: Settings,
    names: Sequence[str] = (),
    *,
    quick: bool = False,
    repair: bool = False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
    block_progress: Callable[[int, int], object] = lambda *_: None,
) -> Report:
    """Check the projects `names` of a home, else all. With `quick`, no archive is hashed.

    `block_progress` counts the bytes of uploads and of blocks; then `progress` counts archives.
    Raises UsageError, and the errors of opening a home.
    """
    with Databases(settings.home) as databases:
        report = Report()
        _check_copy(databases, report)
        reported = _check_uploads(databases, names, report, block_progress, quick=quick)
        catalog = databases.catalog
        total = catalog.totals()["archives"]
        if names:
            total = sum(len(archives_of(catalog, name)) for name in names)
        if repair:
            report.findings += _repair_block_index(settings.home)
        with opened(settings.home) as contents:
            scan = Scan(
                databases,
                contents,
                report,
                quick=quick,
                repair=repair,
                skipped=reported,
                on_checked=lambda name: progress(total, report.archives, name),
            )
            if names:
                scan.projects(names)
            else:
                scan.everything(block_progress)
            _check_prepared_wheels(
                InstallCache(settings.home),
                names,
                report,
                lambda name: progress(total, report.archives, name),
                quick=quick,
                repair=repair,
            )
            # A check that cannot see all damage only adds to the record.
            checked = () if quick or scan.has_unread_files else scan.checked if names else None
            of_cache = (each for each in report.findings if each.kind != LOST_UPLOAD)
            # The report is right even if it cannot be recorded.
            with suppress(DiskFull, HomeNotWritable):
                damage.record(databases, contents, of_cache, checked=checked)
                damage.forget_mended(databases, contents)
    return report


def _check_copy(databases: Databases, report: Report) -> None:
    """Compare the copy of a team's database with that. It is repaired even without `repair`."""
    try:
        differing = databases.state.check_copy()
    except DatabaseUnavailable as error:
        report.problems.append(f"state.db was not compared with the database: {error.message}")
        return
    for table in differing:
        detail = f"the table {table} differed from the team's database"
        report.findings.append(FileFinding("damaged-copy", "state.db", detail, repaired=True))


def _check_uploads(
    databases: Databases,
    names: Sequence[str],
    report: Report,
    progress: Callable[[int, int], object],
    *,
    quick: bool,
) -> set[str]:
    """Report the uploads that are lost or could not be checked, and return their hashes."""
    result = check_home(
        databases.state,
        open_uploads(databases.home.root),
        projects=names,
        quick=quick,
        progress=lambda total, done, _: progress(total, done),
    )
    for loss in result.lost:
        finding = FileFinding(LOST_UPLOAD, loss.filename, loss.problem, {"index": loss.sha256})
        report.findings.append(finding)
        report.archives += 1
    report.problems += map(str, result.unchecked)
    return {each.sha256 for each in (*result.lost, *result.unchecked)}


def _check_prepared_wheels(
    cache: InstallCache,
    names: Sequence[str],
    report: Report,
    on_checked: Callable[[str], object],
    *,
    quick: bool,
    repair: bool,
) -> None:
    def is_wanted(filename: str) -> bool:
        return not names or project_from_filename(filename) in names

    checked = set()
    for filename, problem in cache.verify(is_wanted, with_hashes=not quick, repair=repair):
        # A wheel may be prepared for several layouts and link modes.
        checked.add(filename)
        report.prepared = len(checked)
        on_checked(filename)
        if problem:
            detail = f"{problem}; installs will unpack it again"
            report.findings.append(
                FileFinding(damage.DAMAGED_PREPARED_WHEEL, filename, detail, repaired=repair)
            )


def _repair_block_index(home: Path) -> Iterator[FileFinding]:
    blocks, remade = open_blocks(home)
    blocks.close()
    if remade:
        yield FileFinding("damaged-index", INDEX, "rebuilt from packs and journal", repaired=True)
