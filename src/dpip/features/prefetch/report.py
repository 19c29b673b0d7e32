"""What `dpip prefetch` prints: the verdict for each file, as text or as JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.units import counted, shortened
from dpip.cli.text import printable
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.verdict import Completeness

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import InstallTask, LocalProject
    from dpip.features.prefetch.verdict import Verdict

MAX_LINES = 5
"""Number of reasons that are printed for each file."""
_WORDS = {
    Completeness.COMPLETE: "ready",
    Completeness.UNKNOWN: "unknown",
    Completeness.INCOMPLETE: "missing",
}


class OfflineAnswer(NamedTuple):
    """Whether a task installs on this machine without a network."""

    task: InstallTask
    verdict: Verdict
    on_team_node: tuple[str, ...] = ()
    """The names of the files that a member has yet to get from its team's snapshots."""


def worst(answers: Iterable[OfflineAnswer]) -> Completeness:
    """Return the verdict on several installs together."""
    return max(each.verdict.completeness for each in answers)


def projects_as_json(answers: Sequence[OfflineAnswer]) -> Iterator[dict[str, Any]]:
    """Yield the answer for each folder. `pythons` are those for which all its files are ready."""
    for folder, own in _by_folder(answers).items():
        verdicts = [each.verdict for each in own]
        by_python = _by_python(own)
        yield {
            "folder": str(folder),
            "files": _unique(_file_name(each.task.project) for each in own),
            "status": _WORDS[worst(own)],
            "pythons": [x for x in by_python if worst(by_python[x]) is Completeness.COMPLETE],
            "missing": _unique(each for verdict in verdicts for each in verdict.problems),
            "unknown": _unique(each for verdict in verdicts for each in verdict.doubts),
            "on_team_node": sorted({name for each in own for name in each.on_team_node}),
            "proved_by": _unique(each.proved_by for each in verdicts if each.proved_by),
        }


def lines_for_files(answers: Sequence[OfflineAnswer]) -> Iterator[str]:
    """Yield the answer for each file. Pythons with the same answer share their lines."""
    by_file: dict[LocalProject, list[OfflineAnswer]] = {}
    for each in answers:
        by_file.setdefault(each.task.project, []).append(each)
    for project, of_file in by_file.items():
        pythons: dict[tuple[Completeness, tuple[str, ...]], list[str]] = {}
        for python, own in _by_python(of_file).items():
            pythons.setdefault((worst(own), tuple(_details(own))), []).append(python)
        for (completeness, details), versions in pythons.items():
            start = f"{project}: {_WORDS[completeness]} for Python {', '.join(versions)}"
            if not details:
                yield printable(start)
            for line in details:
                yield printable(f"{start}: {line}")


def summary(answers: Sequence[OfflineAnswer], unread: int, *, has_built: bool) -> Iterator[str]:
    """Yield the last lines, which end with the verdict. `unread` is a number of files."""
    verdicts = [worst(own) for own in _by_folder(answers).values()]
    line = f"{verdicts.count(Completeness.COMPLETE)} of {len(verdicts)} projects install offline"
    if unread:
        line += f", apart from what {counted(unread, 'unread file')} may need"
    kinds = {doubt.kind for each in answers for doubt in each.verdict.doubts}
    can_find_out = not has_built and kinds != {ConcernKind.OTHER_TOOL}
    if can_find_out and (unknown := verdicts.count(Completeness.UNKNOWN)):
        yield f"{unknown} unknown: `dpip prefetch --build` finds out, and runs the project's code"
    yield line


def _details(answers: Sequence[OfflineAnswer]) -> list[str]:
    verdicts = [each.verdict for each in answers]
    lines = _unique(each for verdict in verdicts for each in (*verdict.problems, *verdict.doubts))
    if not lines:
        commands = _unique(each.proved_by for each in verdicts if each.proved_by)
        return [f"`{command}` has run without the network" for command in commands]
    return shortened(lines, MAX_LINES, hint="(--json prints all)")


def _file_name(project: LocalProject) -> str:
    if project.is_additions:
        return "additions"
    if project.requirement:
        return str(project)
    return project.path.name


def _by_folder(answers: Iterable[OfflineAnswer]) -> dict[Path, list[OfflineAnswer]]:
    groups: dict[Path, list[OfflineAnswer]] = {}
    for each in answers:
        groups.setdefault(each.task.project.folder, []).append(each)
    return groups


def _by_python(answers: Iterable[OfflineAnswer]) -> dict[str, list[OfflineAnswer]]:
    groups: dict[str, list[OfflineAnswer]] = {}
    for each in answers:
        groups.setdefault(each.task.python, []).append(each)
    return groups


def _unique(items: Iterable[object]) -> list[str]:
    return list(dict.fromkeys(map(str, items)))
