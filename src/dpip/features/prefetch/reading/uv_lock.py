"""Compares local projects with what uv.lock has recorded of them.

uv locks again if the members of a workspace, their versions or their requirements have changed,
even if the locked packages would still do. It does not record the requirements as they are written:
it rewrites markers, drops the versions of what comes from a path or a URL, and may expand extras
that include each other. So this compares what the two mean on each of the common systems.
"""

from __future__ import annotations

import os
import re
from collections import ChainMap
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, unquote, urlsplit

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.git_sources import GitSource
from dpip.base.requires_python import RequiresPython
from dpip.base.units import short_list
from dpip.resolver.inputs import (
    DynamicProject,
    ProjectFolder,
    dependencies_of,
    dependency_group,
    group_names,
    parse_date,
    parse_dependency,
    sources_of_project,
)
from dpip.resolver.markers import environment
from dpip.resolver.project_files import script_metadata
from dpip.resolver.search.facts import Requirement
from dpip.simple.filenames import parse_version
from dpip.simple.names import normalize
from dpip.tools.files import array, read_toml, rows, table
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.project_files import ProjectFiles
    from dpip.tools.files import Table

_FOLDERS = ("editable", "virtual", "directory")
_PLACES = (*_FOLDERS, "git", "url", "path")
_TIME = re.compile(r"\d{4}-")
_AMOUNT = re.compile(r"(\d+) *([a-z-])")
_DEFAULT_MODES = {
    "resolution": ("highest",),
    "prerelease": ("if-necessary", "if-necessary-or-explicit"),
}


def changes_since_locking(path: Path, files: ProjectFiles, target: Target) -> Iterator[str]:
    """Yield each change of what a uv.lock has to contain. Raises UsageError."""
    root, manifest = ProjectFolder(path.parent, files), table(read_toml(path), "manifest")
    if not root.document.data:
        return  # The lock file was copied without its project.
    members = {name for name, each in root.members.items() if each.is_managed} | {root.name}
    locked = list(_local_projects(path, files))
    new = members - {str(package["name"]) for _, package in locked} - {""}
    gone = set(map(str, array(manifest, "members"))) - members
    if names := sorted(new | gone):
        yield f"projects were added or removed since it was locked: {short_list(names)}"
    if _has_other_pythons(root, str(read_toml(path).get("requires-python", ""))):
        yield "requires-python has changed since it was locked"
    if names := list(_changed_options(path)):
        yield f"it was locked with another value of {' and '.join(names)} than uv's settings have"
    systems = (target, *_common_systems(target.python))
    # A root without `[project]` is no package. Earlier versions of uv merged its groups.
    if not root.name and "requirements" not in manifest:
        groups = table(manifest, "dependency-groups")
        with suppress(UsageError, InvalidSpecifier):
            if names := sorted(set(_in_groups(root, groups, systems))):
                yield f"dependency groups have changed since it was locked: {short_list(names)}"

    for project, package in locked:
        name = package["name"]
        if not project.name or not _has_own_metadata(package, manifest):
            continue
        changed, metadata = set[str](), table(package, "metadata")
        with suppress(UsageError, InvalidSpecifier):
            if name in members:
                changed.update(_in_groups(project, table(metadata, "requires-dev"), systems))
            changed.update(_in_dependencies(project, rows(metadata, "requires-dist"), systems))
        if changed:
            listed = short_list(sorted(changed))
            yield f"requirements of {name} have changed since it was locked: {listed}"


def change_of_script(script: Path, lock: Path, files: ProjectFiles, target: Target) -> str:
    """Return how a script differs from its lock file; "" if it does not, or cannot be read."""
    changed = set[str]()
    then = list(map(_requirement, rows(read_toml(lock), "manifest", "requirements")))
    with suppress(UsageError, InvalidSpecifier):
        lines = array(script_metadata(files.text(script), script.name).data, "dependencies")
        now = [parse_dependency(str(line)) for line in lines]
        for system in (target, *_common_systems(target.python)):
            changed |= _differing(_applying(now, system), _applying(then, system))
    if not changed:
        return ""
    listed = short_list(sorted(changed))
    return f"requirements of {script.name} have changed since it was locked: {listed}"


def _changed_options(path: Path) -> Iterator[str]:
    """Yield the settings of uv whose values are not those in a uv.lock."""
    document = read_toml(path)
    locked = table(document, "options")
    settings = settings_of_uv((), path.absolute().parent, os.environ)
    for key, defaults in _DEFAULT_MODES.items():
        modes = {str(settings.value(key) or ""), str(locked.get(f"{key}-mode", ""))}
        if len(modes) > 1 and not modes <= {"", *defaults}:
            yield key
    of_lock = locked.get("exclude-newer-span") or locked.get("exclude-newer")
    if _has_other_cutoff(settings.value("exclude-newer"), of_lock):
        yield "exclude-newer"
    tables = (table(x.value) for x in settings.in_force if x.key == "exclude-newer-package")
    now = ChainMap(*({normalize(name): value for name, value in x.items()} for x in tables))
    then = table(locked, "exclude-newer-package")
    packages = {str(each.get("name")) for each in rows(document, "package")}
    for name in sorted(then.keys() | (now.keys() & packages)):
        of_lock = table(then, name).get("span") or then.get(name)
        # Without its entry, even one that was `false`, a package gets the general limit.
        if name not in now or _has_other_cutoff(now[name], of_lock):
            yield f"exclude-newer-package for {name}"


def _has_other_cutoff(setting: object, locked: object) -> bool:
    """Return whether uv locks again for a value of exclude-newer: a time, an age or `false`."""
    now, then = str(setting or False), str(locked or False)
    if not (_TIME.match(now) and _TIME.match(then)):
        # uv compares the units too: for it, "1 week" is P1W, and not P7D.
        return _AMOUNT.findall(now.lower()) != _AMOUNT.findall(then.lower())
    try:
        return parse_date(now) < parse_date(then)  # For a later time, uv keeps the lock file.
    except UsageError:
        return True


def new_own_versions(path: Path, files: ProjectFiles) -> Iterator[str]:
    """Yield each local project that has another version than in a uv.lock. Raises UsageError."""
    if not ProjectFolder(path.parent, files).document.data:
        return  # The lock file was copied without its project.
    for project, package in _local_projects(path, files):
        name, version = package["name"], package.get("version")
        current = project.document.get(str, "project", "version")
        if current and version and parse_version(current) != parse_version(version):
            yield f"{name} has the version {current}, but was locked as {version}"


def computed_projects(path: Path, files: ProjectFiles) -> Iterator[str]:
    """Yield the names of the local projects in a uv.lock whose dependencies a build computes."""
    for project, package in _local_projects(path, files):
        try:
            dependencies_of(project)
        except DynamicProject:
            yield package["name"]
        except UsageError:
            continue  # uv reports an invalid file itself.


def _local_projects(path: Path, files: ProjectFiles) -> Iterator[tuple[ProjectFolder, Table]]:
    for package in rows(read_toml(path), "package"):
        for kind, folder in table(package, "source").items():
            if kind in _FOLDERS:
                yield ProjectFolder(path.parent / folder, files), package


def _has_other_pythons(root: ProjectFolder, locked: str) -> bool:
    """Return whether the oldest or the newest Python that all members allow is another one now."""
    projects = [root, *(each for each in root.members.values() if each.is_managed)]
    written = [each.document.get(str, "project", "requires-python") for each in projects]
    if not (locked and any(written)):
        return False  # uv then goes by the Python that it finds.
    now, then = RequiresPython.parse(",".join(written)), RequiresPython.parse(locked)
    if not (now.is_valid and then.is_valid):
        return False  # uv reports that itself.
    return now.oldest_and_newest != then.oldest_and_newest


def _has_own_metadata(package: Table, manifest: Table) -> bool:
    """Return whether the lock file has a project's requirements as the project gave them."""
    if any(each.get("name") == package["name"] for each in rows(manifest, "dependency-metadata")):
        return False
    # The table is left out if it is empty, but also by some versions of uv.
    edges = {"dependencies", "optional-dependencies", "dev-dependencies"}
    return "metadata" in package or edges.isdisjoint(package)


@lru_cache(maxsize=16)
def _common_systems(python: str) -> tuple[Target, ...]:
    return tuple(environment.target(python, name) for name in ("linux", "macos", "windows"))


def _in_groups(project: ProjectFolder, locked: Table, systems: Sequence[Target]) -> Iterator[str]:
    """Yield the names whose requirements differ in a dependency group."""
    groups = group_names(project.document)
    for group in {*groups, *locked}:
        now = []
        if group in groups:
            now = [each.requirement for each in dependency_group(project.document, group)[0]]
        then = list(map(_requirement, rows(locked, group)))
        for system in systems:
            yield from _differing(_applying(now, system), _applying(then, system))
        yield from _moved(project, now, rows(locked, group))


def _in_dependencies(
    project: ProjectFolder, locked: list[Table], systems: Sequence[Target]
) -> Iterator[str]:
    """Yield the names whose requirements differ in the dependencies, or with an extra."""
    own, parts = dependencies_of(project)
    recorded = list(map(_requirement, locked))
    for system in systems:
        now, then = {}, {}
        for extra, given in parts.items():
            written = [each.requirement for each in (*parts[""], *given)]
            now[extra] = _applying(written, system, extra)
            then[extra] = _applying(recorded, system, extra)
        for extra in parts:
            yield from _differing(_expanded(now, extra, own), _expanded(then, extra, own))
    # These may be of an extra that was removed.
    required = [each.requirement for given in parts.values() for each in given]
    yield from {each.name for each in recorded} - {each.name for each in required}
    yield from _moved(project, required, locked)


def _moved(project: ProjectFolder, now: list[Requirement], locked: list[Table]) -> Iterator[str]:
    """Yield the names that were locked at a URL or a git revision which is no longer named."""
    for row in locked:
        if "git" in row:
            repository, _, query = str(row["git"]).partition("#")[0].partition("?")
            keys = dict(parse_qsl(query))
            revision = keys.get("rev") or keys.get("tag") or keys.get("branch", "")
            then = _place(f"git+{repository}@{revision}")
        elif "url" in row:
            then = _place(str(row["url"]))
        else:
            continue
        sources = sources_of_project(project, os.environ, group_names(project.document))
        own = [each for each in sources if each.name == row["name"]]
        urls = [each.url for each in own] + [each.url for each in now if each.name == row["name"]]
        if any(each.problem for each in own) or any("${" in url for url in urls):
            continue  # Only uv knows where these lead.
        if then not in map(_place, urls):
            yield row["name"]


def _place(url: str) -> tuple[str, str]:
    """Return the parts of a URL that uv keeps as they are. It drops credentials, for example."""
    if url.startswith("git+"):
        source = GitSource.of_requirement(url)
        return source.location.lower(), source.ref
    parts = urlsplit(url)
    return parts.hostname or "", unquote(parts.path)


def _requirement(row: Table) -> Requirement:
    return Requirement(
        row["name"],
        specifier=str(row.get("specifier", "")),
        extras=tuple(array(row, "extras")),
        marker=str(row.get("marker", "")),
        url=next((str(row[key]) for key in _PLACES if key in row), ""),
    )


def _applying(given: Iterable[Requirement], system: Target, extra: str = "") -> list[Requirement]:
    return [each for each in given if system.matches(each.marker, extra)]


def _expanded(parts: Mapping[str, list[Requirement]], extra: str, own: str) -> list[Requirement]:
    """Return the requirements of an extra, with those that it includes by the project's name."""
    requirements, extras = [], [extra]
    for name in extras:  # grows meanwhile
        for each in parts.get(name, ()):
            if each.name == own:
                extras += [other for other in each.extras if other not in extras]
            else:
                requirements.append(each)
    return requirements


def _differing(now: Sequence[Requirement], then: Sequence[Requirement]) -> set[str]:
    direct = {each.name for each in then if each.url}

    def demands(requirements: Sequence[Requirement]) -> set[tuple[str, object]]:
        found: set[tuple[str, object]] = set()
        for each in requirements:
            found.update((each.name, extra) for extra in ("", *each.extras))
            if each.name not in direct:
                found.update((each.name, clause) for clause in SpecifierSet(each.specifier))
        return found

    new_urls = {each.name for each in now if each.url} - direct
    return new_urls | {name for name, _ in demands(now) ^ demands(then)}
