"""The checks that need the plans of all projects in a snapshot together. Pure.

A *task* is one project for one Python and platform, and its *plan* has the releases that its tool
would choose (`features/prefetch/`). A snapshot offers the releases of all plans to each project. So
one project may bring a release, such as a yanked one, that another would prefer but must not get.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.features.prefetch.concerns import Concern, ConcernKind
from dpip.features.prefetch.planning.requirements import all_requirements
from dpip.simple.filenames import parse_version
from dpip.simple.names import normalize
from dpip.simple.routing import project_of
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.features.prefetch.fetching.fetch import FetchedPlans
    from dpip.features.prefetch.planning.plan import Plan, PlannedPackage
    from dpip.features.prefetch.reading.needs import InstallTask


class AllReleases:
    """The releases of some plans. A snapshot has them on one page, without yanks or sources."""

    def __init__(self, fetched: FetchedPlans) -> None:
        self._record_of = fetched.catalog_entries
        self._releases = dict.fromkeys(
            package for plan in fetched.plans for package in plan.packages
        )

    def doubts(self, task: InstallTask, plan: Plan) -> Iterator[Concern]:
        """Yield a concern for each release that a task may take, but its indexes do not offer."""
        for release in self._releases:
            if release.name not in plan.looked_up:  # The task's tool asks no index for this name.
                continue
            why = self._why_not_offered(release, plan)
            if why and _is_newer(release, plan) and _allows(task, release):
                yield Concern(
                    ConcernKind.WITHDRAWN,
                    f"{release.name} {release.version} is {why}, but another file needs it, so the"
                    f" closed machine may take it for {task.project} too",
                    f"add `{release.name}!={release.version}` there",
                )

    def _why_not_offered(self, release: PlannedPackage, plan: Plan) -> str | None:
        """Return why the indexes of a plan would not offer a release; None if they would."""
        if any(file.yanked is not None for file in release.files):
            return "yanked"
        planned = [package for package in plan.packages if package.name == release.name]
        if planned and self._sources([release]) - self._sources(planned):
            return "from another source"
        return None

    def _sources(self, releases: Iterable[PlannedPackage]) -> set[str]:
        """Return the indexes of those files that a snapshot lists on the page of their project."""
        sources = set()
        for release in releases:
            for record in filter(None, map(self._record_of.get, release.files)):
                if project_of(record.project) == release.name:
                    # A URL in PyPI's form counts as the node's own index, because lock files name
                    # PyPI even if upstream is a mirror of it.
                    sources.add(OWN_INDEX if DigestPath.of(record.url) else record.index_url)
        return sources


def _is_newer(release: PlannedPackage, plan: Plan) -> bool:
    """Return whether a release is newer than all that a plan has of the same project."""
    version = parse_version(release.version)
    if version is None:
        return False
    of_project = (package for package in plan.packages if package.name == release.name)
    planned_versions = (parse_version(package.version) for package in of_project)
    return all(planned < version for planned in planned_versions if planned)


def _allows(task: InstallTask, release: PlannedPackage) -> bool:
    """Return whether a task's requirements allow a release; False if it has none to resolve."""
    if task.needs.requirements is None:
        return False
    given = all_requirements(task.needs.requirements.everything, ())
    specifier = ",".join(
        requirement.specifier for requirement in given if requirement.name == release.name
    )
    with suppress(InvalidSpecifier):
        return SpecifierSet(specifier).contains(release.version, prereleases=True)
    return True  # An invalid specifier rules nothing out.


def left_out(task: InstallTask, plan: Plan) -> set[str]:
    """Return those names of `--exclude` that a task would have needed."""
    names = {*plan.left_out, *(package.name for package in task.needs.lock.packages)}
    for recording in task.recordings:
        names.update(file.name for file in recording.files)
        names.update(file.repository for file in recording.files if file.repository)
    # A git dependency may also be excluded by the name of its repository.
    urls = [package.url for package in task.needs.lock.packages]
    if task.needs.requirements:
        urls += [requirement.url for requirement in task.needs.requirements.whole.repositories]
    # The excluded names are normalized, so the URLs are too: ".../My_Lib.git" has "/my-lib".
    normalized_urls = normalize(" ".join(urls))
    return {name for name in task.excluded if name in names or f"/{name}" in normalized_urls}
