"""Keeps the record of damaged files true: a finding stays until its file is mended or gone."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipfs.disk import LOST, check_archive
from dpip.ipfs.errors import Unavailable
from dpip.store.archives.install_cache import InstallCache
from dpip.store.state import findings
from dpip.store.state.findings import Finding

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from dpip.ipfs.disk import Archives, FileFinding
    from dpip.store.databases import Databases

DAMAGED_CATALOG = "damaged-catalog"
DAMAGED_PREPARED_WHEEL = "damaged-prepared-wheel"
"""Kind of the finding about a prepared wheel, which installs then no longer use."""
REPLACED_KEY = "replaced-key"
"""Not a finding of `dpip store verify`: the node has made a new key in place of a damaged one."""
OF_COMPLETE_FILES = frozenset({LOST, "damaged-archive"})
"""The kinds of findings whose file must not be served."""


def record(
    databases: Databases,
    archives: Archives,
    found: Iterable[FileFinding],
    *,
    checked: Container[str] | None = (),
) -> None:
    """Record the findings that are not repaired. Raises the errors of `State`.

    They replace the earlier ones about the archives whose SHA-256 was `checked`; with None, all.
    """
    earlier = [each for each in findings.recorded(databases.state) if each.kind != REPLACED_KEY]
    mended = [each for each in earlier if checked is None or each.sha256 in checked]
    lasting = []
    for each in found:
        finding = Finding(each.kind, each.name, each.hashes.get("index") or "", each.detail)
        if not each.repaired:
            lasting.append(finding._replace(fingerprint=_fingerprint(databases, archives, finding)))
    findings.update(databases.state, found=lasting, mended=mended)


def forget_mended(databases: Databases, archives: Archives) -> list[Finding]:
    """Check the recorded files again that have changed since, and return the findings that remain.

    Raises IpfsError, OSError and the errors of `State`.
    """
    for finding in findings.recorded(databases.state):
        if finding.kind == REPLACED_KEY:
            continue
        if (fingerprint := _fingerprint(databases, archives, finding)) == finding.fingerprint:
            continue
        if finding.sha256 and _is_still_damaged(databases, archives, finding):
            findings.update(databases.state, found=[finding._replace(fingerprint=fingerprint)])
        else:
            findings.update(databases.state, mended=[finding])
    return findings.recorded(databases.state)


def _is_still_damaged(databases: Databases, archives: Archives, finding: Finding) -> bool:
    sha256 = finding.sha256
    known = (
        databases.catalog.archive(sha256) or archives.find(sha256) or archives.files.find(sha256)
    )
    if known is None:
        return False  # The size limit or `dpip store gc` has removed it.
    try:
        return check_archive(archives, sha256, known.filename, known.size) is not None
    except (Unavailable, OSError):
        return True


def _fingerprint(databases: Databases, archives: Archives, finding: Finding) -> str:
    if finding.kind == DAMAGED_CATALOG:
        return str(databases.catalog.epoch)
    if finding.kind == DAMAGED_PREPARED_WHEEL:
        return str(finding.name in InstallCache(databases.home.root).damaged())
    if not finding.sha256:
        return ""  # Only the next `dpip store verify` can tell.
    file = archives.files.find(finding.sha256)
    is_recorded = databases.catalog.archive(finding.sha256) is not None
    return f"{file and (file.size, file.modified)} {is_recorded}"
