"""What `dpip prefetch` prints: the result for each file, as text or as JSON.

Snapshots and wheelhouses use the same words, which state what is stored. Only a *trial*, the real
install by `--build`, lets dpip say that a project installs offline.

A *task* is one file with one Python on one platform, and its *plan* lists the files that it needs.
The package's `__init__.py` defines the other terms: problem, doubt, guess and additions.
"""

from __future__ import annotations

import os
import shlex
from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

from packaging.version import Version

from dpip import projects
from dpip.base.units import counted, short_list, shortened
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.reading.python_candidates import Pythons
from dpip.features.prefetch.reading.pythons import whole_version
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
    """A task with its plan and the verdict on that plan."""

    task: InstallTask
    plan: Plan
    verdict: Verdict

    @property
    def has_known_dependencies(self) -> bool:
        """Whether dpip knows the dependencies of the task's file."""
        return not self.verdict.of_kind(ConcernKind.HIDDEN_DEPENDENCIES)


class BetterPython(NamedTuple):
    """A version of Python for which a lock file has the wheels that a task lacks."""

    version: str
    is_installed: bool
    packages: tuple[str, ...]
    """The packages that have no wheels for the task's Python."""

    def __str__(self) -> str:
        note = "which you have" if self.is_installed else "which you would have to install"
        return (
            f"the locked wheels of {short_list(self.packages)} are not for this Python, but there"
            f" are some for {self.version}, {note}: use `--python {self.version}`, and install with"
            " that Python"
        )


def better_python(results: Sequence[TaskResult]) -> BetterPython | None:
    """Return another Python for which the locked packages have wheels, if this one lacks some.

    `results` are those of one file and one Python. An installed Python is preferred, and then the
    nearest version.
    """
    task = results[0].task
    # These are the packages that have wheels only for certain versions of Python.
    limited_packages = [package for result in results for package in result.plan.wheel_pythons]
    lacking = _unique_strings(
        package.name for package in limited_packages if task.python not in package.pythons
    )
    if not lacking or worst(results) is Status.STORED:
        return None
    allowed = projects.read(task.project.path).python
    common_versions = frozenset.intersection(*(package.pythons for package in limited_packages))
    versions = [version for version in common_versions if allowed.includes(whole_version(version))]
    if not versions:
        return None
    installed = Pythons(os.environ).installed()

    def rank(version: str) -> tuple[bool, int]:
        distance = abs(Version(version).minor - Version(task.python).minor)
        return version not in installed, distance

    best = min(sorted(versions), key=rank)
    return BetterPython(best, best in installed, tuple(lacking))


def deciding(results: Iterable[TaskResult]) -> list[TaskResult]:
    """Return the results without those whose Python is only a guess."""
    return [result for result in results if not result.task.machines.is_guess]


def worst(results: Iterable[TaskResult]) -> Status:
    """Return the status of several tasks together."""
    return max((result.verdict.status for result in results), default=Status.STORED)


def projects_as_json(results: Sequence[TaskResult]) -> Iterator[dict[str, Any]]:
    """Yield the result for each folder. `pythons` are those for which all its files are stored."""
    for folder, with_guesses in _by_folder(results).items():
        decisive = deciding(with_guesses) or with_guesses
        verdicts = [result.verdict for result in decisive]
        by_python = _by_python(with_guesses)
        better_pythons = filter(None, map(better_python, by_file_and_python(decisive)))
        stored_pythons = [
            python for python, group in by_python.items() if worst(group) is Status.STORED
        ]
        yield {
            "folder": str(folder),
            "files": _unique_strings(_file_name(result.task.project) for result in decisive),
            "status": str(worst(decisive)),
            "incidental": all(result.task.is_incidental for result in decisive),
            "file_count": file_count(decisive),
            "pythons": sorted(stored_pythons, key=Version),
            # For a Python that is in both lists, the later, decisive entry wins.
            "python_from": {
                task.python: task.machines.python_from for task, _, _ in (*with_guesses, *decisive)
            },
            "better_pythons": _unique_strings(better.version for better in better_pythons),
            "missing": _unique_strings(
                concern for verdict in verdicts for concern in verdict.problems
            ),
            "unknown": _unique_strings(
                concern for verdict in verdicts for concern in verdict.doubts
            ),
            "on_team_node": sorted(
                {name for result in decisive for name in result.plan.on_team_node}
            ),
            "installs_offline": _installs_offline(decisive),
            "proved_by": _unique_strings(
                verdict.proved_by for verdict in verdicts if verdict.proved_by
            ),
        }


def heading(results: Sequence[TaskResult], *, names_pip: bool = False) -> str:
    """Return "uv.lock: stored for Python 3.12 (from .venv)" for one file and one Python."""
    task = results[0].task
    python = f"Python {task.python} (from {task.machines.python_from})"
    if names_pip:
        python = f"pip with {python}"
    return f"{task.project}: {worst(results)} for {python}"


def by_file_and_python(results: Iterable[TaskResult]) -> list[list[TaskResult]]:
    """Group results by file and Python. Within a group, the platform or installer differs."""
    groups: dict[tuple[LocalProject, str], list[TaskResult]] = {}
    for result in results:
        groups.setdefault((result.task.project, result.task.python), []).append(result)
    return list(groups.values())


def lines_for_files(results: Sequence[TaskResult]) -> Iterator[str]:
    """Yield the result for each file and Python."""
    for group in by_file_and_python(results):
        lines = _details(group)
        if better := better_python(group):
            lines.insert(0, str(better))
        task, _, verdict = group[0]
        # Say that the result holds only for pip, unless the line names a trial's command anyway.
        names_pip = task.is_for_pip and worst(group) is Status.STORED and not verdict.proved_by
        if names_pip:
            lines[0] += "; uv, poetry and pdm need a lock file first"
        for line in lines:
            yield printable(f"{heading(group, names_pip=names_pip)}: {line}")


def lines_for_guesses(results: Sequence[TaskResult]) -> Iterator[str]:
    """Yield one line for the guessed Pythons that are stored, and one for the others."""
    guesses = [result for result in results if result.task.machines.is_guess]
    stored, failed = [], []
    for python, group in _by_python(guesses).items():
        named = f"{python} (from {group[0].task.machines.python_from})"
        if worst(group) is Status.STORED:
            stored.append(named)
        else:
            failed.append(named)
    if stored:
        yield printable(f"Also stored for Python {short_list(stored)}")
    if failed:
        yield printable(
            f"Not stored for Python {short_list(failed)}; if you use that, name it with --python"
        )


def counts(results: Sequence[TaskResult], unreadable: int = 0) -> str:
    """Return a line such as "3 projects: 2 stored, 1 unknown; 1 file not read"."""
    folders = _by_folder(results).values()
    numbers = Counter(map(worst, folders))
    line = f"{counted(len(folders), 'project')}: "
    line += ", ".join(f"{numbers[status]} {status}" for status in sorted(numbers))
    line += _trial_summary(results)
    if unreadable:
        line += f"; {counted(unreadable, 'file')} not read"
    return line


def success_line(results: Sequence[TaskResult]) -> str:
    """Return the last line of a prefetch in which all of the user's projects are stored."""
    number = len(_by_folder(results))
    pythons = " and ".join(sorted(_by_python(results), key=Version))
    line = f"{counted(number, 'project')}: {number} stored for offline use with Python {pythons}"
    return line + _trial_summary(results)


def incidental_failures(results: Sequence[TaskResult]) -> Iterator[str]:
    """Yield one line if something that was only found below the user's project is not stored."""
    failed = (task for task, _, verdict in deciding(results) if verdict.status is not Status.STORED)
    if paths := _unique_strings(task.project for task in failed if task.is_incidental):
        names = printable(short_list(paths, MAX_LINES))
        yield f"Found below the project, but not stored: {names} (name one to see why)"


def _trial_summary(results: Sequence[TaskResult]) -> str:
    """Return the end of the last line, such as "; 2 install offline"; empty without a trial."""
    count = sum(map(_installs_offline, _by_folder(results).values()))
    if count == 0:
        return ""
    verb = "installs" if count == 1 else "install"
    return f"; {count} {verb} offline"


def could_be_tried(result: TaskResult) -> bool:
    """Return whether a trial install could show more about a task than its result says."""
    task, _, verdict = result
    if task.project.is_additions or not task.machines.is_this_platform or verdict.proved_by:
        return False
    if verdict.of_kind(ConcernKind.OTHER_TOOL, ConcernKind.NO_PYTHON, ConcernKind.REMOTE_FILE):
        return False  # These remain after a trial.
    return all(problem.needs_build for problem in verdict.problems)


def _details(results: Sequence[TaskResult]) -> list[str]:
    """Return the lines for one file and Python: its problems, its doubts, or what is stored."""
    verdicts = [result.verdict for result in results]
    # Below the heading "missing", a doubt would read like another thing that is missing.
    lines = _unique_strings(problem for verdict in verdicts for problem in verdict.problems)
    if not lines:
        lines = _unique_strings(doubt for verdict in verdicts for doubt in verdict.doubts)
    if lines:
        return shortened(lines, MAX_LINES, hint="(--json prints all)")
    line = counted(file_count(results), "file")
    if all(verdict.proved_by for verdict in verdicts):
        line += f"; it installs offline with `{verdicts[0].proved_by}`"
    elif results[0].task.needs.choice:
        line += f", for `{shlex.join(results[0].task.project.install_commands()[0])}`"
    return [line]


def _installs_offline(results: Sequence[TaskResult]) -> bool:
    return all(result.verdict.proved_by for result in results)


def file_count(results: Iterable[TaskResult]) -> int:
    """Return how many files some results need, counting a file with several URLs once."""
    return len({file.filename for result in results for file in result.plan.files})


def _file_name(project: LocalProject) -> str:
    if project.is_additions:
        return "additions"
    if project.requirement:
        return str(project)
    return project.path.name


def _by_folder(results: Iterable[TaskResult]) -> dict[Path, list[TaskResult]]:
    groups: dict[Path, list[TaskResult]] = {}
    for result in results:
        groups.setdefault(result.task.project.folder, []).append(result)
    return groups


def _by_python(results: Iterable[TaskResult]) -> dict[str, list[TaskResult]]:
    groups: dict[str, list[TaskResult]] = {}
    for result in results:
        groups.setdefault(result.task.python, []).append(result)
    return groups


def _unique_strings(items: Iterable[object]) -> list[str]:
    return list(dict.fromkeys(map(str, items)))
