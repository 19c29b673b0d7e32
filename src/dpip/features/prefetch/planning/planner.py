"""Puts together the plan (the files to store) of a task (a project on one Python and platform).

What may break the install offline is added as a concern. One that is not certain to is a doubt
(`concerns.py`). An `IndexOrder` has the indexes that the project's tool asks, the default one last.

If a chosen file is a source archive, the install will build it, and the requirements of that build
are resolved in turn. They are written inside the archive, so a plan is complete only once its
source archives are stored. `fetching/fetch.py` therefore plans again after each download.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, without_credentials
from dpip.features.prefetch.concerns import unbuilt, unsolved
from dpip.features.prefetch.planning.from_recordings import with_recordings
from dpip.features.prefetch.planning.index_view import order_for_solving
from dpip.features.prefetch.planning.locked import plan_lock
from dpip.features.prefetch.planning.plan import Plan, by_filename
from dpip.features.prefetch.planning.repositories import GitDependencies
from dpip.features.prefetch.planning.solver import ToolSolver
from dpip.features.prefetch.planning.unlocked import RequirementsPlanner
from dpip.features.prefetch.planning.wheel_pythons import wheel_pythons
from dpip.features.prefetch.reading.pythons import shown_path
from dpip.features.prefetch.stored.index import NODE_INDEX
from dpip.features.prefetch.stored.offered_packages import OfferedPackages
from dpip.projects.build_needs import (
    KNOWN_REQUIREMENTS,
    build_files_in_archive,
    build_needs,
    is_plugin,
)
from dpip.projects.indexes import project_indexes
from dpip.projects.lookup import tool_of
from dpip.projects.without_builds import LockedPackage
from dpip.resolver.stored import static_metadata
from dpip.simple.filenames import parse_version
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.features.prefetch.concerns import Concern
    from dpip.features.prefetch.planning.index_view import IndexView
    from dpip.features.prefetch.planning.plan import PlannedPackage
    from dpip.features.prefetch.planning.wheel_pythons import WheelPythons
    from dpip.features.prefetch.reading.needs import InstallTask, Requirements
    from dpip.features.prefetch.stored.offered_packages import IndexOrder
    from dpip.features.prefetch.stored.repositories import StoredRepositories
    from dpip.projects.build_needs import BuildNeeds
    from dpip.resolver.search.facts import CandidateFile


class Planner:
    """Chooses the files for tasks. What it has solved once, it does not solve again."""

    def __init__(self, view: IndexView, repositories: StoredRepositories) -> None:
        self._view = view
        self._stored = view.stored
        self._repositories = repositories
        self._solver = ToolSolver(view)

    def plan(self, task: InstallTask) -> Plan:
        """Return the files for a task, with those of builds as far as their sources are stored."""
        if task.downloads:
            return Plan(other_files=tuple(map(self._view.archive_at, task.downloads)))
        needs = task.needs
        order = order_for_solving(self._stored, needs)
        git = GitDependencies(self._repositories, task)
        requirements = RequirementsPlanner(self._solver, git, task, order)

        local_projects = [build.folder for build in needs.builds]
        plan = Plan(
            local_packages=tuple(map(_as_pip_argument, (*needs.local_archives, *local_projects))),
            builds=tuple(build.needs for build in needs.builds),
            looked_up=tuple(name for name in needs.linked if name not in task.excluded),
            concerns=(*needs.concerns, *self._read_link_pages(order)),
        )
        if needs.requirements:
            plan += requirements.plan_project(needs.requirements)
            pythons = self._wheel_pythons_of_pins(needs.requirements, plan, order, task)
            plan += Plan(wheel_pythons=tuple(pythons))
        elif needs.has_packages:
            plan += plan_lock(self._view, git, task)
        plan = self._with_builds(plan, requirements)
        self._store_answers(plan.looked_up, order)
        if self._view.is_offline:
            # A missing answer matters only for an install from this home. Online, the plan may be
            # for a snapshot, which answers for every index.
            plan = plan.with_concerns(self._concerns_about_unanswered(plan.looked_up, order))
        if plan.needs_login:
            return plan
        return with_recordings(plan, self._view, task)

    def store_answers_for_locking(self, task: InstallTask) -> None:
        """Store the "not found" of the indexes that uv asks in vain when it locks again.

        An install from the lock file needs none of these answers, so they are no part of a plan.
        """
        lock = task.needs.lock
        if tool_of(task.project.path) is not UV:
            return
        order = order_for_solving(self._stored, task.needs)
        # uv asks all indexes about a package from --find-links too. It does not if the project
        # declares the page as a flat index, so those pages are left out.
        declared = {index_root(named.url) for named in project_indexes(task.project.folder)}
        link_pages = set(map(index_root, order.link_pages)) - declared
        names = set()
        for package in (*lock.packages, *lock.others):
            index = index_root(package.index)
            if package.url or not index:
                continue
            # Ask only about packages from those pages, or from the default index, which is last.
            # A package from an extra index may be private, and asking would reveal its name.
            if index in link_pages or self._stored.index_at(index) == order.urls[-1]:
                names.add(package.name)
        self._store_answers(names - task.excluded, order)

    def _wheel_pythons_of_pins(
        self, wanted: Requirements, plan: Plan, order: IndexOrder, task: InstallTask
    ) -> Iterator[WheelPythons]:
        """Yield the Pythons for which the `==` pins, as from pip-compile, have wheels."""
        # A release with a pure wheel suits all Pythons, so its page need not be read.
        pure_releases = {
            (package.name, package.version)
            for package in plan.packages
            if any(file.filename.endswith("py3-none-any.whl") for file in package.files)
        }
        for line in wanted.everything.requirements:
            pin = line.requirement
            version = pin.specifier.removeprefix("==")
            if (pin.name, version) in pure_releases:
                continue
            is_exact_pin = parse_version(version) is not None
            if is_exact_pin and task.target.matches(pin.marker):
                page = self._view.stored_page(pin.name, version, order)
                yield from wheel_pythons(LockedPackage(pin.name, version), page, task.target)

    def _read_link_pages(self, order: IndexOrder) -> Iterator[Concern]:
        """Store the pages of --find-links; offline, yield a concern for each that is missing."""
        for url in order.link_pages:
            self._view.store_link_page(url)
            if self._view.is_offline and self._stored.urls.links_on(url) is None:
                yield unsolved(f"--find-links {without_credentials(url)} is not stored")

    def _with_builds(self, plan: Plan, requirements: RequirementsPlanner) -> Plan:
        """Add what the builds of a plan require. Those packages may have to be built in turn."""
        order = requirements.order
        if not order.link_pages:
            # With --no-index and no web page of --find-links, only local folders are left. dpip
            # does not search those for build requirements, so it asks the indexes after all.
            requirements = replace(requirements, order=order._replace(has_only_links=False))
        locked: set[PlannedPackage] = set()
        if requirements.task.needs.lock.packages:
            locked.update(plan.packages)
        inspected: set[PlannedPackage] = set()
        planned: dict[BuildNeeds, Plan] = {}
        while True:
            for package in plan.packages:
                if package not in inspected:
                    inspected.add(package)
                    for file in self._stored_sources(package):
                        plan += self._plan_source_build(package, file, is_locked=package in locked)
                        plan = plan.with_concerns(requirements.task.needs.concerns_of_builds)
            waiting = [build for build in plan.builds if build not in planned]
            if not waiting:
                return self._without_harmless_builds(plan, planned)
            planned |= {build: requirements.plan_build(build) for build in waiting}
            plan += Plan.sum(planned[build] for build in waiting)

    def _without_harmless_builds(self, plan: Plan, planned: Mapping[BuildNeeds, Plan]) -> Plan:
        """Drop the doubt about each build none of whose requirements turns out to be a plugin.

        A build has `plugin_groups` if its only doubt is that a plugin may fetch more. `planned` has
        the packages that are installed for each build.
        """
        harmless = {
            build
            for build, environment in planned.items()
            if build.plugin_groups
            and not any(self._may_be_plugin(package, build) for package in environment.packages)
        }
        remaining = tuple(concern for concern in plan.concerns if concern.build not in harmless)
        return replace(plan, concerns=remaining)

    def _may_be_plugin(self, package: PlannedPackage, build: BuildNeeds) -> bool:
        """Return whether a build may load a package as a plugin; True if that is unknown."""
        if package.name in KNOWN_REQUIREMENTS:
            return False
        file = next(iter(by_filename(package.files)), None)
        if file is None or file.kind != "wheel" or self._stored.missing([file]):
            return True
        try:
            with self._stored.for_file(file).opened(file) as path:
                return is_plugin(path, build)
        except DpipError:
            return True

    def _stored_sources(self, package: PlannedPackage) -> list[CandidateFile]:
        sources = {file for file in package.files if file.kind == "sdist"}
        return by_filename(sources.difference(self._stored.missing(sources)))

    def _plan_source_build(
        self, package: PlannedPackage, file: CandidateFile, *, is_locked: bool
    ) -> Plan:
        """Return a plan with the build of a stored source archive, as far as its files tell."""
        index, name = self._stored.for_file(file), file.filename
        try:
            with index.opened(file) as path:
                build = build_needs(build_files_in_archive(path, name), name, sourced=None)
                # Only one reason is reported. A doubt about plugins must not take the place of
                # hidden dependencies, because `_without_harmless_builds` may drop it later.
                has_lasting_doubt = build.doubt and not build.plugin_groups
                has_hidden_dependencies = False
                if not is_locked and not has_lasting_doubt:
                    has_hidden_dependencies = static_metadata(path, name) is None
        except DpipError as error:
            return Plan(concerns=(unsolved(error.message),))

        build_in_doubt = None
        if package.subdirectory:
            reason = (
                f"{package.name} is in a subdirectory of its archive, whose build requirements dpip"
                " does not read"
            )
        elif has_hidden_dependencies:
            reason = f"the dependencies of {name} are known only after a build"
        elif build.doubt:
            reason, build_in_doubt = build.doubt, build
        else:
            return Plan(builds=(build,))
        concern = unbuilt(reason, package.name, index.sha256_of(file), build_in_doubt)
        return Plan(builds=(build,), concerns=(concern,))

    def _store_answers(self, looked_up: Iterable[str], order: IndexOrder) -> None:
        """Store what each index says about the names that a tool will look up on it."""
        # `_unanswered` is lazy on purpose: once one index has a name, the next may not be asked.
        for index, names in self._unanswered(looked_up, order):
            self._view.store_answers(index, names)

    def _concerns_about_unanswered(
        self, looked_up: Iterable[str], order: IndexOrder
    ) -> Iterator[Concern]:
        for index, names in self._unanswered(looked_up, order):
            shown = "the index" if index == NODE_INDEX else index
            yield unsolved(f"the answer of {shown} about {', '.join(names)} is not stored")

    def _unanswered(
        self, looked_up: Iterable[str], order: IndexOrder
    ) -> Iterator[tuple[str, list[str]]]:
        """Yield each index with the names that a tool may ask it for, if no answer is stored.

        uv fails if an index does not answer, even if that could only have said "not found".
        """
        if order.has_only_links:
            return
        stored = self._stored
        self._view.wait_for_pages()
        # If the user has routed a name to a source of its own, the tool's indexes are not asked.
        names = sorted(
            name for name in looked_up if stored.routes.source_of(name) == DEFAULT_SOURCE
        )
        if order.has_other_sources:
            names = [name for name in names if not stored.own.has_other_source(name)]
        offered = OfferedPackages(stored, order)
        # With the strategy "first-index", a tool stops at the first index that has a name. If its
        # order is uncertain, as with `uv pip`, any extra index may be first and get all names. The
        # default index stays last. It is often public, and need not learn the names of the others.
        has_unknown_first = order.rule.strategy == "first-index" and not order.is_certain
        for index in order.urls:
            may_be_first = has_unknown_first and index != order.urls[-1]
            asked = [name for name in names if may_be_first or index in offered.asked_for(name)]
            if lacking := stored.unanswered(index, asked):
                yield index, lacking


def _as_pip_argument(path: Path) -> str:
    """Return a path for `pip install`, such as ./lamp. Plain `lamp` would name a package."""
    path = shown_path(path.resolve())
    if path.is_absolute() or path == Path():
        return path.as_posix()
    return f"./{path.as_posix()}"
