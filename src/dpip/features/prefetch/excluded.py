"""Takes packages out of what a project needs. Pure."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.git_sources import is_repository_archive, repository_name
from dpip.resolver import UserRequirement
from dpip.resolver.inputs import fragment
from dpip.resolver.search.facts import CandidateFile, Requirement
from dpip.simple.names import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from dpip.features.prefetch.projects import InstallTask
    from dpip.resolver import ResolveRequest


def task_without(task: InstallTask, names: Collection[str]) -> InstallTask:
    """Return a task that does not need the packages with these normalized names."""
    needs = replace(
        task.needs,
        locked=[package for package in task.needs.locked if package.name not in names],
        requests=[
            tuple(request_without(request, names) for request in alternatives)
            for alternatives in task.needs.requests
        ],
        added=[file for file in task.needs.added if package_of(file) not in names],
        excluded=frozenset(names),
    )
    return replace(task, needs=needs)


def package_of(file: CandidateFile) -> str:
    """Return the name by which the user knows an added file, and by which `--exclude` takes it."""
    if release := declared_release(file):
        return release[0]
    project = project_from_filename(file.filename) or file.filename
    return repository_name(project) if is_repository_archive(project, file.filename) else project


def declared_release(file: CandidateFile) -> tuple[str, str] | None:
    """Return name and version of an added archive by URL, which its `#egg=NAME==VERSION` has."""
    name, _, version = fragment(file.url).get("egg", "").partition("==")
    return (name, version) if name and not file.index else None


def request_without(request: ResolveRequest, names: Collection[str]) -> ResolveRequest:
    """Return a request whose solution lacks some packages, whoever requires them."""

    def kept(given: Iterable[UserRequirement]) -> tuple[UserRequirement, ...]:
        return tuple(each for each in given if each.requirement.name not in names)

    # An override replaces all requirements on its project, and this marker is never true.
    never = (Requirement(name, marker="python_version < '0'") for name in sorted(names))
    return structs.replace(
        request,
        requirements=kept(request.requirements),
        constraints=kept(request.constraints),
        overrides=(*kept(request.overrides), *(UserRequirement(x, "--exclude") for x in never)),
    )
