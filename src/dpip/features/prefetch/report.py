"""What `dpip prefetch` prints: the result for each file, as text or as JSON.

Snapshots and wheelhouses use the same words. These state what is stored. Only a trial install lets
dpip say that a project installs offline.
"""

from __future__ import annotations

import shlex
from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

from packaging.version import Version

from dpip.base.units import counted, short_list, shortened
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.verdict import Status

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.features.prefetch.planning.plan import Plan
    from dpip.features.prefetch.reading.needs import InstallTask, LocalProject
    from dpip.features.prefetch.verdict import Verdict

MAX_LINES = 5
"""Number of reasons that are printed for each file."""


class TaskResult(NamedTuple):
    """A task after all steps."""

    task: InstallTask
    plan: Plan
    verdict: Verdict

    @property
    def has_known_dependencies(self) -> bool:
        """Whether dpip knows the dependencies of its file."""
        return not self.verdict.of_kind(ConcernKind.HIDDEN_DEPENDENCIES)


def worst(results: Iterable[TaskResult]) -> Status:
    """Return the status of several tasks together."""
    return max((each.verdict.status for each in results), default=Status.STORED)


def projects_as_json(results: Sequence[TaskResult]) -> Iterator[dict[str, Any]]:
    """Yield the result for each folder. `pythons` are those for which all its files are stored."""
    for folder, own in _by_folder(results).items():
        verdicts = [each.verdict for each in own]
        by_python = _by_python(own)
        yield {
            "folder": str(folder),
            "files": _unique(_file_name(each.task.project) for each in own),
            "status": str(worst(own)),
            "incidental": all(result.task.is_incidental for result in own),
            "file_count": file_count(own),
            "pythons": [x for x in by_python if worst(by_python[x]) is Status.STORED],
            "python_from": {each.task.python: each.task.machines.python_from for each in own},
            "missing": _unique(each for verdict in verdicts for each in verdict.problems),
            "unknown": _unique(each for verdict in verdicts for each in verdict.doubts),
            "on_team_node": sorted({name for each in own for name in each.plan.on_team_node}),
            "installs_offline": _installs_offline(own),
            "proved_by": _unique(each.proved_by for each in verdicts if each.proved_by),
        }


def heading(results: Sequence[TaskResult]) -> str:
    """Return "uv.lock: stored for Python 3.12 (from .venv)" for one file and one Python."""
    task = results[0].task
    python = f"Python {task.python} (from {task.machines.python_from})"
    return f"{task.project}: {worst(results)} for {python}"


def lines_for_files(results: Sequence[TaskResult]) -> Iterator[str]:
    """Yield the result for each file and Python."""
    groups: dict[tuple[LocalProject, str], list[TaskResult]] = {}
    for each in results:
        groups.setdefault((each.task.project, each.task.python), []).append(each)
    for own in groups.values():
        for line in _details(own):
            yield printable(f"{heading(own)}: {line}")


def counts(results: Sequence[TaskResult], unreadable: int = 0) -> str:
    """Return a line such as "3 projects: 2 stored, 1 unknown". `unreadable` counts paths."""
    projects = _by_folder(results).values()
    numbers = Counter(map(worst, projects))
    line = f"{counted(len(projects), 'project')}: "
    line += ", ".join(f"{numbers[status]} {status}" for status in sorted(numbers))
    line += _tried(results)
    if unreadable:
        line += f"; {counted(unreadable, 'file')} not read"
    return line


def success_line(results: Sequence[TaskResult]) -> str:
    """Return the last line of a prefetch in which all of the user's projects are stored."""
    number = len(_by_folder(results))
    pythons = " and ".join(sorted(_by_python(results), key=Version))
    line = f"{counted(number, 'project')}: {number} stored for offline use with Python {pythons}"
    return line + _tried(results)


def incidental_failures(results: Sequence[TaskResult]) -> Iterator[str]:
    """Yield one line if something that was only found below the user's project is not stored."""
    failed = (result.task for result in results if result.verdict.status is not Status.STORED)
    if paths := _unique(task.project for task in failed if task.is_incidental):
        names = printable(short_list(paths, MAX_LINES))
        yield f"Found below the project, but not stored: {names} (name one to see why)"


def _tried(results: Sequence[TaskResult]) -> str:
    tried = sum(map(_installs_offline, _by_folder(results).values()))
    return f"; {tried} {'installs' if tried == 1 else 'install'} offline" if tried else ""


def could_be_tried(result: TaskResult) -> bool:
    """Return whether a trial install could show more about a task than its result says."""
    task, _, verdict = result
    if task.project.is_additions or not task.machines.is_this_platform or verdict.proved_by:
        return False
    if verdict.of_kind(ConcernKind.OTHER_TOOL, ConcernKind.NO_PYTHON, ConcernKind.REMOTE_FILE):
        return False  # These remain after a trial.
    return all(each.needs_build for each in verdict.problems)


def _details(results: Sequence[TaskResult]) -> list[str]:
    verdicts = [each.verdict for each in results]
    # Below the heading "missing", a doubt would read like another thing that is missing.
    lines = _unique(problem for verdict in verdicts for problem in verdict.problems)
    lines = lines or _unique(doubt for verdict in verdicts for doubt in verdict.doubts)
    if lines:
        return shortened(lines, MAX_LINES, hint="(--json prints all)")
    line = counted(file_count(results), "file")
    if all(each.proved_by for each in verdicts):
        line += f"; it installs offline with `{verdicts[0].proved_by}`"
    elif results[0].task.needs.choice:
        line += f", for `{shlex.join(results[0].task.project.install_commands()[0])}`"
    return [line]


def _installs_offline(results: Sequence[TaskResult]) -> bool:
    return all(each.verdict.proved_by for each in results)


def file_count(results: Iterable[TaskResult]) -> int:
    """Return the number of their files. A lock file and a trial may name one by different URLs."""
    return len({file.filename for each in results for file in each.plan.files})


def _file_name(project: LocalProject) -> str:
    if project.is_additions:
        return "additions"
    if project.requirement:
        return str(project)
    return project.path.name


def _by_folder(results: Iterable[TaskResult]) -> dict[Path, list[TaskResult]]:
    groups: dict[Path, list[TaskResult]] = {}
    for each in results:
        groups.setdefault(each.task.project.folder, []).append(each)
    return groups


def _by_python(results: Iterable[TaskResult]) -> dict[str, list[TaskResult]]:
    groups: dict[str, list[TaskResult]] = {}
    for each in results:
        groups.setdefault(each.task.python, []).append(each)
    return groups


def _unique(items: Iterable[object]) -> list[str]:
    return list(dict.fromkeys(map(str, items)))
