"""Solves one request as the project's tool would, without running any code.

The resolver alone does not give the tool's answer, for three reasons that show only in a solution:

- A package may require another one from git, which the resolver would reject or clone.
- A source archive may have dependencies that only a recorded build has shown.
- pip has its own rules for pre-releases and yanked releases (`pip_releases.py`).

So the request is amended and solved again, until its solution calls for no further change.

A task is one project on one Python and platform. Its recordings say what real runs have fetched and
built (`recordings.py`). A failure is returned as a `Concern`, and is not raised.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import astuple, replace

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root
from dpip.base.packages.requires_python import RequiresPython
from dpip.features.prefetch.concerns import Concern, ConcernKind, in_one_line, unsolved
from dpip.features.prefetch.planning.pip_releases import SearchAsPip
from dpip.features.prefetch.planning.requirements import (
    all_requirements,
    applying,
    git_requirements,
)
from dpip.projects.pip import PIP_RULE
from dpip.projects.reader import request_without
from dpip.resolver import Solution, UserRequirement
from dpip.resolver.errors import DirectNeedsBuild, LoginNeeded
from dpip.resolver.inputs import parse_dependency
from dpip.resolver.markers.environment import Target

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.features.prefetch.planning.index_view import IndexView, OnReading
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.recordings import RecordedFile
    from dpip.features.prefetch.stored.offered_packages import IndexOrder
    from dpip.resolver import Explanation, Pin, ResolveRequest
    from dpip.resolver.search.facts import Dependencies
    from dpip.resolver.stored import PipRules

MAX_AMENDMENTS = 50
"""Number of times that a request is changed and solved again."""


class _TargetOfPip(Target, frozen=True):
    """A target that obeys upper bounds in Requires-Python, as pip does and uv does not."""

    def admits_python(self, requires_python: str) -> bool:
        return RequiresPython.parse(requires_python).admits_as_pip(self.python)


class _Search(NamedTuple):
    """The outcome of one run of the resolver."""

    result: Solution | Concern
    from_git: set[str]
    """The names that are required from a git repository by any metadata that the run has read."""


class ToolSolver:
    """Solves the requests of all tasks, and remembers the results."""

    def __init__(self, view: IndexView) -> None:
        self._view = view
        self._searches: dict[tuple[str, IndexOrder], _Search] = {}

    def solve(
        self, request: ResolveRequest, order: IndexOrder, task: InstallTask, pip: PipRules
    ) -> Solution | Concern:
        """Return the solution without what is required from git, or why there is none.

        `pip` counts only if the tool is pip.
        """
        not_followed = task.needs.indexes.not_followed
        if request.requirements and not_followed and not task.needs.indexes.no_index:
            # Any requirement may be a private package of the index that dpip cannot ask. On the
            # other indexes, the same name may belong to a stranger.
            return unsolved(
                f"dpip cannot follow the index {not_followed[0]}, so it asks no other one"
            )
        if order.rule == PIP_RULE.rule:
            request = replace(request, target=_TargetOfPip(*astuple(request.target)))
        amended = request
        for _ in range(MAX_AMENDMENTS):
            solution = self._solve_as_tool(request_without(amended, task.excluded), order, pip)
            if isinstance(solution, Concern):
                return solution
            tried = amended
            shown = _shown_by_builds(tried, solution.pins, task)
            amended = replace(tried, requirements=(*request.requirements, *shown))
            if amended == tried:
                return solution
        return unsolved(f"dpip has found no solution in {MAX_AMENDMENTS} attempts")

    def is_absent(self, name: str, order: IndexOrder) -> bool:
        """Return whether the indexes are known to lack a project."""
        return self._view.is_absent(name, order)

    def _solve_as_tool(
        self, request: ResolveRequest, order: IndexOrder, pip: PipRules
    ) -> Solution | Concern:
        if order.rule == PIP_RULE.rule:
            return SearchAsPip(request, partial(self._without_git, order=order), pip).solve()
        return self._without_git(request, order)

    def _without_git(self, request: ResolveRequest, order: IndexOrder) -> Solution | Concern:
        """Solve a request without the packages that other packages require from git."""
        # Each search may get further, to metadata that requires more from git.
        left_out: set[str] = set()
        search = first = self._search(request, order)
        while not left_out.issuperset(search.from_git):
            left_out |= search.from_git
            search = self._search(request_without(request, left_out), order)
        if isinstance(search.result, Concern):
            return first.result
        # `left_out` may have names that only a rejected release requires from git. So search once
        # more, and leave out only those that the chosen releases require from there.
        needed = {requirement.name for requirement in git_requirements(search.result.pins, request)}
        return self._search(request_without(request, needed), order).result

    def _search(self, request: ResolveRequest, order: IndexOrder) -> _Search:
        """Run the resolver, unless it has run with the same request and indexes before."""
        key = repr(request), order
        if key not in self._searches:
            read: list[Dependencies] = []
            result = self._run_resolver(request, order, read.extend)
            names = {
                requirement.name
                for metadata in read
                for requirement in metadata.requires
                if requirement.url.startswith("git+")
            }
            self._searches[key] = _Search(result, names)
        return self._searches[key]

    def _run_resolver(
        self, request: ResolveRequest, order: IndexOrder, on_reading: OnReading
    ) -> Solution | Concern:
        """Return the solution of a request, or its failure or error as a concern."""
        needs_build = False
        try:
            result = self._view.solve(request, order, on_reading)
            if isinstance(result, Solution):
                return result
            reason = self._conclusion(result.explanation)
        except LoginNeeded as error:
            return Concern(ConcernKind.LOGIN_NEEDED, in_one_line(error))
        except DpipError as error:
            reason, needs_build = in_one_line(error), isinstance(error, DirectNeedsBuild)
        return unsolved(reason, needs_build=needs_build)

    def _conclusion(self, explanation: Explanation) -> str:
        """Return the last line of an explanation, and which index or rule has hidden versions."""
        conclusion = " ".join([explanation.lines[-1], *explanation.hints])
        if why := self._view.why_withheld(*explanation.projects()):
            return f"{conclusion.removesuffix('.')}; {why}"
        return conclusion


def lists_everything(request: ResolveRequest) -> bool:
    """Return whether a request has hashes. It then has to name all dependencies itself."""
    return any(line.hashes for line in request.requirements)


def _shown_by_builds(
    request: ResolveRequest, pins: Sequence[Pin], task: InstallTask
) -> Iterator[UserRequirement]:
    """Yield the dependencies of the source archives among pins that a recorded run has built."""
    if lists_everything(request):
        return
    built: dict[str, RecordedFile] = {}
    # The last entry for a file wins, so recordings of the task's platform and Python sort last.
    recordings = (*task.other_recordings, *task.recordings)
    for recording in sorted(recordings, key=task.has_platform_and_python_of):
        built |= {file.filename: file for file in recording.built_files}
    for pin in pins:
        file = built.get(pin.file.filename)
        if file is None or pin.file.sha256 not in {None, file.sha256}:
            continue
        requires = map(parse_dependency, file.built_requires or ())
        for requirement in applying(requires, _wanted_extras(pin, request, pins), request.target):
            # The resolver must not see git URLs. Those files are planned from the recording.
            is_on_index_or_web = not requirement.url or index_root(requirement.url)
            if is_on_index_or_web:
                yield UserRequirement(requirement, f"the build of {file.filename}")


def _wanted_extras(pin: Pin, request: ResolveRequest, pins: Sequence[Pin]) -> list[str]:
    """Return the extras that are asked of a pin. `pin.extras` may lack them until it is built."""
    extras: list[str] = []
    for requirement in all_requirements(request, pins):
        if requirement.name == pin.name:
            extras += requirement.extras
    return extras
