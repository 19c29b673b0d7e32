"""What `dpip snapshot create` does about the verdicts on its projects.

Behind an air gap, a fault shows only after the transfer. So the three verdicts look different, and
a complete snapshot has no warning that people would learn to ignore.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.units import short_list, shortened
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.conda import is_environment_file
from dpip.features.prefetch.reading.tools import build_command
from dpip.features.prefetch.verdict import Completeness
from dpip.resolver.markers.environment import current_target

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.prefetch.concerns import Concern
    from dpip.features.prefetch.planning.plan import Plan
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.reading.tasks import PrefetchRequest
    from dpip.features.prefetch.verdict import Verdict


class IncompleteSnapshot(DpipError):
    """A snapshot was not made, because a package is not available or a file cannot be read."""

    slug = "incomplete-snapshot"


class JudgedInstall(NamedTuple):
    """A task after all steps."""

    task: InstallTask
    plan: Plan
    verdict: Verdict

    @property
    def has_known_dependencies(self) -> bool:
        """Whether dpip knows the dependencies of its file."""
        return not self.verdict.of_kind(ConcernKind.HIDDEN_DEPENDENCIES)


def overall(installs: Iterable[JudgedInstall]) -> Completeness:
    """Return the verdict on a whole snapshot."""
    return max((each.verdict.completeness for each in installs), default=Completeness.COMPLETE)


def refuse_if_incomplete(installs: Sequence[JudgedInstall], *, has_store_failed: bool) -> None:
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
        return
    hints = []
    if has_store_failed:
        hints.append("see `dpip doctor`")
    elif any(not x.remedy and x not in task.needs.concerns for task, x in problems):
        # That would not help with an error in a file.
        hints.append("--exclude NAME makes the snapshot without that package")
    if len({each.task.project.folder for each in installs}) > 1:
        hints.append("to leave a project out, name the files of the others as arguments")
    message = f"the snapshot would be incomplete:{_listed(problems)}"
    raise IncompleteSnapshot(message, hint="; ".join(hints))


def warnings(installs: Sequence[JudgedInstall], request: PrefetchRequest) -> Iterator[str]:
    """Yield the messages for a snapshot that is made although it is not known to be complete."""
    hidden, doubts, risks = [], [], []
    for task, _, verdict in installs:
        hidden += [(task, concern) for concern in verdict.problems]
        for concern in verdict.doubts:
            if concern.kind in {ConcernKind.WITHDRAWN, ConcernKind.MAY_BE_BLOCKED}:
                risks.append(concern)
            elif concern.kind is not ConcernKind.UNBUILT:
                doubts.append((task, concern))
    # These are about a file that the snapshot has, and must not be lost in a shortened list.
    for concern in dict.fromkeys(risks):
        yield printable(f"warning: {concern}")
    if hidden:
        yield f"warning: incomplete, because dpip could not read all files:{_listed(hidden)}"
    if doubts:
        yield f"warning: an install may need more than the snapshot has:{_listed(doubts)}"
    if names := unbuilt_packages(installs):
        listed = printable(short_list(names))
        yield f"warning: unknown until built, because a build may need more packages: {listed}"
        tasks = [each.task for each in installs if unbuilt_packages([each])]
        yield f"hint: {printable(_how_to_find_out(tasks, request))}"


def unbuilt_packages(installs: Iterable[JudgedInstall]) -> list[str]:
    """Return the names of the packages of which only a build can show all that they need."""
    names = set[str]()
    for each in installs:
        if each.has_known_dependencies:
            names.update(concern.package for concern in each.verdict.of_kind(ConcernKind.UNBUILT))
    return sorted(names)


def _how_to_find_out(tasks: Sequence[InstallTask], request: PrefetchRequest) -> str:
    if not any(map(_can_be_tried, tasks)):
        return "install them with `dpip prefetch -- COMMAND`, and then run this again"
    requirements = [task.project.requirement for task in tasks if task.project.requirement]
    command = build_command(request.places, request.pythons, requirements)
    advice = f"`{command}` finds out, by running their code; then run this again"
    others = {platform_of(task.target) for task in tasks} - {platform_of(current_target())}
    if others:
        advice += f". To be sure about {', '.join(sorted(others))}, do both on such a machine"
    return advice


def _can_be_tried(task: InstallTask) -> bool:
    """Return whether `--build` would install all of a task. Extras may exclude each other."""
    for recording in filter(task.has_platform_and_python_of, task.recordings):
        if recording.trial and recording.trial.command and not recording.trial.has_everything:
            return False
    return not is_environment_file(task.project.path)


def _listed(concerns: Iterable[tuple[InstallTask, Concern]]) -> str:
    """Return concerns with their files, each on a new, indented line."""
    lines = dict.fromkeys(printable(f"{task.project}: {concern}") for task, concern in concerns)
    return "".join(f"\n  {line}" for line in shortened([*lines]))
