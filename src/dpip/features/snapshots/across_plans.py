"""What shows only when the plans of all projects in a snapshot are seen together. Pure."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.features.prefetch.concerns import Concern, ConcernKind
from dpip.features.prefetch.planning.required import all_requirements
from dpip.simple.filenames import parse_version
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.prefetch.planning.plan import Plan, PlannedPackage
    from dpip.features.prefetch.reading.needs import InstallTask


def yanked_releases(plans: Iterable[Plan]) -> list[PlannedPackage]:
    """Return the releases that some plans have although their index has yanked them."""
    packages = dict.fromkeys(package for plan in plans for package in plan.packages)
    return [each for each in packages if any(file.yanked is not None for file in each.files)]


def about_yanked(
    task: InstallTask, plan: Plan, yanked: Sequence[PlannedPackage]
) -> Iterator[Concern]:
    """Yield a doubt for each release that a task may prefer, since a snapshot has no yanks."""
    for release in yanked:
        if release.name in plan.looked_up and _is_newer(release, plan) and _allows(task, release):
            yield Concern(
                ConcernKind.WITHDRAWN,
                f"{release.name} {release.version} is yanked, but another file needs it, so the"
                f" closed machine may take it for {task.project} too",
                f"add `{release.name}!={release.version}` there",
            )


def _is_newer(release: PlannedPackage, plan: Plan) -> bool:
    version = parse_version(release.version)
    own = [parse_version(each.version) for each in plan.packages if each.name == release.name]
    return version is not None and all(each < version for each in own if each)


def _allows(task: InstallTask, release: PlannedPackage) -> bool:
    if task.needs.requirements is None:
        return False
    given = all_requirements(task.needs.requirements.everything, ())
    specifier = ",".join(each.specifier for each in given if each.name == release.name)
    with suppress(InvalidSpecifier):
        return SpecifierSet(specifier).contains(release.version, prereleases=True)
    return True


def left_out(task: InstallTask, plan: Plan) -> set[str]:
    """Return those excluded names that a task would have needed."""
    names = {*plan.left_out, *(package.name for package in task.needs.lock.packages)}
    for recording in task.recordings:
        for file in recording.files:
            names.update((file.name, file.repository))
    # A git dependency may also be excluded by the name of its repository.
    urls = [package.url for package in task.needs.lock.packages]
    if task.needs.requirements:
        urls += [each.url for each in task.needs.requirements.whole.repositories]
    in_urls = normalize(" ".join(urls))
    return {name for name in task.excluded if name in names or f"/{name}" in in_urls}
