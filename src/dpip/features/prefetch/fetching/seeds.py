"""The seed packages: what tools fetch for a new environment, although no project names it.

pipx installs pip into its own environment, and many scripts begin by upgrading pip, setuptools and
wheel. Nobody has asked for these, so they are never a reason for an error: each one that cannot be
had is left out, and the others are still fetched. They are looked for on pip's indexes.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.errors import UsageError
from dpip.features.prefetch.fetching.fetch import fetch
from dpip.features.prefetch.reading.files import RemoteIncludes
from dpip.features.prefetch.reading.needs import InstallRequest, InstallTask, Requirements
from dpip.features.prefetch.reading.project import needs_of
from dpip.features.prefetch.reading.tasks import project_of_requirement
from dpip.resolver.inputs import FormatControl

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.base.system.claims import FileClaim
    from dpip.features.prefetch.reading.needs import Machines
    from dpip.resolver.search.facts import CandidateFile
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord

SEEDS = ("pip", "setuptools", "wheel")
_ONLY_WHEELS = FormatControl(no_sdists=frozenset({":all:"}))


@dataclass(frozen=True, slots=True)
class Seeds:
    """The stored files of the seed packages and their dependencies, and those just downloaded."""

    records: tuple[FileRecord, ...] = ()
    downloaded: tuple[CandidateFile, ...] = ()


def fetch_seeds(
    machines: Iterable[Machines],
    settings: Settings,
    claim: FileClaim,
    *,
    quiet: bool,
    excluded: frozenset[str] = frozenset(),
    for_this_home: bool = False,
) -> Seeds:
    """Fetch the newest seed packages for some machines. `excluded` are normalized names."""
    remote = RemoteIncludes(offline=settings.offline)
    # Each target once. It cannot be hashed, so its `repr` is the key.
    by_target = {repr(group.target): group for group in machines}
    tasks = []
    for group in by_target.values():
        for name in SEEDS:
            task = _seed_task(name, group, remote)
            if task and name not in excluded:
                tasks.append(replace(task, excluded=excluded))
    if not tasks:
        return Seeds()
    fetched = fetch(tasks, settings, claim, quiet=quiet, for_this_home=for_this_home)
    records = []
    for plan in fetched.plans:
        if not plan.has_problems:
            records += [fetched.catalog_entries[file] for file in plan.files]
    return Seeds(tuple(records), fetched.downloaded)


def _seed_task(name: str, machines: Machines, remote: RemoteIncludes) -> InstallTask | None:
    """Return the task that installs a seed package from wheels; None if there can be none."""
    project = project_of_requirement(name)
    try:
        needs = needs_of(project, machines.target, remote)
    except UsageError:
        return None  # pip's settings are invalid, which need not matter to a project of uv.
    if needs is None or needs.requirements is None:
        return None
    # Only wheels count: a build would need the very packages that these are meant to supply.
    request = structs.replace(needs.requirements.everything, formats=_ONLY_WHEELS)
    return InstallTask(
        project, machines, replace(needs, requirements=Requirements(InstallRequest(request)))
    )
