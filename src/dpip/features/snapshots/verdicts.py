"""Turns the verdicts on the projects of a snapshot into its refusal, or into warnings.

On a machine without a network, a fault shows only after the transfer. So what is known to be
missing refuses the snapshot, what may be missing gets a warning, and all else gets none.

The terms are those of `features/prefetch/`:

- a *task* is one project for one Python and platform, and `installs` are tasks with their verdicts;
- a *verdict* has *concerns*: *problems* are known to break the install, and *doubts* may;
- a *trial* is a real install by `dpip prefetch --build`, which shows what builds need;
- a *recording* lists the files that a trial or `dpip prefetch -- COMMAND` has fetched;
- *additions* are the recordings of such commands, as a task of their own.
"""

from __future__ import annotations

import shlex
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.units import short_list, shortened
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.advice import build_command
from dpip.features.prefetch.report import better_python, by_file_and_python
from dpip.projects.conda import is_environment_file
from dpip.resolver.markers.environment import current_target

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.features.prefetch.concerns import Concern
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.reading.tasks import PrefetchRequest
    from dpip.features.prefetch.report import TaskResult


class IncompleteSnapshot(DpipError):
    """A snapshot was not made, because a package is not available or a file cannot be read."""

    slug = "incomplete-snapshot"


def refuse_if_incomplete(
    installs: Sequence[TaskResult], *, has_store_failed: bool, mirror_hint: str | None = None
) -> None:
    """Raise IncompleteSnapshot if an install has a problem, or may get a wrong release.

    One problem is tolerated: dependencies that dpip cannot read, in a file that the user has not
    named, if another file could be read. A search also finds files that nobody installs, such as a
    setup.py beside the requirements.
    """
    has_read_any = any(
        install.has_known_dependencies and not install.task.downloads for install in installs
    )
    problems = []
    for task, _, verdict in installs:
        for concern in verdict.problems:
            is_hidden = concern.kind is ConcernKind.HIDDEN_DEPENDENCIES
            is_tolerated = is_hidden and not task.project.is_named and has_read_any
            if not is_tolerated:
                problems.append((task, concern))
    if not problems:
        _refuse_wrong_releases(installs)
        return
    hints = list(_advice_about_other_pythons(installs))
    if has_store_failed:
        hints.append("see `dpip doctor`")
    elif mirror_hint:
        hints.append(mirror_hint)
    elif all(task.downloads for task, _ in problems):
        hints.append("without --with-python, the snapshot contains only the packages")
    elif any(
        not concern.remedy and concern not in task.needs.concerns for task, concern in problems
    ):
        # `needs.concerns` are errors in the project's files, with which --exclude would not help.
        hints.append("--exclude NAME makes the snapshot without that package")
    hints += _hints_about_builds(problems)
    if others := _files_without_problems(installs, problems):
        hints.append(f"to leave those files out, name only the others as arguments: {others}")
    message = f"nothing was written, because something is missing:{_as_indented_list(problems)}"
    raise IncompleteSnapshot(message, hint="; ".join(hints))


def _advice_about_other_pythons(installs: Sequence[TaskResult]) -> Iterator[str]:
    """Yield the advice for each lock file that has its wheels only for another Python."""
    for results in by_file_and_python(installs):
        if better := better_python(results):
            task = results[0].task
            yield printable(f"{task.project} with Python {task.python}: {better}")


def _refuse_wrong_releases(installs: Sequence[TaskResult]) -> None:
    """Raise IncompleteSnapshot if the closed machine may take a yanked or foreign release."""
    wrong = [
        (task, concern)
        for task, _, verdict in installs
        for concern in verdict.doubts
        if concern.kind is ConcernKind.WITHDRAWN
    ]
    if wrong:
        raise IncompleteSnapshot(
            "nothing was written, because an install may get a wrong release:"
            + _as_indented_list(wrong),
            hint="do what is said there, and run this command again",
        )


def _hints_about_builds(problems: Sequence[tuple[InstallTask, Concern]]) -> list[str]:
    """Return the advice for the problems that `dpip prefetch --build` can solve."""
    hints = []
    for task, concern in problems:
        if not concern.needs_build:
            continue
        if not concern.remedy:  # The resolver gives none, as for a source archive at a URL.
            command = task.project.build_command([task.python])
            hints.append(f"`{command}` finds the dependencies, by running their code")
        platform = platform_of(task.target)
        if platform != platform_of(current_target()):
            hints.append(
                f"for {platform}, run --build and this command on such a machine, or name a file"
                " that lists the dependencies"
            )
    return list(dict.fromkeys(map(printable, hints)))


def _files_without_problems(
    installs: Sequence[TaskResult], problems: Sequence[tuple[InstallTask, Concern]]
) -> str | None:
    """Return the files that have no problem, as arguments; None if naming them would not help."""
    if not all(_is_of_file(task) for task, _ in problems):
        return None
    failed = {task.project for task, _ in problems}
    tasks = [install.task for install in installs if install.has_known_dependencies]
    projects = dict.fromkeys(task.project for task in tasks if _is_of_file(task))
    quoted = [shlex.quote(str(project.path)) for project in projects if project not in failed]
    return printable(" ".join(shortened(quoted))) if quoted else None


def _is_of_file(task: InstallTask) -> bool:
    """Return whether a task is for a file, and not for `--with`, recordings or a Python."""
    return not (task.project.is_additions or task.project.requirement or task.downloads)


def warnings(installs: Sequence[TaskResult], request: PrefetchRequest) -> Iterator[str]:
    """Yield the messages for a snapshot that is made although something is missing or unknown."""
    hidden, doubts, risks = [], [], []
    for task, _, verdict in installs:
        # The only problems that `refuse_if_incomplete` lets pass are unreadable dependencies.
        hidden += [(task, concern) for concern in verdict.problems]
        for concern in verdict.doubts:
            if concern.kind in {ConcernKind.OTHER_MACHINES, ConcernKind.MAY_BE_BLOCKED}:
                risks.append(concern)
            elif concern.kind is ConcernKind.NO_PYTHON:
                remedy = (
                    f"add --python {task.python} if the closed machine has it, or --with-python"
                )
                doubts.append((task, replace(concern, remedy=remedy)))
            elif concern.kind is not ConcernKind.UNBUILT:
                doubts.append((task, concern))
    # Risks are about a file that the snapshot has, and must not be lost in a shortened list.
    for concern in dict.fromkeys(risks):
        yield printable(f"warning: {concern}")
    if hidden:
        listed = _as_indented_list(hidden)
        yield f"warning: packages are missing, because dpip cannot read these:{listed}"
        yield "hint: if such a file is only an example or a test, name the files that you need"
    if doubts:
        yield f"warning: an install may need more than the snapshot has:{_as_indented_list(doubts)}"
    if names := unbuilt_packages(installs):
        listed = printable(short_list(names))
        yield f"warning: unknown until built, because a build may need more packages: {listed}"
    for advice in (*_advice_about_other_pythons(installs), *_how_to_find_out(installs, request)):
        yield f"hint: {printable(advice)}"


def unbuilt_packages(installs: Iterable[TaskResult]) -> list[str]:
    """Return the names of the packages of which only a build can show all that they need."""
    names = set[str]()
    for install in installs:
        if install.has_known_dependencies:
            concerns = install.verdict.of_kind(ConcernKind.UNBUILT)
            names.update(concern.package for concern in concerns if concern.package)
    return sorted(names)


def _how_to_find_out(installs: Sequence[TaskResult], request: PrefetchRequest) -> Iterator[str]:
    """Yield the commands that settle the doubts: a trial install, or a recorded command."""
    unbuilt = [install for install in installs if unbuilt_packages([install])]
    in_doubt = [install for install in installs if _needs_trial(install)]
    if tasks := [install.task for install in in_doubt if _can_be_tried(install.task)]:
        yield _advice_to_build(tasks, _places_of(tasks, installs, request), request)
    if others := [install for install in unbuilt if not _can_be_tried(install.task)]:
        yield _advice_to_record(others)


def _needs_trial(install: TaskResult) -> bool:
    """Return whether an install has a doubt that `--build` ends, and no other advice for it."""
    if unbuilt_packages([install]):
        return True
    doubts = install.verdict.of_kind(ConcernKind.UNCERTAIN)
    return install.has_known_dependencies and any(not doubt.remedy for doubt in doubts)


def _places_of(
    tasks: Sequence[InstallTask], installs: Sequence[TaskResult], request: PrefetchRequest
) -> Sequence[Path]:
    """Return the paths to give `--build` for some tasks, so that no other project's code runs.

    These are the user's own arguments, unless they include further files.
    """
    if any(task.project.requirement for task in tasks):
        return request.places  # All projects together decide the Pythons for --with.
    paths = list(dict.fromkeys(task.project.path for task in tasks))
    all_paths = {install.task.project.path for install in installs if _is_of_file(install.task)}
    return request.places if all_paths.issubset(paths) else paths


def _advice_to_record(installs: Sequence[TaskResult]) -> str:
    """Return the advice for unbuilt packages that a trial install cannot settle."""
    names = unbuilt_packages(installs)
    advice = f"install {short_list(names)} with `dpip prefetch -- COMMAND`, and then run this again"
    from_archives = {
        package.name for install in installs for package in install.plan.packages if package.files
    }
    if others := [name for name in names if name not in from_archives]:
        advice += (
            f". That adds what the builds fetch, but the warning stays for {short_list(others)}:"
            " dpip cannot tell whether a command has built a repository or a local project"
        )
    return advice


def _advice_to_build(
    tasks: Sequence[InstallTask], places: Sequence[Path], request: PrefetchRequest
) -> str:
    """Return the advice to run a trial install of some tasks, which are found at `places`."""
    requirements = [task.project.requirement for task in tasks if task.project.requirement]
    command = build_command(places, request.pythons, requirements, request.selection)
    advice = f"`{command}` finds out, by running their code; then run this again"
    if request.excluded:
        advice += ". It also installs what you have left out, so go on even if it fails"
    others = {platform_of(task.target) for task in tasks} - {platform_of(current_target())}
    if others:
        advice += f". To be sure about {', '.join(sorted(others))}, do both on such a machine"
    return advice


def _can_be_tried(task: InstallTask) -> bool:
    """Return whether `--build` may install all of a task, to judge by its earlier trials."""
    for recording in filter(task.has_platform_and_python_of, task.recordings):
        trial = recording.trial
        if trial is None or trial.has_everything:
            continue
        if trial.command:
            return False  # It has succeeded, but not with all extras: they exclude each other.
        if task.excluded or is_environment_file(task.project.path):
            # The trial has failed, perhaps for lack of an excluded package or one of conda.
            return False
    return not task.project.is_additions


def _as_indented_list(concerns: Iterable[tuple[InstallTask, Concern]]) -> str:
    """Return concerns with their files, each on a new, indented line."""
    lines = [printable(f"{task.project}: {concern}") for task, concern in concerns]
    return "".join(f"\n  {line}" for line in shortened(list(dict.fromkeys(lines))))
