"""The seed packages: what tools fetch for a new environment, although no project names it.

pipx installs pip into its own environment, and many scripts begin by upgrading pip, setuptools and
wheel. Nobody has asked for these, so they are never a reason for an error: each one that cannot be
had is left out, and the others are still fetched. They are looked for on pip's indexes.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.features.prefetch import projects, readiness
from dpip.features.prefetch.excluded import task_without
from dpip.features.prefetch.fetch import prefetch
from dpip.resolver.inputs import FormatControl

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from dpip.features.prefetch.projects import InstallTask
    from dpip.resolver.search.facts import CandidateFile
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord

SEEDS = ("pip", "setuptools", "wheel")
_ONLY_WHEELS = FormatControl(no_sdists=frozenset({":all:"}))


@dataclass(slots=True)
class Seeds:
    """The stored files of the seed packages and their dependencies, and those just downloaded."""

    records: list[FileRecord] = field(default_factory=list)
    downloaded: list[CandidateFile] = field(default_factory=list)


def fetch_seeds(
    tasks: Sequence[InstallTask],
    settings: Settings,
    *,
    quiet: bool,
    excluded: Collection[str] = (),
    keep: bool = False,
) -> Seeds:
    """Fetch the newest seed packages for each environment of `tasks`.

    `excluded` are normalized names. With `keep`, the size limit of the store spares the files.
    """
    environments = {repr(task.target): task for task in tasks}.values()
    wanted = [
        task_without(_seed_task(name, like), excluded)
        for like in environments
        for name in SEEDS
        if name not in excluded
    ]
    if not wanted:
        return Seeds()
    fetched = prefetch(wanted, settings, quiet=quiet)
    if keep:
        readiness.keep(settings.home, wanted, fetched.plans, is_final=True)
    complete = (plan for plan in fetched.plans if not plan.problems)
    return Seeds([fetched.records[x] for plan in complete for x in plan.files], fetched.files)


def _seed_task(name: str, like: InstallTask) -> InstallTask:
    task = projects.task_for(name, like)
    # A build would need the very packages that these are meant to supply.
    requests = [
        tuple(structs.replace(each, formats=_ONLY_WHEELS) for each in alternatives)
        for alternatives in task.needs.requests
    ]
    return replace(task, needs=replace(task.needs, requests=requests))
