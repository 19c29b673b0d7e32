"""Which of the found files the user has asked about.

A search below a project also finds its examples, fixtures and documentation. These are fetched too,
but nobody will lock a fixture, so they are *incidental*: their results do not decide the exit code.

A *task* is one file with one Python on one platform. A *selection* is the user's `--package`,
`--group` and similar options, and a task's `needs.choice` is what these mean for its file.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.units import short_list
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.projects.files import ProjectFiles
from dpip.projects.reader import is_project
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import PROJECT_FILE
from dpip.tools import is_lock

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.projects.model import PartSelection


def mark_incidental(tasks: Sequence[InstallTask], places: Sequence[Path]) -> list[InstallTask]:
    """Return the same tasks, with a mark on those that merely lie below a named project."""
    folders = [place.resolve() for place in places if place.is_dir()]
    project_folders = {folder: _project_folders(folder, tasks) for folder in folders}
    own_folders = set().union(*project_folders.values())
    marked = []
    for task in tasks:
        folder = task.project.folder.resolve()
        # The nearest named folder decides: the user may have named a folder of examples as well as
        # the project above it.
        nearest = next(
            (path for path in (folder, *folder.parents) if path in project_folders), None
        )
        is_below_project = nearest is not None and bool(project_folders[nearest])
        is_own = task.project.is_named or folder in own_folders
        marked.append(replace(task, is_incidental=is_below_project and not is_own))
    return marked


def _project_folders(root: Path, tasks: Sequence[InstallTask]) -> set[Path]:
    """Return the folders of the project in `root`, of its members and of its path dependencies.

    The set is empty if `root` has no project.
    """
    folders = {root, root / "requirements"}
    if (root / PROJECT_FILE).exists():
        # A member of a workspace has the lock file above it.
        folders.update(root.parents)
    own = [task for task in tasks if task.project.folder.resolve() in folders]
    if not any(map(_is_real_project, own)):
        return set()
    with suppress(UsageError):  # The task of that file reports it.
        members = ProjectFolder(root, ProjectFiles()).member_folders
        folders.update(member.resolve() for member in members)
    with_members = [task for task in tasks if task.project.folder.resolve() in folders]
    return folders.union(*(task.built_folders | task.locked_folders for task in with_members))


def _is_real_project(task: InstallTask) -> bool:
    """Return whether a file is a lock file, or a project that needs more than its own build.

    A requirements file is neither. At the top of a repository with several services it often has
    only the linters, and must not make those services incidental.
    """
    path, needs = task.project.path, task.needs
    if is_lock(path.name):
        return True
    return is_project(path) and bool(
        needs.requirements
        or needs.has_concern(ConcernKind.HIDDEN_DEPENDENCIES)
        or task.built_folders - {task.project.folder.resolve()}
        or (needs.choice and needs.choice.leaves_out)
    )


def apply_selection(tasks: Sequence[InstallTask], selection: PartSelection) -> list[InstallTask]:
    """Return the tasks that remain with `--package`, and note what the selection does not affect.

    Raises UsageError for a selected name that no project has, unless an unreadable one may have it.
    """
    if not any(_is_unreadable(task) for task in tasks if not task.is_incidental):
        _check_names(tasks, selection)
    kept = list(tasks)
    if selection.packages:
        kept = [
            # An example counts like the project if the user has asked for it by its name.
            replace(task, is_incidental=task.is_incidental and not _has_named_package(task))
            for task in tasks
            if _has_named_package(task) or task.project.is_named or _is_unreadable(task)
        ]
    _mention_unaffected([task for task in kept if not task.is_incidental], selection)
    return kept


def _mention_unaffected(tasks: Sequence[InstallTask], selection: PartSelection) -> None:
    """Name the files and the groups that go along, although the user may not expect that."""
    choices = [task.needs.choice for task in tasks if task.needs.choice]
    groups = {name for choice in choices for name in choice.parts.groups} - set(selection.groups)
    if selection.no_dev and groups:
        sys.stderr.write(
            f"note: these default groups still go along: {printable(short_list(sorted(groups)))};"
            " --no-group NAME leaves one out\n"
        )
    unaffected = set()
    for task in tasks:
        is_taken_whole = not task.needs.choice and not _is_unreadable(task)
        is_file = not task.project.requirement  # Otherwise it is a value of --with.
        if is_taken_whole and is_file:
            unaffected.add(str(task.project))
    if paths := sorted(unaffected):
        sys.stderr.write(
            f"note: {printable(' '.join(selection.options()))} does not apply to"
            f" {printable(short_list(paths))}; to leave out a file, name the others as arguments\n"
        )


def _has_named_package(task: InstallTask) -> bool:
    """Return whether a task's file has a project or a member that `--package` names."""
    return task.needs.choice is not None and bool(task.needs.choice.selection.packages)


def _is_unreadable(task: InstallTask) -> bool:
    """Return whether a file may have groups and members, but is too faulty to tell."""
    path = task.project.path
    has_failed = task.needs.choice is None and task.needs.has_concern(ConcernKind.UNSOLVED)
    return has_failed and (is_lock(path.name) or is_project(path))


def _check_names(tasks: Sequence[InstallTask], selection: PartSelection) -> None:
    """Raise UsageError for a selected package, group or extra that no project has."""
    choices = [task.needs.choice for task in tasks if task.needs.choice]
    # --package may name any project, even an incidental one. Groups and extras are looked for in
    # the projects that it names, or without it in those that are not incidental.
    packages = {name for choice in choices for name in choice.offered.packages}
    own_choices = [
        task.needs.choice for task in tasks if task.needs.choice and not task.is_incidental
    ]
    if selection.packages:
        own_choices = [choice for choice in choices if choice.selection.packages]
    groups = {name for choice in own_choices for name in choice.offered.groups}
    extras = {name for choice in own_choices for name in choice.offered.extras}
    for kind, asked_for, offered in (
        ("package", selection.packages, packages),
        ("group", (*selection.groups, *selection.no_groups), groups),
        ("extra", selection.extras, extras),
    ):
        if unknown := set(asked_for) - offered:
            raise UsageError(
                f"there is no {kind} {min(unknown)!r}",
                hint=f"the {kind}s are: {short_list(sorted(offered)) or 'none'}",
            )
