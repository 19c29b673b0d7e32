"""Selects from a lock file what an install needs in one environment. `lock_parser.py` parses it.

The formats agree on names, versions and hashes, but not on what an environment needs: pylock.toml,
pdm.lock, Pipfile.lock and recent versions of poetry.lock give each package a marker. uv.lock has a
graph of dependencies with markers, which is followed here. All extras and groups are included,
unless the caller names the `Parts` that it wants.
"""

from __future__ import annotations

import re
from collections import Counter
from contextlib import suppress
from functools import cache, lru_cache, partial
from itertools import combinations, filterfalse, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.files import toml
from dpip.base.http.urls import path_of
from dpip.resolver.formats.lock_parser import (
    REMOTE,
    AnyLock,
    BadLockFile,
    LockedPackage,
    PdmLock,
    PdmPackage,
    PipenvLock,
    PipenvPackage,
    PoetryLock,
    PoetryPackage,
    Pylock,
    PylockPackage,
    UvConflict,
    UvDependency,
    UvLock,
    UvPackage,
    parse,
)
from dpip.resolver.markers import parser
from dpip.resolver.markers.parser import InvalidMarker, check_strings
from dpip.resolver.names import normalize
from dpip.tools.files import array, table

if TYPE_CHECKING:
    from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence, Set

    from dpip.resolver.markers.environment import Target


MAX_ALTERNATIVES = 32
MAX_CHOICES = 256
"""Limit of the combinations of extras with which one marker is tried, the smallest first."""
_MarkedPackage = PylockPackage | PoetryPackage | PdmPackage | PipenvPackage


class Parts(msgspec.Struct, frozen=True):
    """What is installed of a project besides its plain dependencies. All names are normalized."""

    members: tuple[str, ...] = ()
    """Of a uv workspace. The default is its root, or all members if the root is no project."""
    extras: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()


class Lock(msgspec.Struct, frozen=True):
    """The packages that an environment needs, and local projects that an install builds."""

    packages: tuple[LockedPackage, ...]
    """Those of all extras and groups, without local projects and archives."""
    folders: tuple[str, ...] = ()
    """Relative to the lock file."""
    others: tuple[LockedPackage, ...] = ()
    """Packages for other environments, if the tool reads their metadata when it locks again."""
    virtual: tuple[str, ...] = ()
    """Those of the `folders` of which only the dependencies are installed."""
    extras: frozenset[tuple[str, str]] = frozenset()
    """Of uv.lock and pdm.lock: the (package, extra) pairs that were asked for, normalized."""
    local: tuple[LockedPackage, ...] = ()
    """The packages that come from a wheel or a source archive on this machine."""
    alternatives: dict[str, tuple[LockedPackage, ...]] = {}
    """If `packages` has several versions of one: what is needed with each of the extras and groups
    that exclude each other, by its name. Of uv.lock and poetry.lock only."""
    production: tuple[LockedPackage, ...] | None = None
    """What is needed without extras and groups. None if there are none, or the lock cannot tell."""
    unselected: tuple[str, ...] = ()
    """Those of the `folders` that the wanted `Parts` do not need."""
    unselected_archives: tuple[LockedPackage, ...] = ()
    """The same for archives by URL. uv reads them all to see whether its lock file is current."""

    @property
    def source_archives(self) -> list[str]:
        """Names of packages that are built from an archive on this machine."""
        return [each.name for each in self.local if each.url and not each.url.endswith(".whl")]

    @property
    def local_paths(self) -> list[Path]:
        """The paths of the `local` files, which may be relative to the lock file."""
        return list(map(_local_path, self.local))


def read(
    filename: str,
    text: str,
    target: Target | None,
    project: dict[str, Any] | None = None,
    members: Collection[str] = (),
    *,
    parts: Parts | None = None,
) -> Lock:
    """Read a lock file, whose name says its format (`is_lock`). Raises BadLockFile.

    Args:
        filename: The name without its folder, such as "uv.lock".
        target: The Python and the platform to install for; None for the packages of all
            environments.
        project: The parsed pyproject.toml beside it. The lock files of poetry 1 do not say what
            the project itself requires.
        members: The names of those members of a uv workspace that `Lock.production` is for. The
            default is its root.
        parts: What to install of a project of uv, poetry or pdm; None for everything.
    """
    document = parse(filename, text)
    if isinstance(document, UvLock) and document.version != 1:
        raise BadLockFile(f"{filename} is invalid: unknown version {document.version}")
    if not (isinstance(document, UvLock | PipenvLock) or document.packages or toml.parse(text)):
        raise BadLockFile(f"{filename} is invalid: it is empty")
    try:
        if isinstance(document, UvLock):
            lock = _follow_graph(document, target)
        else:
            lock = _select_by_markers(document, target, project or {})
        if parts is not None:
            lock = _narrowed(lock, _needed_for(parts, document, target, project or {}))
        elif target is not None and (repeated := _repeated(lock.packages)):
            lock = replace(lock, alternatives=dict(_alternatives(document, target, repeated)))
        if target is not None and parts is None:
            production = _production(document, lock, target, project or {}, members)
            lock = replace(lock, production=production)
    except InvalidMarker as error:
        raise BadLockFile(f"{filename} is invalid: {error.message}") from None
    except (ValueError, RecursionError) as error:
        # A marker may be nested too deeply, or have a number that is too long.
        raise BadLockFile(f"{filename} is invalid: {error}") from None
    packages, others = (
        tuple(filterfalse(_is_local, each)) for each in (lock.packages, lock.others)
    )
    local = tuple(filter(_is_local, lock.packages))
    return replace(lock, packages=packages, others=others, local=local)


def _local_path(package: LockedPackage) -> Path:
    """Return the path of a local archive; that of its folder if there is one for each platform."""
    place = package.url or package.index
    path = path_of(place) if place.startswith("file:") else Path(place)
    if not package.url and len(package.files) == 1:
        # It is from a folder of --find-links.
        return path / package.files[0].filename
    return path


def _is_local(package: LockedPackage) -> bool:
    """Return whether a package is an archive on this machine, so that nothing has to be fetched."""
    place = package.url or package.index
    return place.startswith("file:") or (place != "" and not REMOTE.match(place))


def _applies(
    marker: str,
    target: Target | None,
    omitted: Collection[str] | None = None,
    conflicts: Sequence[Set[str]] = (),
) -> bool:
    """Return whether a marker is true if all extras and groups are installed but the `omitted`.

    Without `omitted`, any choice of them will do that has at most one of each of the `conflicts`.
    An unknown marker is taken for true. Raises InvalidMarker for an invalid string, with which the
    marker may be false for its tool.
    """
    if target is None or not marker:
        return True
    try:
        tree = parser.parse(marker)
    except InvalidMarker:
        check_strings(marker)
        return True
    named = _parts_in(marker)
    if omitted is not None:
        return _holds(tree, target, set(named).difference(omitted))
    choices = (set(each) for size in range(len(named) + 1) for each in combinations(named, size))
    return any(
        _holds(tree, target, chosen)
        for chosen in islice(choices, MAX_CHOICES)
        if all(len(chosen & each) < 2 for each in conflicts)
    )


def _holds(node: parser.Node, target: Target, chosen: Set[str]) -> bool:
    if not isinstance(node, parser.Comparison):
        results = (_holds(each, target, chosen) for each in node.parts)
        return all(results) if isinstance(node, parser.And) else any(results)
    if part := _part(node):
        return (part in chosen) == (node.operator in {"==", "in"})
    return parser.evaluate(node, target.variables)


def _part(node: parser.Comparison) -> str:
    """Return the normalized extra, or the `_group`, that a comparison asks for; else ""."""
    if node.variable == "extra" and node.operator in {"==", "!="}:
        return node.literal
    if node.variable in {"extras", "dependency_groups"} and node.operator in {"in", "not in"}:
        return normalize(node.literal) if node.variable == "extras" else _group(node.literal)
    return ""


def _group(name: str) -> str:
    return f"group {normalize(name)}"


@lru_cache(maxsize=1024)
def _parts_in(marker: str) -> tuple[str, ...]:
    """Return the extras and groups that a marker names, sorted."""
    parts, waiting = set(), []
    with suppress(InvalidMarker):
        waiting.append(parser.parse(marker))
    while waiting:
        if isinstance(node := waiting.pop(), parser.Comparison):
            parts.add(_part(node))
        else:
            waiting += node.parts
    return tuple(sorted(parts - {""}))


def _repeated(packages: Iterable[LockedPackage]) -> set[str]:
    """Return the names of the packages that have more than one version."""
    counts = Counter(name for name, _ in {(each.name, each.version) for each in packages})
    return {name for name, count in counts.items() if count > 1}


def _alternatives(
    lock: object, target: Target, repeated: Collection[str]
) -> Iterator[tuple[str, tuple[LockedPackage, ...]]]:
    """Yield each extra or group that excludes others, with all packages that can go with it."""
    if isinstance(lock, UvLock):
        conflicts = [each[:MAX_ALTERNATIVES] for each in lock.conflicts[:MAX_ALTERNATIVES]]
        items = list(dict.fromkeys(item for each in conflicts for item in each))
        for chosen in items[:MAX_ALTERNATIVES]:
            omitted: set[UvConflict] = set()
            # Of the conflicts that the chosen one has no part in, the first side is taken.
            for item in (chosen, *items):
                if item not in omitted:
                    omitted |= {x for each in conflicts if item in each for x in each} - {item}
            graph = _follow_graph(lock, target, {each.in_markers for each in omitted})
            yield chosen.extra or chosen.group, graph.packages
    elif isinstance(lock, PoetryLock):
        # It does not record conflicts, but the markers of the versions name their extras.
        markers = (
            x for each in lock.packages if normalize(each.name) in repeated for x in _markers(each)
        )
        extras = sorted({name for marker in markers for name in _parts_in(marker)})
        for extra in extras[:MAX_ALTERNATIVES]:
            needed = (x for x in lock.packages if _is_needed(x, target, {*extras} - {extra}))
            yield extra, tuple(each.locked() for each in needed)


def _production(
    document: AnyLock,
    lock: Lock,
    target: Target,
    project: dict[str, Any],
    members: Collection[str],
) -> tuple[LockedPackage, ...] | None:
    """Return `Lock.production`, which is a part of the packages of `lock`."""
    match document:
        case UvLock():
            local = [each for each in document.packages if each.source.folder is not None]
            has_parts = any(each.optional_dependencies or each.dev_dependencies for each in local)
            has_parts |= bool(document.manifest.dependency_groups)
        case Pylock():
            has_parts = bool(document.extras or document.dependency_groups)
        case PoetryLock():
            has_parts = len(_needed_for(Parts(), document, None, project)) < len(document.packages)
            # A group may have only packages that the project needs anyway.
            has_parts |= any(set(each.groups) - {"main"} for each in document.packages)
        case PdmLock():
            has_parts = any(set(each.groups) - {"default"} for each in document.packages)
        case PipenvLock():
            has_parts = any(each.category != "default" for each in document.packages)
    if not has_parts:
        return None
    needed = _needed_for(Parts(tuple(members)), document, target, project)
    return tuple(filterfalse(_is_local, _narrowed(lock, needed).packages))


def _narrowed(lock: Lock, needed: Sequence[UvPackage | _MarkedPackage]) -> Lock:
    """Return a lock with only some of its packages and local projects."""
    chosen = {package.locked() for package in needed}
    folders = {x.source.folder if isinstance(x, UvPackage) else x.folder() for x in needed}
    return replace(
        lock,
        packages=tuple(filter(chosen.__contains__, lock.packages)),
        unselected=tuple(filterfalse(folders.__contains__, lock.folders)),
        unselected_archives=tuple(x for x in lock.packages if x.is_archive and x not in chosen),
    )


def _needed_for(
    parts: Parts, document: AnyLock, target: Target | None, project: dict[str, Any]
) -> Sequence[UvPackage | _MarkedPackage]:
    """Return the packages of some parts. Those for other targets may be among them."""
    match document:
        case UvLock():
            return _needed_by_uv(parts, document, target)
        case Pylock():
            optional = {part for each in document.packages for part in _parts_in(each.marker)}
            optional -= set(map(_group, document.default_groups))
            return [each for each in document.packages if _applies(each.marker, target, optional)]
        case PoetryLock() if any(package.groups for package in document.packages):
            return [x for x in document.packages if _is_needed_by_poetry(parts, x, target)]
        case PoetryLock():
            return _needed_by_old_poetry(parts, document, project)
        case PdmLock():
            # pdm takes extras for groups. Its oldest lock files name the groups of no package.
            wanted = {"default", *parts.groups, *parts.extras}
            return [
                package
                for package in document.packages
                if not package.groups or wanted.intersection(map(normalize, package.groups))
            ]
        case PipenvLock():
            return [each for each in document.packages if each.category == "default"]


def _needed_by_uv(parts: Parts, lock: UvLock, target: Target | None) -> list[UvPackage]:
    """Return what `uv sync` installs. Raises BadLockFile if the parts exclude each other."""
    local = [package for package in lock.packages if package.source.folder is not None]
    installed = root = [package for package in local if package.source.folder == "."]
    if parts.members:
        installed = [package for package in local if package.name in parts.members]
    elif not root:
        # The root of the workspace is no project.
        installed = [package for package in local if package.name in lock.manifest.members]
    wanted = [UvDependency(x.name, x.version, x.source, sorted(parts.extras)) for x in installed]
    enabled = set()
    for group in parts.groups:
        owners = [package for package in installed if group in package.dev_dependencies]
        # The group of the named members takes the place of the root's.
        if not (parts.members and owners == installed):
            owners += root
            wanted += lock.manifest.dependency_groups.get(group, ())
        for owner in owners:
            wanted += owner.dev_dependencies.get(group, ())
            enabled.add(UvConflict(owner.name, group=group))
    if lock.conflicts:
        # A group or an extra may turn on another extra, as with `app[cpu]`.
        found = _reached_extras(lock, wanted, target, None)
        enabled.update(UvConflict(package.name, extra) for package, extra in found)
    for conflict in lock.conflicts:
        if len(both := [item.extra or item.group for item in conflict if item in enabled]) > 1:
            raise BadLockFile(f"{' and '.join(both)} exclude each other; choose one of them")
    omitted = {x.in_markers for conflict in lock.conflicts for x in conflict if x not in enabled}
    return list(_reached(lock, wanted, target, omitted).values())


def _is_needed_by_poetry(parts: Parts, package: PoetryPackage, target: Target | None) -> bool:
    """Return whether `poetry install` takes a package of a lock file that names its groups."""
    for group in package.groups:
        marker = package.markers
        if not isinstance(marker, str):
            marker = marker.get(group, "")
        is_wanted = normalize(group) in parts.groups
        if group == "main":
            is_wanted = bool(parts.extras) or not package.optional
        if is_wanted and _applies(marker, target, set(_parts_in(marker)) - parts.extras):
            return True
    return False


def _needed_by_old_poetry(
    parts: Parts, lock: PoetryLock, project: dict[str, Any]
) -> list[PoetryPackage]:
    """Follow the dependencies of a project. Before version 2, poetry wrote no groups."""
    settings = table(project, "tool", "poetry")
    main = table(settings, "dependencies")
    if not main:
        return lock.packages
    waiting = [name for name in main if not table(main, name).get("optional")]
    for extra in table(settings, "extras"):
        if normalize(extra) in parts.extras:
            waiting += map(str, array(table(settings, "extras"), extra))
    for group in table(settings, "group"):
        if normalize(group) in parts.groups:
            waiting += table(settings, "group", group, "dependencies")
    if "dev" in parts.groups:
        waiting += table(settings, "dev-dependencies")
    requires: dict[str, list[str]] = {}
    for package in lock.packages:
        requires.setdefault(normalize(package.name), []).extend(package.dependencies)
    while waiting:
        waiting += requires.pop(normalize(waiting.pop()), [])
    # What is left in `requires` was not reached.
    reached = (package for package in lock.packages if normalize(package.name) not in requires)
    return [package for package in reached if parts.extras or not package.optional]


def _reached(
    lock: UvLock,
    roots: Iterable[UvDependency],
    target: Target | None,
    omitted: Collection[str] | None,
) -> dict[Hashable, UvPackage]:
    """Return the packages that some dependencies lead to, by their keys."""
    return {package.key: package for package, _ in _reached_extras(lock, roots, target, omitted)}


def _reached_extras(
    lock: UvLock,
    roots: Iterable[UvDependency],
    target: Target | None,
    omitted: Collection[str] | None,
) -> Iterator[tuple[UvPackage, str]]:
    """Yield each package that some dependencies lead to: with "", and with each wanted extra."""
    by_name: dict[str, list[UvPackage]] = {}
    for package in lock.packages:
        by_name.setdefault(package.name, []).append(package)
    seen: set[tuple[Hashable, str]] = set()
    waiting = list(roots)
    conflicts = [{item.in_markers for item in each} for each in lock.conflicts[:MAX_ALTERNATIVES]]
    applies = cache(partial(_applies, target=target, omitted=omitted, conflicts=conflicts))
    while waiting:
        wanted = waiting.pop()
        if not applies(wanted.marker):
            continue
        for package in by_name.get(wanted.name, ()):
            if wanted.version not in {"", package.version}:
                continue
            if wanted.source not in {None, package.source}:
                continue
            is_ambiguous = not wanted.version and len(by_name[wanted.name]) > 1
            if is_ambiguous and not any(map(applies, package.resolution_markers or [""])):
                continue
            for extra in ("", *wanted.extra, *wanted.extras):
                is_omitted = extra and UvConflict(package.name, extra).in_markers in (omitted or ())
                if (key := (package.key, extra)) not in seen and not is_omitted:
                    seen.add(key)
                    yield package, extra
                    more = package.optional_dependencies.get(extra, [])
                    waiting += more if extra else package.dependencies


def _follow_graph(
    lock: UvLock, target: Target | None, omitted: Collection[str] | None = None
) -> Lock:
    """`omitted` are the extras and groups to leave out, each as its `UvConflict.in_markers`."""
    # The projects themselves; a locked script has requirements instead.
    local = [package for package in lock.packages if package.source.folder is not None]
    roots = [
        UvDependency(each.name, each.version, each.source, [*each.optional_dependencies])
        for each in local
    ]
    roots += lock.manifest.requirements
    groups = [("", lock.manifest.dependency_groups), *((x.name, x.dev_dependencies) for x in local)]
    for owner, by_group in groups:
        for group, dependencies in by_group.items():
            if UvConflict(owner, group=group).in_markers not in (omitted or ()):
                roots += dependencies
    needed = _reached(lock, roots, target, omitted)
    packages = (each for each in needed.values() if each.source.folder is None)
    return Lock(
        tuple(each.locked() for each in packages),
        tuple(folder for each in local if (folder := each.source.folder) is not None),
        tuple(each.locked() for each in lock.packages if each.key not in needed),
        tuple(each.source.virtual for each in local if each.source.virtual is not None),
        extras=frozenset(pair for package in local for pair in _asked_extras(package)),
    )


def _asked_extras(project: UvPackage) -> Iterator[tuple[str, str]]:
    """Yield the (package, extra) pairs that a local project has asked for."""
    # The graph lacks an extra without dependencies, and a lock file need not have the metadata.
    yield from project.metadata.extras()
    groups = (*project.optional_dependencies.values(), *project.dev_dependencies.values())
    for edges in (project.dependencies, *groups):
        yield from ((edge.name, extra) for edge in edges for extra in edge.extra)


def _select_by_markers(
    lock: Pylock | PoetryLock | PdmLock | PipenvLock, target: Target | None, project: dict[str, Any]
) -> Lock:
    listed: Sequence[_MarkedPackage] = lock.packages
    needed = [each for each in listed if _is_needed(each, target)]
    if isinstance(lock, PoetryLock) and not any(each.groups for each in lock.packages):
        dependents = [*_poetry_groups(project), *lock.packages]
        excluded = _excluded_by_dependents(dependents, target)
        needed = [each for each in needed if normalize(each.name) not in excluded]
    folders = tuple(folder for each in needed if (folder := each.folder()) is not None)
    packages = _unique(each.locked() for each in needed if each.folder() is None)
    if isinstance(lock, Pylock | PipenvLock):
        # No tool reads the metadata of their other packages.
        return Lock(packages, folders)
    everything = _unique(each.locked() for each in listed if each.folder() is None)
    extras = frozenset(
        (normalize(each.name), normalize(extra))
        for each in needed
        if isinstance(each, PdmPackage)
        for extra in each.extras
    )
    others = tuple(filterfalse(set(packages).__contains__, everything))
    return Lock(packages, folders, others, extras=extras)


def _is_needed(
    package: _MarkedPackage, target: Target | None, omitted: Collection[str] | None = None
) -> bool:
    return any(_applies(marker, target, omitted) for marker in _markers(package))


def _markers(package: _MarkedPackage) -> list[str]:
    if package.marker or not isinstance(package, PoetryPackage):
        return [package.marker or ""]
    if isinstance(package.markers, str):
        return [package.markers]
    # A group that needs the package everywhere has no entry.
    return [package.markers.get(group, "") for group in package.groups or package.markers]


def _excluded_by_dependents(packages: list[PoetryPackage], target: Target | None) -> set[str]:
    """Return packages of poetry.lock that others need in other environments only.

    Before version 2, poetry wrote no markers for packages.
    """
    dependents: dict[str, set[str]] = {}
    requires: dict[str, set[str]] = {}
    for package in packages:
        for name, written in package.dependencies.items():
            wanted_by = dependents.setdefault(normalize(name), set())
            for each in written if isinstance(written, list) else [written]:
                if not isinstance(each, dict) or _poetry_entry_applies(each, target):
                    wanted_by.add(normalize(package.name))
                    requires.setdefault(normalize(package.name), set()).add(normalize(name))
    excluded = [name for name, wanted_by in dependents.items() if not wanted_by]
    for name in excluded:  # The list grows by what only excluded packages require.
        for required in requires.pop(name, ()):
            dependents[required].remove(name)
            if not dependents[required]:
                excluded.append(required)
    return set(excluded)


def _poetry_groups(project: dict[str, Any]) -> Iterator[PoetryPackage]:
    """Yield each group of dependencies in a pyproject.toml as a package that requires them."""
    settings = table(project, "tool", "poetry")
    yield PoetryPackage("", dependencies=table(settings, "dev-dependencies"))
    for group in (settings, *table(settings, "group").values()):
        yield PoetryPackage("", dependencies=table(group, "dependencies"))


def _poetry_entry_applies(entry: dict[str, Any], target: Target | None) -> bool:
    """Return False if an entry such as `{platform = "win32"}` is known to be for other targets."""
    markers = [str(entry.get("markers", ""))]
    if str(entry.get("platform", "")).isalnum():
        markers.append(f"sys_platform == '{entry['platform']}'")
    # Other forms, such as `^3.8` and `2.7 || 3.4`, are taken for true.
    if "|" not in (python := str(entry.get("python", ""))):
        bounds = re.findall(r"(<|>=) ?(\d+(?:\.\d+)*)", python)
        markers += (f"python_full_version {operator} '{number}'" for operator, number in bounds)
    return all(_applies(marker, target) for marker in markers)


def _unique(packages: Iterable[LockedPackage]) -> tuple[LockedPackage, ...]:
    """Drop repetitions: pdm lists a package once more for its extras."""
    return tuple(dict.fromkeys(packages))
