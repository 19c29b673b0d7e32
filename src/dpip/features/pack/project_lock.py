"""The lock file of the project that is packed.

A lock file lists all extras and groups, and a packed program needs only some of them. So the
requirements are resolved as always, and the lock limits each package to its locked version, files,
index and commit. If the project has changed so that the lock no longer fits, there is no solution,
and the explanation names the lock file.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.git.sources import LOCKED_COMMIT, GitSource, requirement_url
from dpip.base.http.urls import index_root, local_path
from dpip.features.pack.errors import CannotPack
from dpip.projects.files import locked_packages
from dpip.projects.reader import is_project
from dpip.projects.uv import is_script
from dpip.projects.without_builds import read_lock
from dpip.projects.workspace import ProjectFolder
from dpip.resolver import UserRequirement
from dpip.resolver.inputs import sources_of
from dpip.resolver.search.facts import PackageSource, Requirement
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.features.resolve.inputs import CommandInputs
    from dpip.projects.without_builds import LockedPackage
    from dpip.resolver import IndexConfig, Pin, ResolveRequest
    from dpip.resolver.markers.environment import Target


class _Entry(NamedTuple):
    """A package of the lock that is no folder."""

    package: LockedPackage
    is_local: bool
    """Whether its files are on this machine."""

    def admits_listed(self, pin: Pin) -> bool:
        """Return whether a pin that is from an index or from --find-links can be this package."""
        if self.package.hashes:
            return True  # It is the same file, wherever it came from.
        if self.package.url:
            return False
        return pin.file.url.startswith("file:") or not self.is_local


class ProjectLock:
    """A lock file in any format. Raises UsageError if it cannot be read."""

    def __init__(self, path: Path, given: CommandInputs) -> None:
        self.name = path.name
        self._text = given.files.text(path)
        self._project = ProjectFolder(path.parent, given.files).document.data
        self._config = given.index_config
        self._overridden = given.overridden
        self.packages = locked_packages(path.name, self._text)
        everywhere = self._read(None)
        known = {entry.package for entries in everywhere.values() for entry in entries}
        folders = {each.name for each in self.packages if each not in known}
        self._for_any_target = {
            name: [] if name in folders else everywhere[name] for name in folders | set(everywhere)
        }

    @classmethod
    def find(cls, given: CommandInputs) -> ProjectLock | None:
        """Return the lock of the first project or script in a command that has one."""
        return next((cls(path, given) for path in _possible_locks(given) if path.is_file()), None)

    def index_config(self) -> IndexConfig:
        """Return the command's configuration, with which the locked files and commits are found."""
        commits = tuple(
            (f"{requirement_url(git.url)}{suffix}#subdirectory={git.subdirectory}", git.commit)
            for package in self.packages
            if (git := package.repository) and LOCKED_COMMIT.fullmatch(git.commit)
            for suffix in _revision_suffixes(git.revision)
        )
        # pdm.lock names no index. With hashes, it does not matter which one provides a file.
        anywhere = frozenset(each.name for each in self.packages if each.hashes and not each.index)
        rule = replace(self._config.rule, search_all=anywhere)
        return replace(self._config, commits=commits, rule=rule)

    def hashes(self) -> Iterator[tuple[str, list[str]]]:
        """Yield each package's name with the SHA-256 hashes of its files."""
        for package in self.packages:
            yield package.name, [file.sha256 for file in package.files if file.sha256]

    def apply(self, request: ResolveRequest) -> ResolveRequest:
        """Return a request that accepts only what is locked for its target."""
        indexes = {index_root(url): url for url in self._config.indexes}
        constraints = list(request.constraints)
        sources = list(request.sources)
        versions: dict[str, tuple[str, ...]] = {}
        for name, entries in self._entries(request.target).items():
            # Extras that exclude each other may lock two versions. Their hashes allow just those.
            is_single = len(entries) == 1
            for package in (each.package for each in entries if not each.package.repository):
                # pylock.toml and Pipfile.lock may have only the hash of an archive.
                if package.version:
                    versions[name] = (*versions.get(name, ()), package.version)
                if name in self._overridden:
                    continue
                specifier = f"=={package.version}" if is_single and package.version else ""
                pinned = Requirement(name, specifier)
                constraints.append(UserRequirement(pinned, self.name, package.hashes))
                # If the command does not have the locked index, it may well have a mirror of it.
                index = indexes.get(index_root(package.index))
                if index and is_single and not sources_of(name, request.sources):
                    sources.append(PackageSource(name, self.name, index=index))
        return replace(
            request, constraints=tuple(constraints), sources=tuple(sources), preferences=versions
        )

    def check(self, target: Target, pins: Iterable[Pin]) -> None:
        """Raise CannotPack if a package is from another place or commit than the locked one."""
        locked = self._entries(target)
        for pin in (each for each in pins if each.name in locked):
            entries = locked[pin.name]
            if not (pin.url or any(each.admits_listed(pin) for each in entries)):
                raise CannotPack(
                    f"{self.name} has {pin.name} from a path, a repository or a URL, but the"
                    " requirements would take that name from an index",
                    hint="add the requirement 'NAME @ URL', or use --no-lock",
                )
            if pin.url.startswith("git+") and pin.name not in self._overridden:
                self._check_commit(pin, entries)

    def _check_commit(self, pin: Pin, entries: Iterable[_Entry]) -> None:
        repositories = filter(None, (each.package.repository for each in entries))
        locked = {each.commit for each in repositories if LOCKED_COMMIT.fullmatch(each.commit)}
        commit = GitSource.of_requirement(pin.file.url).revision
        if locked and commit not in locked:
            raise CannotPack(
                f"{self.name} has {pin.name} at the commit {min(locked)}, but the requirements"
                f" name another repository or revision, which is at {commit}"
            )

    def _entries(self, target: Target) -> dict[str, list[_Entry]]:
        """Return what each name of the lock may be on a target. A folder has no entry."""
        # If a target needs a package that is locked only for others, it gets theirs.
        return self._for_any_target | self._read(target)

    def _read(self, target: Target | None) -> dict[str, list[_Entry]]:
        lock = read_lock(self.name, self._text, target, self._project)
        by_name: dict[str, list[_Entry]] = {}
        for package in (*lock.packages, *lock.local):
            by_name.setdefault(package.name, []).append(_Entry(package, package in lock.local))
        return by_name


def _revision_suffixes(revision: str | None) -> tuple[str, ...]:
    """Return how the URL of a requirement may end if it names the revision that was locked."""
    if revision is None:
        return ("@*",)
    return ("", "@HEAD") if revision in {"", "HEAD"} else (f"@{revision}",)


def _possible_locks(given: CommandInputs) -> Iterator[Path]:
    files = [*given.options.requirements, *given.options.requirements_from_script]
    yield from (Path(f"{path}.lock") for path in files if is_script(path))
    folders = [Path(path).parent for path in files if is_project(path)]
    # The first requirement is the program. The lock of a library beside it does not count.
    urls = (first.requirement.url for first in given.inputs.requirements[:1])
    folders += [local_path(url) for url in urls if url.startswith("file:")]
    for folder in filter(Path.is_dir, folders):
        root = ProjectFolder(folder, given.files).root.folder
        yield from (root / tool.lock_name for tool in TOOLS if tool.lock_format)
