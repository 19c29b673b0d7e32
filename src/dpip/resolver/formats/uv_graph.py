"""Follows the graph of dependencies in a uv.lock, to find the packages that an install needs.

An *edge* is one dependency, and the *roots* are the edges at which a walk starts.

A *conflict* is a list of extras and groups that exclude each other. Each is a *side* of it, and a
`UvConflict` stands for one side. Where a function takes `omitted`, those are the sides to leave
out, each as its `UvConflict.in_markers`. None stands for any allowed choice.
"""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING

from dpip.resolver.formats.lock_parser import BadLockFile, UvConflict, UvDependency
from dpip.resolver.formats.lock_parts import MAX_ALTERNATIVES, marker_applies

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Hashable, Iterable, Iterator

    from dpip.resolver.formats.lock_parser import UvLock, UvPackage
    from dpip.resolver.formats.lock_parts import Parts
    from dpip.resolver.markers.environment import Target


def local_projects(lock: UvLock) -> list[UvPackage]:
    """Return the packages of a lock that are folders, such as the members of the workspace."""
    return [package for package in lock.packages if package.source.folder is not None]


def has_extras_or_groups(lock: UvLock) -> bool:
    """Return whether the workspace, or one of its projects, has an extra or a group."""
    return bool(lock.manifest.dependency_groups) or any(
        project.optional_dependencies or project.dev_dependencies
        for project in local_projects(lock)
    )


def asked_extras(lock: UvLock) -> Iterator[tuple[str, str]]:
    """Yield the (package, extra) pairs that the local projects have asked for."""
    for project in local_projects(lock):
        # Both the metadata and the edges are read: the edges lack an extra that has no
        # dependencies, and a lock file need not have the metadata.
        yield from project.metadata.extras()
        optional = (*project.optional_dependencies.values(), *project.dev_dependencies.values())
        for edges in (project.dependencies, *optional):
            yield from ((edge.name, extra) for edge in edges for extra in edge.extra)


def needed_for_everything(
    lock: UvLock, target: Target | None, omitted: Collection[str] | None = None
) -> list[UvPackage]:
    """Return the packages for all local projects, with all their extras and groups."""
    projects = local_projects(lock)
    roots = [_edge_to(project, project.optional_dependencies) for project in projects]
    roots += lock.manifest.requirements  # A locked script has these in place of a project.
    # If the top folder of a workspace is no project, its groups are in the manifest, with owner "".
    groups_by_owner = [("", lock.manifest.dependency_groups)]
    groups_by_owner += ((project.name, project.dev_dependencies) for project in projects)
    for owner, groups in groups_by_owner:
        for group, dependencies in groups.items():
            if not _is_omitted(UvConflict(owner, group=group), omitted):
                roots += dependencies
    return _reached_packages(lock, roots, target, omitted)


def needed_for_parts(parts: Parts, lock: UvLock, target: Target | None) -> list[UvPackage]:
    """Return what `uv sync` installs. Raises BadLockFile if the parts exclude each other."""
    projects = local_projects(lock)
    at_root = [project for project in projects if project.source.folder == "."]
    if parts.members:
        installed = [project for project in projects if project.name in parts.members]
    elif at_root:
        installed = at_root
    else:
        installed = [project for project in projects if project.name in lock.manifest.members]
    roots = [_edge_to(project, sorted(parts.extras)) for project in installed]
    enabled = set()
    for group in parts.groups:
        owners = [project for project in installed if group in project.dev_dependencies]
        # The workspace's own group of this name counts too, unless each named member has one.
        is_in_all_members = bool(parts.members) and owners == installed
        if not is_in_all_members:
            owners += at_root
            roots += lock.manifest.dependency_groups.get(group, ())
        for owner in owners:
            roots += owner.dev_dependencies.get(group, ())
            enabled.add(UvConflict(owner.name, group=group))
    if lock.conflicts:
        # A group or an extra may turn on another extra, as with `app[cpu]`.
        reached = _walk(lock, roots, target, None)
        enabled.update(UvConflict(package.name, extra) for package, extra in reached)
    return _reached_packages(lock, roots, target, _omitted_beside(enabled, lock))


def alternatives(lock: UvLock, target: Target) -> Iterator[tuple[str, list[UvPackage]]]:
    """Yield each extra or group that excludes others, with all packages that can go with it."""
    conflicts = [conflict[:MAX_ALTERNATIVES] for conflict in lock.conflicts[:MAX_ALTERNATIVES]]
    sides = list(dict.fromkeys(side for conflict in conflicts for side in conflict))
    for chosen in sides[:MAX_ALTERNATIVES]:
        excluded: set[UvConflict] = set()
        # The chosen side excludes its rivals first. In other conflicts, the first side left wins.
        for side in (chosen, *sides):
            if side not in excluded:
                excluded |= _rivals_of(side, conflicts)
        omitted = {side.in_markers for side in excluded}
        yield chosen.extra or chosen.group, needed_for_everything(lock, target, omitted)


def _rivals_of(side: UvConflict, conflicts: Iterable[list[UvConflict]]) -> set[UvConflict]:
    """Return the extras and groups that cannot be installed together with one."""
    return {rival for conflict in conflicts if side in conflict for rival in conflict} - {side}


def _omitted_beside(enabled: Collection[UvConflict], lock: UvLock) -> set[str]:
    """Return the sides of conflicts that are not `enabled`. Raises BadLockFile if rivals are."""
    omitted: set[str] = set()
    for conflict in lock.conflicts:
        names = [side.extra or side.group for side in conflict if side in enabled]
        if len(names) > 1:
            raise BadLockFile(f"{' and '.join(names)} exclude each other; choose one of them")
        omitted.update(side.in_markers for side in conflict if side not in enabled)
    return omitted


def _is_omitted(part: UvConflict, omitted: Collection[str] | None) -> bool:
    return omitted is not None and part.in_markers in omitted


def _edge_to(project: UvPackage, extras: Iterable[str]) -> UvDependency:
    return UvDependency(project.name, project.version, project.source, list(extras))


def _reached_packages(
    lock: UvLock,
    roots: Iterable[UvDependency],
    target: Target | None,
    omitted: Collection[str] | None,
) -> list[UvPackage]:
    """Return the packages that some dependencies lead to, each once."""
    by_key = {package.key: package for package, _ in _walk(lock, roots, target, omitted)}
    return list(by_key.values())


def _walk(
    lock: UvLock,
    roots: Iterable[UvDependency],
    target: Target | None,
    omitted: Collection[str] | None,
) -> Iterator[tuple[UvPackage, str]]:
    """Yield each package that some dependencies lead to: once with "", and with each extra."""
    by_name: dict[str, list[UvPackage]] = {}
    for package in lock.packages:
        by_name.setdefault(package.name, []).append(package)
    conflicts = [
        {side.in_markers for side in conflict} for conflict in lock.conflicts[:MAX_ALTERNATIVES]
    ]
    applies = cache(partial(marker_applies, target=target, omitted=omitted, conflicts=conflicts))
    seen: set[tuple[Hashable, str]] = set()
    waiting = list(roots)
    while waiting:
        edge = waiting.pop()
        if not applies(edge.marker):
            continue
        for package in _meant_by(edge, by_name.get(edge.name, []), applies):
            for extra in ("", *edge.extra, *edge.extras):
                is_omitted = extra and _is_omitted(UvConflict(package.name, extra), omitted)
                if is_omitted or (package.key, extra) in seen:
                    continue
                seen.add((package.key, extra))
                yield package, extra
                if extra:
                    waiting += package.optional_dependencies.get(extra, [])
                else:
                    waiting += package.dependencies


def _meant_by(
    edge: UvDependency, namesakes: list[UvPackage], applies: Callable[[str], bool]
) -> Iterator[UvPackage]:
    """Yield the packages that an edge leads to, out of all that have its name."""
    is_ambiguous = not edge.version and len(namesakes) > 1
    for package in namesakes:
        if edge.version and edge.version != package.version:
            continue
        if edge.source is not None and edge.source != package.source:
            continue
        markers = package.resolution_markers
        if is_ambiguous and markers and not any(map(applies, markers)):
            continue
        yield package
