"""Spares the files of plans from the size limit of the store (`store/state/prefetched.py`)."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.features.prefetch.planning.plan import Plan
from dpip.features.prefetch.platforms import system_of
from dpip.features.prefetch.reading.needs import Installer
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases
from dpip.store.kept_pages import KeptPages
from dpip.store.state.prefetched import METADATA_SUFFIX, keep_prefetched, stored_hashes

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.prefetch.reading.needs import InstallTask


def keep(
    home: Path, tasks: Sequence[InstallTask], plans: Sequence[Plan], *, is_final: bool
) -> None:
    """Spare the files of plans. A final one without problems frees those of the last prefetch."""
    # Tasks for two versions of one system, or two releases of one Python, share a row.
    rows: dict[tuple[str, Path], Plan] = {}
    local: dict[tuple[str, Path], list[str]] = {}
    for task, plan in zip(tasks, plans, strict=True):
        # The files are kept while this path exists.
        row = _key(task), Path.cwd() if task.project.requirement else task.project.path
        rows[row] = rows.get(row, Plan()) + plan
        # No index may have these. Their names keep that answer, which uv needs offline too.
        local.setdefault(row, []).extend(each.name for each in task.needs.local_archives)
    with Databases(home) as databases:
        for (key, path), plan in rows.items():
            names = [*local[key, path], *(file.filename for file in plan.files)]
            names += [file.filename + METADATA_SUFFIX for file in plan.for_metadata]
            replaces = is_final and not any(each.is_problem for each in plan.concerns)
            keep_prefetched(databases.state, key, path, names, replace=replaces)
        # A round of the limit that has begun does not know these files, but spares what was used.
        needed = {file.filename for plan in plans for file in plan.files}
        with opened(home) as archives:
            archives.touch(stored_hashes(databases.catalog, needed))
            if is_final:
                KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), needed)


def _key(task: InstallTask) -> str:
    """Return the key of a task's row. It must stay the same, or earlier rows are never replaced."""
    # The marker variables of the kernel change with each update.
    platform = [task.target.variables[name] for name in ("sys_platform", "platform_machine")]
    if not task.machines.is_this_platform:
        # A later prefetch for this machine alone must not free the wheels of the others.
        platform.append(system_of(task.target).system)
    text = repr((task.project.path.resolve(), task.python, platform)) + task.project.requirement
    if task.needs.installer is Installer.UV_PIP_TOO:
        text += " uv pip"  # The file has another task, whose files must stay too.
    text += "".join(f" {words}" for words in task.chosen_parts)
    return f"trial-{hashlib.sha256(text.encode()).hexdigest()}"
