"""What `dpip doctor` says about the projects in the current folder."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from dpip.cli.additions import DoctorReport
from dpip.features.prefetch.readiness import OfflineStatus, summary

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.settings import Settings


def examine_projects(settings: Settings) -> DoctorReport:
    """Return which projects install offline. It is no failure if some do not."""
    statuses = summary(Path(), settings)
    return DoctorReport({"offline": statuses}, list(_lines(statuses)))


def _lines(statuses: dict[str, OfflineStatus]) -> Iterator[str]:
    """Yield which projects in this folder install offline."""
    others = {
        project: each for project, each in statuses.items() if each is not OfflineStatus.READY
    }
    if statuses:
        folders = {Path(project).parent for project in statuses}
        ready = folders - {Path(project).parent for project in others}
        yield f"{len(ready)} of {len(folders)} projects in this folder install offline"
    for project, status in others.items():
        yield f"    {project}: {status}, see `dpip prefetch --check`"
