"""Plans requirements that no lock file has resolved: those of a project, or of a build.

A task is one project on one Python and platform (its `target`), and its plan has the files that it
needs. It may cover several versions of the system, such as of glibc or macOS (`platforms.py`). A
concern says why the install may fail offline; a doubt is one that is not certain (`concerns.py`).

`_resolve` solves a request in layers, each of which calls the next: `_for_all_pips`, `_with_git`,
`_on_all_systems` and `_solve`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from msgspec import structs
from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.base.packages.requires_python import RequiresPython
from dpip.base.units import short_list
from dpip.features.prefetch import platforms
from dpip.features.prefetch.concerns import Concern, ConcernKind, uncertain, unsolved
from dpip.features.prefetch.planning.plan import PackageSet, Plan, PlannedPackage
from dpip.features.prefetch.planning.requirements import (
    all_requirements,
    is_prerelease,
)
from dpip.features.prefetch.planning.solver import MAX_AMENDMENTS, lists_everything
from dpip.features.prefetch.reading.advice import advice_to_lock
from dpip.features.prefetch.reading.needs import Installer, InstallRequest
from dpip.projects.pip import PIP_RULE
from dpip.projects.without_builds import not_fetched
from dpip.resolver import Solution, UserRequirement
from dpip.resolver.inputs import fragment
from dpip.resolver.markers.environment import matches_anywhere
from dpip.resolver.search.facts import Requirement, is_pin
from dpip.resolver.stored import NEWEST_PIP, OLDEST_PIP, PipRules

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.prefetch.planning.repositories import GitDependencies
    from dpip.features.prefetch.planning.solver import ToolSolver
    from dpip.features.prefetch.reading.needs import InstallTask, Requirements
    from dpip.features.prefetch.stored.offered_packages import IndexOrder
    from dpip.projects.build_needs import BuildNeeds
    from dpip.resolver import Pin, ResolveRequest
    from dpip.resolver.markers.environment import Target

MAX_LINES = 1000
"""Most requirements that are solved one by one if they have no solution together."""


@dataclass(frozen=True, slots=True)
class _Resolved:
    """The plan for one request on all machines of a task."""

    plan: Plan
    pins: Sequence[Pin]
    """The pins for the oldest version of the system, which install on all machines."""
    is_solved: bool


@dataclass(frozen=True, slots=True)
class RequirementsPlanner:
    """Plans the requirements of one task, on the indexes in `order`."""

    solver: ToolSolver
    git: GitDependencies
    task: InstallTask
    order: IndexOrder

    def plan_project(self, wanted: Requirements) -> Plan:
        """Plan a project with all extras and groups, and also without any.

        If the extras and groups have no solution together, each is planned by itself.
        """
        whole = self._resolve(wanted.whole)
        parts: list[tuple[str | None, _Resolved]] = [(None, whole)]
        if wanted.parts and not whole.is_solved:
            # Extras such as `cpu` and `gpu` may exclude each other, but each can be installed.
            parts = [(name, self._resolve(install)) for name, install in wanted.parts]
        plan = Plan.sum(self._as_set(part, name) for name, part in parts)

        if production := wanted.production:
            if wanted.universal is not None:
                # The tool makes one lock file for all groups, so it takes the same versions here.
                versions = {pin.name: (pin.version,) for pin in whole.pins}
                request = structs.replace(production.request, preferences=versions)
                production = production._replace(request=request)
            plan += self._as_set(self._resolve(production), is_production=True)

        pins = [pin for _, part in parts for pin in part.pins]
        needed_elsewhere = _needed_elsewhere(wanted, pins, self.git.for_other_targets)
        if example := next(needed_elsewhere, None):
            reason = (
                "there is no lock file. pip needs none, but uv, poetry or pdm would first make one"
                f" for all platforms and Pythons, and lack what only those need, such as {example}"
            )
            remedy = advice_to_lock(self.task.project.path)
            plan = plan.with_concerns([Concern(ConcernKind.NO_LOCK, reason, remedy)])
        about_uv_pip = _doubts_about_uv_pip(wanted, pins, self.task.needs.installer)
        return plan.with_concerns([*_doubts_about_hashes(wanted, pins), *about_uv_pip])

    def plan_build(self, build: BuildNeeds) -> Plan:
        """Plan the environment of a build. An optional requirement may be on no index."""
        limits, target = self.task.needs.limits, self.task.target
        request = limits.build_request(build, target)
        from_git = tuple(
            requirement for requirement in build.repositories if target.matches(requirement.marker)
        )
        resolved = self._resolve(InstallRequest(request, from_git))
        absent = () if resolved.is_solved else self._absent_from_indexes(build.optional)
        if absent:
            lines = request.requirements
            required = tuple(line for line in lines if line.requirement.name not in absent)
            request = structs.replace(request, requirements=required)
            resolved = self._resolve(InstallRequest(request, from_git))
        plan = replace(resolved.plan, not_offered=absent)
        if limits.inherited_constraints:
            # Only older pips apply these to builds, and either kind of pip may install.
            constraints = (*request.constraints, *limits.inherited_constraints)
            request = structs.replace(request, constraints=constraints)
            for_older_pip = self._resolve(InstallRequest(request, from_git))
            if for_older_pip.is_solved:
                plan += for_older_pip.plan
        return plan

    def _absent_from_indexes(self, names: Iterable[str]) -> tuple[str, ...]:
        return tuple(name for name in sorted(names) if self.solver.is_absent(name, self.order))

    def _as_set(
        self, resolved: _Resolved, alternative: str | None = None, *, is_production: bool = False
    ) -> Plan:
        """Return the plan of a resolved request, with its pins as one `PackageSet`."""
        packages = tuple(map(self._package_of, resolved.pins))
        return replace(resolved.plan, sets=(PackageSet(packages, alternative, is_production),))

    def _resolve(self, install: InstallRequest) -> _Resolved:
        """Resolve a request as current tools do, and add the files that older ones take.

        Like an old pip, the resolver repairs invalid requirements such as `rug>=1.0.*`. uv, and pip
        from 24.1 on, skip a release that has one.
        """
        lenient = self._for_all_pips(install)  # It may have releases with repaired requirements.
        strict = lenient  # Each round excludes such releases and solves again, until none is left.
        for _ in range(MAX_AMENDMENTS):
            refused = [pin for pin in strict.pins if pin.record.repaired]
            if not refused:
                return replace(strict, plan=strict.plan + lenient.plan)
            exclusions = (
                UserRequirement(Requirement(pin.name, f"!={pin.version}")) for pin in refused
            )
            constraints = (*install.request.constraints, *exclusions)
            request = structs.replace(install.request, constraints=constraints)
            install = install._replace(request=request)
            strict = self._for_all_pips(install)
            if not strict.is_solved:
                break
        # No solution without such releases was found, so only an old pip can install this.
        doubts = (
            uncertain(
                f"{pin.name} {pin.version} needs a pip before 24.1, because it has the invalid"
                f" requirement {pin.record.repaired[0]}"
            )
            for pin in lenient.pins
            if pin.record.repaired
        )
        return replace(lenient, plan=lenient.plan.with_concerns(doubts))

    def _for_all_pips(self, install: InstallRequest) -> _Resolved:
        """Resolve a request as the newest pip does, and add the files that the oldest one takes.

        It is not known which version of pip will install, and they differ about pre-releases.
        """
        newest = self._with_git(install, NEWEST_PIP)
        has_prerelease = any(is_prerelease(pin.version) and not pin.url for pin in newest.pins)
        if self.order.rule == PIP_RULE.rule and has_prerelease:
            oldest = self._with_git(install, OLDEST_PIP)
            if oldest.is_solved:
                return replace(newest, plan=newest.plan + oldest.plan)
        return newest

    def _with_git(self, install: InstallRequest, pip: PipRules) -> _Resolved:
        """Resolve a request with git dependencies. A solution may reveal more of those."""
        while True:
            followed = self.git.follow(install)
            results = self._on_all_systems(followed.for_solver(), pip)
            solutions = [result for result in results if isinstance(result, Solution)]
            pins = [pin for solution in solutions for pin in solution.pins]
            not_followed = [
                requirement
                for requirement in followed.by_url(pins)
                if requirement not in install.repositories
            ]
            from_git = [
                requirement for requirement in not_followed if requirement.url.startswith("git+")
            ]
            if not from_git:
                break
            install = install._replace(repositories=(*install.repositories, *from_git))
        wanted = followed.wanted(pins)
        required = {requirement.name for requirement in (*wanted, *install.repositories)}
        concerns = [result for result in results if isinstance(result, Concern)]
        # The loop has followed all git URLs. What is left has another kind of URL, such as a path.
        concerns += (unsolved(not_fetched(requirement.url)) for requirement in not_followed)
        plan = followed.plan + Plan(
            packages=tuple(map(self._package_of, pins)),
            concerns=tuple(concerns),
            # The tool does not search its indexes for a pin with a URL or an index of its own.
            looked_up=tuple(pin.name for pin in pins if not (pin.written or pin.url)),
            left_out=tuple(sorted(self.task.excluded & required)),
        )
        if concerns:
            return _Resolved(plan, (), is_solved=False)
        on_oldest_system = solutions[-1]
        return _Resolved(plan, on_oldest_system.pins, is_solved=True)

    def _on_all_systems(self, request: ResolveRequest, pip: PipRules) -> list[Solution | Concern]:
        """Return the results for each version of the system, the oldest last."""
        results: list[Solution | Concern] = []
        if self.task.machines.all_versions:
            results += self._on_newer_systems(request, pip)
        on_target = self._solve(request, pip)
        if isinstance(on_target, Solution):
            return [*results, on_target]
        if results and not self.task.machines.names_version:
            # A platform such as plain "linux" names no glibc, so solutions for newer ones suffice.
            return results
        return [*results, *self._line_by_line(request, on_target, pip)]

    def _on_newer_systems(self, request: ResolveRequest, pip: PipRules) -> Iterator[Solution]:
        """Yield the solutions on newer versions of the system, which may have newer releases."""
        own_version = platforms.system_of(request.target).version
        target: Target | None = platforms.with_version(request.target)
        while target is not None and platforms.system_of(target).version > own_version:
            solution = self._solve(structs.replace(request, target=target), pip)
            if isinstance(solution, Concern):
                return
            yield solution
            target = platforms.just_too_old((pin.file for pin in solution.pins), target)

    def _line_by_line(
        self, request: ResolveRequest, failure: Concern, pip: PipRules
    ) -> list[Solution | Concern]:
        """Return why some lines of a request have no solution, and the solutions of the others."""
        if not 1 < len(request.requirements) <= MAX_LINES:
            return [failure]
        solvable, solutions, reasons = [], [], []
        for line in request.requirements:
            # One line does not have the hashes of its dependencies, which are on other lines.
            alone = structs.replace(request, requirements=(line,), require_hashes=False)
            result = self._solve(alone, pip)
            if isinstance(result, Concern):
                reasons.append(result)
            else:
                solvable.append(line)
                solutions.append(result)
        if not reasons:
            # The lines contradict each other, and only the reason of the whole says so.
            return [*solutions, failure]
        # Together, the good lines may need other versions than each does alone, and those are the
        # ones that the install takes once the bad lines are corrected.
        together = self._solve(structs.replace(request, requirements=tuple(solvable)), pip)
        if isinstance(together, Solution):
            return [*reasons, together]
        return [*reasons, *solutions]

    def _solve(self, request: ResolveRequest, pip: PipRules) -> Solution | Concern:
        return self.solver.solve(request, self.order, self.task, pip)

    def _package_of(self, pin: Pin) -> PlannedPackage:
        """Return a pin with its file, and with the wheels for other versions of the system."""
        files = {pin.file}
        if self.task.machines.all_versions:
            newest = platforms.with_version(self.task.target)
            files |= platforms.wheels_for_all_versions(pin.files, newest)
        subdirectory = fragment(pin.url).get("subdirectory", "")
        return PlannedPackage(pin.name, pin.version, frozenset(files), subdirectory)


def _allows(specifier: str, version: str) -> bool:
    """Return whether a specifier allows a version. An invalid one allows any."""
    with suppress(InvalidSpecifier):
        return SpecifierSet(specifier).contains(version, prereleases=True)
    return True


def _doubts_about_hashes(wanted: Requirements, pins: Sequence[Pin]) -> Iterator[Concern]:
    """Yield a doubt if a file with hashes lacks dependencies, as when it is for another system."""
    request = wanted.everything
    if not lists_everything(request):
        return
    listed = {requirement.name for requirement in all_requirements(request, ())}
    # pip-compile leaves these out, because environments usually have them.
    listed |= {"pip", "setuptools"}
    if added := sorted({pin.name for pin in pins if not pin.url} - listed):
        yield uncertain(
            f"it has hashes, but does not list {short_list(added)}, which dpip has added",
            "compile it again for this platform and Python, because pip would refuse it",
        )


def _doubts_about_uv_pip(
    wanted: Requirements, pins: Sequence[Pin], installer: Installer
) -> Iterator[Concern]:
    """Yield a doubt for each setting or limit with which `uv pip` may choose unlike pip."""
    kind = ConcernKind.UNCERTAIN if installer is Installer.UV_PIP else ConcernKind.OTHER_TOOL
    versions = {pin.name: pin.version for pin in pins}
    remedy = "for `uv pip`, name the result of `uv pip compile` instead"
    for setting in wanted.older_choices_of_uv_pip:
        given = all_requirements(wanted.everything, ())
        pinned = {requirement.name for requirement in given if is_pin(requirement)}
        if any(pin.name not in pinned and not pin.url for pin in pins):
            yield Concern(kind, f"it is resolved for pip, which ignores uv's {setting}", remedy)
    for limit in wanted.limits_of_uv_pip:
        version = versions.get(limit.name)
        if version is None or not wanted.everything.target.matches(limit.marker):
            continue
        if not _allows(limit.specifier, version):
            reason = f"pip takes {limit.name} {version}, but uv's settings say {limit.specifier}"
            yield Concern(kind, reason, remedy)


def _needed_elsewhere(
    wanted: Requirements, pins: Sequence[Pin], of_repositories: Sequence[Requirement]
) -> Iterator[str]:
    """Yield what a tool that locks for all environments needs besides the pins for this one.

    `wanted.universal` is the project's `requires-python`, or None if its tool does not lock so.
    """
    if wanted.universal is None:
        return
    target = wanted.everything.target
    of_project = [line.requirement for line in wanted.everything.requirements]
    of_project += [*wanted.for_other_targets, *of_repositories]
    with_extras = [(requirement, "") for requirement in of_project]
    for pin in pins:
        for extra in ("", *pin.extras):
            with_extras += [(requirement, extra) for requirement in pin.record.requires]
    for requirement, extra in with_extras:
        # Such as `colorama; os_name == "nt"` on Linux: `uv sync` makes a lock file first, and needs
        # the metadata of colorama for that.
        marker = requirement.marker
        if matches_anywhere(marker, extra) and not target.matches(marker, extra):
            yield requirement.name
    # The lock file must also hold for the oldest Python of the project, which a pin for this one
    # may not support.
    oldest = target.python
    # "" means that the project allows any Python. Then only the target's is checked.
    if wanted.universal and (bounds := RequiresPython.parse(wanted.universal).oldest_and_newest):
        oldest = bounds[0]
    for pin in pins:
        if not RequiresPython.parse(pin.record.requires_python).includes(oldest):
            yield f"an older {pin.name}"
