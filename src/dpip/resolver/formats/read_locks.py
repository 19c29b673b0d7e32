"""Selects from a lock file what an install needs in one environment. `lock_parser.py` parses it.

The formats agree on names, versions and hashes, but not on what an environment needs: pylock.toml,
pdm.lock, Pipfile.lock and recent versions of poetry.lock give each package a marker. uv.lock has a
graph of dependencies with markers, which `uv_graph.py` follows. All extras and groups are included,
unless the caller names the `Parts` that it wants.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.files import toml
from dpip.base.http.urls import path_of
from dpip.resolver.formats import old_poetry_locks, uv_graph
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
    UvLock,
    UvPackage,
    parse,
)
from dpip.resolver.formats.lock_parts import (
    MAX_ALTERNATIVES,
    Parts,
    group_part,
    marker_applies,
    parts_in,
)
from dpip.resolver.markers.parser import InvalidMarker
from dpip.resolver.names import normalize

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from dpip.resolver.markers.environment import Target


_MarkedPackage = PylockPackage | PoetryPackage | PdmPackage | PipenvPackage
"""A package of a format that gives each package a marker."""


class Lock(msgspec.Struct, frozen=True):
    """The packages that an environment needs, and local projects that an install builds."""

    packages: tuple[LockedPackage, ...]
    """The packages to fetch: local projects and local archives are not among them."""
    folders: tuple[str, ...] = ()
    """The folders of the local projects, relative to the lock file."""
    others: tuple[LockedPackage, ...] = ()
    """Packages for other environments, if the tool reads their metadata when it locks again."""
    virtual: tuple[str, ...] = ()
    """The `folders` of which only the dependencies are installed."""
    extras: frozenset[tuple[str, str]] = frozenset()
    """The normalized (package, extra) pairs that were asked for. Only uv and pdm record them."""
    local: tuple[LockedPackage, ...] = ()
    """The packages that come from a wheel or a source archive on this machine."""
    alternatives: dict[str, tuple[LockedPackage, ...]] = {}
    """By the name of each extra or group that excludes others: the packages that go with it.

    It is filled only for uv.lock and poetry.lock, if `packages` has several versions of a project.
    """
    production: tuple[LockedPackage, ...] | None = None
    """What is needed without extras and groups. None if there are none, or the lock cannot tell."""
    unselected: tuple[str, ...] = ()
    """The `folders` that the wanted `Parts` do not need."""
    unselected_archives: tuple[LockedPackage, ...] = ()
    """The archives by URL that the `Parts` do not need. uv reads them to check its lock file."""

    @property
    def source_archives(self) -> list[str]:
        """Names of packages that are built from an archive on this machine."""
        archives = (package for package in self.local if package.url)
        return [package.name for package in archives if not package.url.endswith(".whl")]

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
    # An empty uv.lock or Pipfile.lock has failed above. The other schemas accept an empty text.
    accepts_empty_text = isinstance(document, Pylock | PoetryLock | PdmLock)
    if accepts_empty_text and not document.packages and not toml.parse(text):
        raise BadLockFile(f"{filename} is invalid: it is empty")
    try:
        lock = _select(document, target, project or {}, members, parts)
    except InvalidMarker as error:
        raise BadLockFile(f"{filename} is invalid: {error.message}") from None
    except (ValueError, RecursionError) as error:
        # A marker may be nested too deeply, or have a number that is too long.
        raise BadLockFile(f"{filename} is invalid: {error}") from None
    return replace(
        lock,
        packages=_without_local(lock.packages),
        others=_without_local(lock.others),
        local=tuple(filter(_is_local, lock.packages)),
    )


def _select(
    document: AnyLock,
    target: Target | None,
    project: dict[str, Any],
    members: Collection[str],
    parts: Parts | None,
) -> Lock:
    """Return the result of `read`, but with the local archives still among its `packages`."""
    if isinstance(document, UvLock):
        lock = _select_by_graph(document, target)
    else:
        lock = _select_by_markers(document, target, project)
    if parts is not None:
        return _narrowed(lock, _needed_for(parts, document, target, project))
    if target is None:
        return lock
    if repeated := _with_several_versions(lock.packages):
        lock = replace(lock, alternatives=_alternatives(document, target, repeated))
    if _has_extras_or_groups(document, project):
        needed = _needed_for(Parts(tuple(members)), document, target, project)
        lock = replace(lock, production=_without_local(_narrowed(lock, needed).packages))
    return lock


def _select_by_graph(document: UvLock, target: Target | None) -> Lock:
    """Return what a uv.lock has for a target, with all extras and groups."""
    needed = uv_graph.needed_for_everything(document, target)
    needed_keys = {package.key for package in needed}
    others = (package for package in document.packages if package.key not in needed_keys)
    projects = uv_graph.local_projects(document)
    virtual = (project.source.virtual for project in projects)
    return Lock(
        packages=_without_projects(needed),
        folders=_folders_of(projects),
        others=tuple(package.locked() for package in others),
        virtual=tuple(folder for folder in virtual if folder is not None),
        extras=frozenset(uv_graph.asked_extras(document)),
    )


def _select_by_markers(
    document: Pylock | PoetryLock | PdmLock | PipenvLock,
    target: Target | None,
    project: dict[str, Any],
) -> Lock:
    """Return what a lock file with a marker for each package has for a target."""
    listed: Sequence[_MarkedPackage] = document.packages
    needed = [package for package in listed if _is_needed(package, target)]
    if isinstance(document, PoetryLock) and old_poetry_locks.is_old(document):
        excluded = old_poetry_locks.needed_only_elsewhere(document, project, target)
        needed = [package for package in needed if normalize(package.name) not in excluded]
    # Each once, because pdm lists a package again for its extras.
    packages = dict.fromkeys(_without_projects(needed))
    if isinstance(document, Pylock | PipenvLock):
        # `Lock.others` stays empty: no tool reads the metadata of their unneeded packages.
        return Lock(tuple(packages), _folders_of(needed))
    all_packages = dict.fromkeys(_without_projects(listed))
    others = tuple(package for package in all_packages if package not in packages)
    extras = frozenset(
        (normalize(package.name), normalize(extra))
        for package in needed
        if isinstance(package, PdmPackage)
        for extra in package.extras
    )
    return Lock(tuple(packages), _folders_of(needed), others, extras=extras)


def _is_needed(
    package: _MarkedPackage, target: Target | None, omitted: Collection[str] | None = None
) -> bool:
    """Return whether a target needs a package, with all extras and groups but the `omitted`."""
    return any(marker_applies(marker, target, omitted) for marker in _markers_of(package))


def _markers_of(package: _MarkedPackage) -> list[str]:
    """Return the markers under each of which a package is needed. "" is true everywhere."""
    if package.marker or not isinstance(package, PoetryPackage):
        return [package.marker or ""]
    if isinstance(package.markers, str):
        return [package.markers]
    # A group that needs the package everywhere has no entry.
    return [package.markers.get(group, "") for group in package.groups or package.markers]


def _with_several_versions(packages: Iterable[LockedPackage]) -> set[str]:
    """Return the names of the packages that have more than one version."""
    releases = {(package.name, package.version) for package in packages}
    counts = Counter(name for name, _ in releases)
    return {name for name, count in counts.items() if count > 1}


def _alternatives(
    document: AnyLock, target: Target, repeated: Collection[str]
) -> dict[str, tuple[LockedPackage, ...]]:
    """Return `Lock.alternatives`. `repeated` names the packages that have several versions."""
    if isinstance(document, UvLock):
        by_name = uv_graph.alternatives(document, target)
        return {name: _without_projects(needed) for name, needed in by_name}
    if not isinstance(document, PoetryLock):
        return {}
    # poetry does not record conflicts, but the markers of the versions name their extras.
    extras: set[str] = set()
    for package in document.packages:
        if normalize(package.name) in repeated:
            extras.update(extra for marker in _markers_of(package) for extra in parts_in(marker))
    alternatives = {}
    for extra in sorted(extras)[:MAX_ALTERNATIVES]:
        omitted = extras - {extra}
        needed = (package for package in document.packages if _is_needed(package, target, omitted))
        alternatives[extra] = tuple(package.locked() for package in needed)
    return alternatives


def _has_extras_or_groups(document: AnyLock, project: dict[str, Any]) -> bool:
    """Return whether a lock file shows that its project has more than plain dependencies."""
    match document:
        case UvLock():
            return uv_graph.has_extras_or_groups(document)
        case Pylock():
            return bool(document.extras or document.dependency_groups)
        case PoetryLock():
            plain = _needed_for(Parts(), document, None, project)
            # Counting is not enough, because a group may have only packages that `plain` has too.
            has_group = any(set(package.groups) - {"main"} for package in document.packages)
            return has_group or len(plain) < len(document.packages)
        case PdmLock():
            return any(set(package.groups) - {"default"} for package in document.packages)
        case PipenvLock():
            return any(package.category != "default" for package in document.packages)


def _needed_for(
    parts: Parts, document: AnyLock, target: Target | None, project: dict[str, Any]
) -> Sequence[UvPackage | _MarkedPackage]:
    """Return the packages of some parts. Packages for other targets may be among them.

    For pylock.toml and Pipfile.lock, `parts` is ignored: the result is their default install.
    """
    match document:
        case UvLock():
            return uv_graph.needed_for_parts(parts, document, target)
        case Pylock():
            named = {part for package in document.packages for part in parts_in(package.marker)}
            omitted = named - set(map(group_part, document.default_groups))
            return [
                package for package in document.packages if _is_needed(package, target, omitted)
            ]
        case PoetryLock() if old_poetry_locks.is_old(document):
            return old_poetry_locks.needed_for_parts(parts, document, project)
        case PoetryLock():
            return [
                package for package in document.packages if _poetry_installs(package, parts, target)
            ]
        case PdmLock():
            # pdm takes extras for groups. Its oldest lock files name the groups of no package.
            wanted = {"default", *parts.groups, *parts.extras}
            return [
                package
                for package in document.packages
                if not package.groups or wanted.intersection(map(normalize, package.groups))
            ]
        case PipenvLock():
            return [package for package in document.packages if package.category == "default"]


def _poetry_installs(package: PoetryPackage, parts: Parts, target: Target | None) -> bool:
    """Return whether `poetry install` takes a package of a lock file that names its groups."""
    for group in package.groups:
        if group == "main":
            is_wanted = bool(parts.extras) or not package.optional
        else:
            is_wanted = normalize(group) in parts.groups
        markers = package.markers
        marker = markers if isinstance(markers, str) else markers.get(group, "")
        if not is_wanted:
            continue
        omitted = set(parts_in(marker)) - parts.extras
        if marker_applies(marker, target, omitted):
            return True
    return False


def _narrowed(lock: Lock, needed: Sequence[UvPackage | _MarkedPackage]) -> Lock:
    """Return a lock with only the `needed` ones of its packages and local projects."""
    chosen = {package.locked() for package in needed}
    chosen_folders = set(_folders_of(needed))
    left_out = (package for package in lock.packages if package not in chosen)
    return replace(
        lock,
        packages=tuple(package for package in lock.packages if package in chosen),
        unselected=tuple(folder for folder in lock.folders if folder not in chosen_folders),
        unselected_archives=tuple(package for package in left_out if package.is_archive),
    )


def _folders_of(packages: Iterable[UvPackage | _MarkedPackage]) -> tuple[str, ...]:
    """Return the folders of the local projects among some packages."""
    folders = (package.folder() for package in packages)
    return tuple(folder for folder in folders if folder is not None)


def _without_projects(packages: Iterable[UvPackage | _MarkedPackage]) -> tuple[LockedPackage, ...]:
    """Return the packages that are no local projects, in the form that all formats share."""
    return tuple(package.locked() for package in packages if package.folder() is None)


def _without_local(packages: Iterable[LockedPackage]) -> tuple[LockedPackage, ...]:
    """Return the packages that have to be fetched."""
    return tuple(package for package in packages if not _is_local(package))


def _is_local(package: LockedPackage) -> bool:
    """Return whether a package is an archive on this machine, so that nothing has to be fetched."""
    place = package.url or package.index
    return place.startswith("file:") or (place != "" and not REMOTE.match(place))


def _local_path(package: LockedPackage) -> Path:
    """Return the path of a local archive; that of its folder if there is one for each platform."""
    place = package.url or package.index
    path = path_of(place) if place.startswith("file:") else Path(place)
    if not package.url and len(package.files) == 1:
        # It is from a folder of --find-links.
        return path / package.files[0].filename
    return path
