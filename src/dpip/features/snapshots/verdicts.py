"""What `dpip snapshot create` does about the verdicts on its projects.

Behind an air gap, a fault shows only after the transfer. So the three results look different, and
one that says `stored` has no warning that people would learn to ignore.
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
    installs: Sequence[TaskResult], *, has_store_failed: bool, mirror_hint: str = ""
) -> None:
    """Raise IncompleteSnapshot, unless only some of the found files have hidden dependencies.

    A search also finds files that nobody installs, such as a setup.py beside the requirements.
    """
    has_read_any = any(each.has_known_dependencies and not each.task.downloads for each in installs)
    problems = []
    for task, _, verdict in installs:
        for concern in verdict.problems:
            is_hidden = concern.kind is ConcernKind.HIDDEN_DEPENDENCIES
            if not is_hidden or task.project.is_named or not has_read_any:
                problems.append((task, concern))
    if not problems:
        _refuse_wrong_releases(installs)
        return
    hints = list(_other_pythons(installs))
    if has_store_failed:
        hints.append("see `dpip doctor`")
    elif mirror_hint:
        hints.append(mirror_hint)
    elif all(task.downloads for task, _ in problems):
        hints.append("without --with-python, the snapshot contains only the packages")
    elif any(not x.remedy and x not in task.needs.concerns for task, x in problems):
        # That would not help with an error in a file.
        hints.append("--exclude NAME makes the snapshot without that package")
    hints += _hints_about_builds(problems)
    if others := _files_without_problems(installs, problems):
        hints.append(f"to leave those files out, name only the others as arguments: {others}")
    message = f"nothing was written, because something is missing:{_listed(problems)}"
    raise IncompleteSnapshot(message, hint="; ".join(hints))


def _other_pythons(installs: Sequence[TaskResult]) -> Iterator[str]:
    """Yield the advice for each lock file that has its wheels only for another Python."""
    for results in by_file_and_python(installs):
        if better := better_python(results):
            task = results[0].task
            yield printable(f"{task.project} with Python {task.python}: {better}")


def _refuse_wrong_releases(installs: Sequence[TaskResult]) -> None:
    wrong = [
        (task, concern)
        for task, _, verdict in installs
        for concern in verdict.doubts
        if concern.kind is ConcernKind.WITHDRAWN
    ]
    if wrong:
        raise IncompleteSnapshot(
            f"nothing was written, because an install may get a wrong release:{_listed(wrong)}",
            hint="do what is said there, and run this command again",
        )


def _hints_about_builds(problems: Sequence[tuple[InstallTask, Concern]]) -> list[str]:
    hints = []
    for task, concern in problems:
        if not concern.needs_build:
            continue
        # The resolver names no remedy, as for a source archive at a URL.
        if not concern.remedy:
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
) -> str:
    """Return their paths as arguments; "" if leaving files out would not help."""
    if not all(_is_of_file(task) for task, _ in problems):
        return ""
    failed = {task.project for task, _ in problems}
    read = [each.task for each in installs if each.has_known_dependencies]
    projects = dict.fromkeys(task.project for task in read if _is_of_file(task))
    quoted = [shlex.quote(str(each.path)) for each in projects if each not in failed]
    return printable(" ".join(shortened(quoted)))


def _is_of_file(task: InstallTask) -> bool:
    return not (task.project.is_additions or task.project.requirement or task.downloads)


def warnings(installs: Sequence[TaskResult], request: PrefetchRequest) -> Iterator[str]:
    """Yield the messages for a snapshot that is made although something is missing or unknown."""
    hidden, doubts, risks = [], [], []
    for task, _, verdict in installs:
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
    # These are about a file that the snapshot has, and must not be lost in a shortened list.
    for concern in dict.fromkeys(risks):
        yield printable(f"warning: {concern}")
    if hidden:
        yield f"warning: packages are missing, because dpip cannot read these:{_listed(hidden)}"
        yield "hint: if such a file is only an example or a test, name the files that you need"
    if doubts:
        yield f"warning: an install may need more than the snapshot has:{_listed(doubts)}"
    if names := unbuilt_packages(installs):
        listed = printable(short_list(names))
        yield f"warning: unknown until built, because a build may need more packages: {listed}"
    for advice in (*_other_pythons(installs), *_how_to_find_out(installs, request)):
        yield f"hint: {printable(advice)}"


def unbuilt_packages(installs: Iterable[TaskResult]) -> list[str]:
    """Return the names of the packages of which only a build can show all that they need."""
    names = set[str]()
    for each in installs:
        if each.has_known_dependencies:
            names.update(concern.package for concern in each.verdict.of_kind(ConcernKind.UNBUILT))
    return sorted(names)


def _how_to_find_out(installs: Sequence[TaskResult], request: PrefetchRequest) -> Iterator[str]:
    unbuilt = [each for each in installs if unbuilt_packages([each])]
    in_doubt = [each for each in installs if _needs_trial(each)]
    if tasks := [each.task for each in in_doubt if _can_be_tried(each.task)]:
        yield _advice_to_build(tasks, _places_of(tasks, installs, request), request)
    if others := [each for each in unbuilt if not _can_be_tried(each.task)]:
        yield _advice_to_record(others)


def _needs_trial(install: TaskResult) -> bool:
    """Return whether it has a doubt that `--build` ends, and that has no advice of its own."""
    if unbuilt_packages([install]):
        return True
    doubts = install.verdict.of_kind(ConcernKind.UNCERTAIN)
    return install.has_known_dependencies and any(not each.remedy for each in doubts)


def _places_of(
    tasks: Sequence[InstallTask], installs: Sequence[TaskResult], request: PrefetchRequest
) -> Sequence[Path]:
    """Return the arguments that select some tasks. The code of other projects need not run."""
    if any(task.project.requirement for task in tasks):
        return request.places  # Their projects decide the Pythons for --with.
    paths = list(dict.fromkeys(task.project.path for task in tasks))
    for task, _, _ in installs:
        if _is_of_file(task) and task.project.path not in paths:
            return paths
    return request.places


def _advice_to_record(installs: Sequence[TaskResult]) -> str:
    names = unbuilt_packages(installs)
    advice = f"install {short_list(names)} with `dpip prefetch -- COMMAND`, and then run this again"
    from_archives = {x.name for each in installs for x in each.plan.packages if x.files}
    if others := [name for name in names if name not in from_archives]:
        advice += (
            f". That adds what the builds fetch, but the warning stays for {short_list(others)}:"
            " dpip cannot tell whether a command has built a repository or a local project"
        )
    return advice


def _advice_to_build(
    tasks: Sequence[InstallTask], places: Sequence[Path], request: PrefetchRequest
) -> str:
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
    """Return whether `--build` may install all of a task."""
    for recording in filter(task.has_platform_and_python_of, task.recordings):
        trial = recording.trial
        if trial is None or trial.has_everything:
            continue
        if trial.command:
            return False  # Its extras exclude each other.
        if task.excluded or is_environment_file(task.project.path):
            return False  # It has failed, perhaps for lack of an excluded package or one of conda.
    return not task.project.is_additions


def _listed(concerns: Iterable[tuple[InstallTask, Concern]]) -> str:
    """Return concerns with their files, each on a new, indented line."""
    lines = []
    for task, concern in concerns:
        line = str(concern)
        if not line.startswith(f"{task.project} "):
            line = f"{task.project}: {line}"
        lines.append(printable(line))
    return "".join(f"\n  {line}" for line in shortened(list(dict.fromkeys(lines))))
