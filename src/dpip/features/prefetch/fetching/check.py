"""Checks the files of plans: each has to be stored, and no rule may block it.

A plan has the files that a task needs, which is one project on one Python and platform. Each file
that fails the check adds a concern to its plan: a reason why the install may fail offline.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.features.guard.rules import Action, NoticeKind
from dpip.features.prefetch.concerns import Concern, ConcernKind, missing
from dpip.features.prefetch.planning.index_view import IndexView
from dpip.features.prefetch.planning.plan import Plan
from dpip.features.prefetch.planning.planner import Planner
from dpip.features.prefetch.reading.connections import by_connection
from dpip.features.prefetch.stored.packages import offline_packages
from dpip.features.prefetch.stored.repositories import StoredRepositories
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from dpip.features.prefetch.planning.plan import PlannedPackage
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.stored.index import SnapshotFiles
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver.search.facts import CandidateFile
    from dpip.settings import Settings


def check(
    tasks: Sequence[InstallTask], settings: Settings, snapshots: SnapshotFiles | None
) -> list[Plan]:
    """Return the checked plan of each task, from what an offline node would offer."""
    if not Home(settings.home).has_state():
        empty_home = missing("nothing is stored yet")
        return [Plan(concerns=(*task.needs.concerns, empty_home)) for task in tasks]
    plans: dict[int, Plan] = {}
    for connection, group in by_connection(tasks).items():
        with (
            offline_packages(tasks, settings, snapshots, connection) as stored,
            StoredRepositories(settings, snapshots=snapshots) as repositories,
        ):
            planner = Planner(IndexView(stored), repositories)
            for position, task in group.items():
                plans[position] = check_files(planner.plan(task), stored)
    return [plans[position] for position in sorted(plans)]


def check_files(
    plan: Plan, stored: StoredPackages, skipped: Collection[CandidateFile] = ()
) -> Plan:
    """Add a concern for each file that an offline node would not serve, except `skipped` ones."""
    wanted = (file for file in plan.files if file not in skipped)
    reasons = (stored.for_file(file).why_not_served(file) for file in wanted)
    concerns = [missing(reason) for reason in reasons if reason]
    for package in plan.packages:
        is_from_index = any(file.index for file in package.files)
        if not is_from_index:
            concerns += _blocks_by_name(package, stored)
    return plan.with_concerns(concerns)


def _blocks_by_name(package: PlannedPackage, stored: StoredPackages) -> Iterator[Concern]:
    """Apply blocks to a package from git or from a URL, whose file has a name like `main.zip`."""
    # A quarantine is left out, because the name alone does not tell which files it covers.
    rules = replace(stored.guards.main.rules(package.name), quarantine=None)
    notice = rules.block(package.version)
    has_blocks = any(entry.action is Action.BLOCK for entry in rules.rule_entries)
    if notice and notice.kind is NoticeKind.BLOCKED:
        yield missing(notice.message)
    elif not package.version and (has_blocks or rules.malicious):
        yield Concern(
            ConcernKind.MAY_BE_BLOCKED,
            f"releases of {package.name} are blocked, and dpip cannot tell without a build whether"
            " this is one of them",
        )
