"""Protects the files of plans from the size limit of the store (`store/state/prefetched.py`).

A task is one project on one Python and platform, and its plan has the files that it needs. Their
names are written to a row of the state database, and a cleanup spares what any row names.
"""

from __future__ import annotations

import hashlib
import os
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


def protect_files(
    home: Path, tasks: Sequence[InstallTask], plans: Sequence[Plan], *, is_final: bool
) -> None:
    """Protect the files of each task's plan from the size limit.

    If a plan `is_final` and has no problems, the files of the task's last prefetch are released.
    """
    # Tasks for two versions of one system, or two releases of one Python, share a row.
    plan_by_row: dict[tuple[str, Path], Plan] = {}
    local_names_by_row: dict[tuple[str, Path], list[str]] = {}
    for task, plan in zip(tasks, plans, strict=True):
        # The files are protected while this path exists. A value of `--with` has no file, so the
        # working directory stands in.
        path = Path.cwd() if task.project.requirement else task.project.path
        row = _row_key(task), path
        plan_by_row[row] = plan_by_row.get(row, Plan()) + plan
        # Local archives are not stored. Their names protect what an index has said about their
        # projects, even "not found", because uv needs that answer offline.
        local_names = [archive.name for archive in task.needs.local_archives]
        local_names_by_row.setdefault(row, []).extend(local_names)

    with Databases(home) as databases:
        for (key, path), plan in plan_by_row.items():
            names = [*local_names_by_row[key, path], *(file.filename for file in plan.files)]
            names += [file.filename + METADATA_SUFFIX for file in plan.for_metadata]
            replaces_earlier = is_final and not plan.has_problems
            keep_prefetched(databases.state, key, path, names, replace=replaces_earlier)
        # A cleanup that is already running has not read these rows, but spares recently used files.
        needed = {file.filename for plan in plans for file in plan.files}
        with opened(home) as archives:
            archives.touch(stored_hashes(databases.catalog, needed))
            if is_final:
                KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), needed)


def _row_key(task: InstallTask) -> str:
    """Return the key of a task's row. It must stay the same, or earlier rows are never replaced."""
    # Only these two marker variables count: others change with each update of the kernel.
    platform = [task.target.variables[name] for name in ("sys_platform", "platform_machine")]
    if not task.machines.is_this_platform:
        # A later prefetch for this machine alone must not free the wheels of the others.
        platform.append(system_of(task.target).system)
    # Stored keys hash the `repr` of a tuple. It is spelled out, so that no Python can change it.
    path_type = "WindowsPath" if os.name == "nt" else "PosixPath"
    path = task.project.path.resolve().as_posix()
    text = f"({path_type}({path!r}), {task.python!r}, {platform!r})"
    text += task.project.requirement or ""
    if task.needs.installer is Installer.UV_PIP_TOO:
        text += " uv pip"  # The same file also has a task for pip, whose files must stay too.
    text += "".join(f" {words}" for words in task.chosen_parts)
    return f"trial-{hashlib.sha256(text.encode()).hexdigest()}"
