"""What `dpip prefetch -- COMMAND` has added to the project in a folder (decision 68).

An addition is a stored file, known by its name and its hash. The command is not kept. For later
prefetches and snapshots, the additions of a folder are one more task, so blocks, `--exclude` and
the rules for private packages apply as they do to any other file.
"""

from __future__ import annotations

import json
import os
import re
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.cli.text import printable
from dpip.client.command.project_indexes import user_indexes
from dpip.features.prefetch.excluded import package_of
from dpip.features.prefetch.platforms import system_of
from dpip.features.prefetch.project_pythons import minor
from dpip.features.prefetch.project_tools import working_directory
from dpip.features.prefetch.projects import InstallTask, LocalProject, Needs, new_task
from dpip.features.prefetch.stored_packages import OWN
from dpip.features.prefetch.unread import unread_files
from dpip.home import Home
from dpip.resolver.markers.environment import current_target
from dpip.resolver.search.facts import CandidateFile
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases
from dpip.store.kept_pages import KeptPages
from dpip.store.state.prefetched import ADDITION, drop_additions, keep_prefetched, read_additions

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from dpip.features.prefetch.unread import UnreadFile
    from dpip.resolver.search.facts import FileKind

_FILE, _COVERED = "file", "covered"
"""The kinds of rows: an added file, and the version of an unread file whose program has run."""
_CPYTHON = re.compile(r"-cp3(\d+)-cp3\d+-")


class FolderAdditions(NamedTuple):
    """The additions of one folder, which has no links in its path. `keys` are those of its rows."""

    folder: Path
    files: list[CandidateFile]
    covered: set[str]
    keys: list[str]


def add(
    home: Path, folder: Path, files: Iterable[CandidateFile], covered: Iterable[UnreadFile]
) -> None:
    """Add stored files to the project in a folder, and spare them from the size limit.

    `covered` are the files whose program has fetched them.
    """
    folder = folder.resolve()
    rows = {(_FILE, x.filename, x.sha256, x.index, x.url): [x.filename] for x in files}
    with Databases(home) as databases, opened(home) as archives:
        for fields, names in (*rows.items(), *(((_COVERED, x.version), []) for x in covered)):
            key = ADDITION + json.dumps([str(folder), *fields])
            keep_prefetched(databases.state, key, folder, names, replace=True)
        archives.touch({sha256 for _, _, sha256, *_ in rows if sha256})
        added = [name for names in rows.values() for name in names]
        KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), added)


def find(home: Path, places: Sequence[Path]) -> list[FolderAdditions]:
    """Return the additions in and below the folders among `places`, and beside the files."""
    if not Home(home).has_state():
        return []
    tops = [each.resolve() for each in filter(os.path.isdir, places)]
    beside = {working_directory(each).resolve() for each in filter(os.path.isfile, places)}
    with Databases(home) as databases:
        rows = read_additions(databases.state)
    found: dict[Path, FolderAdditions] = {}
    for key, folder in rows:
        if folder in beside or (any(map(folder.is_relative_to, tops)) and os.path.isdir(folder)):  # noqa: PTH112 - it raises no error
            own = found.setdefault(folder, FolderAdditions(folder, [], set(), []))
            own.keys.append(key)
            _, kind, *fields = json.loads(key.removeprefix(ADDITION))
            if kind == _FILE:
                own.files.append(added_file(*fields))
            else:
                own.covered.update(fields)
    return list(found.values())


def forget(home: Path, additions: Iterable[FolderAdditions]) -> None:
    """Drop additions. Their files stay in the cache."""
    if keys := [key for each in additions for key in each.keys]:
        with Databases(home) as databases:
            drop_additions(databases.state, keys)


def added_file(filename: str, sha256: str, index: str, url: str) -> CandidateFile:
    """Return a file of an index. Without an `index`, it is found by its hash alone."""
    kind: FileKind = "wheel" if filename.endswith(".whl") else "sdist"
    return CandidateFile(filename, url, kind, sha256, index=index)


def tasks_of(
    additions: Iterable[FolderAdditions],
    others: Sequence[InstallTask],
    pythons: Sequence[str],
    platforms: Sequence[str],
    *,
    all_versions: bool,
) -> list[InstallTask]:
    """Return a task for the additions of each folder, as `projects.read` has for the `others`."""
    tasks, own = [], minor(current_target().python)
    for folder, files, *_ in (each for each in additions if each.files):
        project = LocalProject(_shown(folder), is_additions=True)
        # One command may install for several Pythons, and its wheels show which.
        used = sorted({f"3.{x[1]}" for file in files if (x := _CPYTHON.search(file.filename))})
        usual = used or [*dict.fromkeys(task.python for task in others)] or [own]
        for python, platform in product(pythons or usual, platforms or (None,)):
            needs = Needs(added=files, source_indexes={x.index for x in files} - {"", OWN})
            needs.add_credentials(index.url for index in user_indexes(folder, os.environ))
            # This interpreter knows its tags best.
            named = None if python == own and not pythons else python
            task = new_task(project, needs, named, platform, all_versions=all_versions)
            if not _is_this_system(task) or (used and task.python not in used):
                needs.doubts.append(
                    "they were fetched on another platform or for another Python, so the command"
                    " may need more"
                )
            tasks.append(task)
    return tasks


def describe(additions: FolderAdditions, excluded: Collection[str] = ()) -> str:
    """Return a line with the names of all added packages."""
    names = ", ".join(sorted(set(map(package_of, additions.files)).difference(excluded)))
    where = "" if _shown(additions.folder) == Path() else f" in {_shown(additions.folder)}"
    return printable(f"additions from `dpip prefetch -- COMMAND`{where}: {names or 'none'}")


def _is_this_system(task: InstallTask) -> bool:
    return system_of(task.target).system == system_of(current_target()).system


def _shown(folder: Path) -> Path:
    return folder.relative_to(Path.cwd()) if folder.is_relative_to(Path.cwd()) else folder


def still_unread(
    places: Sequence[Path], tasks: Iterable[InstallTask], additions: Iterable[FolderAdditions]
) -> list[UnreadFile]:
    """Return the unread files of projects whose program has not run since they last changed."""
    folders = [each if each.is_dir() else _shown(working_directory(each)) for each in places]
    folders += (task.project.folder for task in tasks)
    covered = {(each.folder, version) for each in additions for version in each.covered}
    files = unread_files(folders)
    return sorted(
        (x for x in files if (x.path.parent.resolve(), x.version) not in covered),
        key=lambda file: file.path,
    )
