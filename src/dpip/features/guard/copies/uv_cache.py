"""Removes what the rules forbid from a cache of uv, which installs from it without asking anybody.

uv's layout is private and changes often, so this does not rely on it. It walks the whole cache, and
knows things by the standards of packaging, wherever they are:

    pyvenv.cfg           an environment, as uv keeps them for scripts and tools
    NAME-1.0.dist-info   an unpacked wheel
    PKG-INFO             an unpacked source distribution
    NAME-1.0-….whl       a wheel that uv has built

Any other file is a note of uv's. Notes are only searched for URLs and hashes. That can find more to
remove, but never keeps anything.

What is forbidden is deleted here, and uv makes it again when it needs it. Nothing of other projects
is touched, except in those environments.

A cloned repository can name one of its own folders as the cache. So only paths that the walk has
found are deleted, and the walk follows no link. `uv cache clean` must not be used: it follows them.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.archive_suffixes import ARCHIVE_PATTERN
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import public_index
from dpip.base.http.urls import filename_in, without_credentials
from dpip.features.guard.copies.copies import (
    SHA256,
    SOURCE_TREE,
    Copy,
    Fault,
    Judgement,
    beginning,
    installed_copy,
)
from dpip.features.guard.copies.environments import installed
from dpip.features.guard.rules import Subject, short_line
from dpip.simple.names import normalize, project_from_filename, version_in
from dpip.simple.routing import DEFAULT_SOURCE, Routes

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from dpip.features.guard.copies.copies import Judge

MAX_DEPTH = 8
MAX_NOTE = 2**12
"""Bytes in a note about one download. Larger notes are pages and metadata."""
MAX_PAGE = 2**20
"""Bytes of a page that are searched for a host."""
_BUCKETS = "*-v[0-9]*"
"""uv's manual says that each part of a cache has a version. Any other folder is not uv's."""
# Any byte may follow a URL in uv's notes. So a plain `.tar` would also be found in `lamp.target`.
_ARCHIVE_URL = re.compile(rf"https?://[!-~]{{1,2000}}?(?!\.tar[^.]){ARCHIVE_PATTERN}(?!\.metadata)")
_ARCHIVE = re.compile(rf"{ARCHIVE_PATTERN}\b")


class UvCacheNotCleaned(DpipError):
    """uv's cache has packages that the rules forbid, and they cannot be removed."""

    slug = "uv-cache-not-cleaned"


class Entry(NamedTuple):
    """A release in a cache. `place` is what has to go with it; `info` its `.dist-info`, if any."""

    project: str
    version: str
    place: Path
    info: Path | None = None


class UvCache:
    """What a cache has at this moment. It may be missing, and uv may be changing it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.entries: list[Entry] = []
        self.environments: set[Path] = set()
        self.notes: list[str] = []
        """Paths. There may be tens of thousands, and a `Path` is slow to make."""
        # A project can name any folder as its cache, and have links in it.
        if beginning(folder / "CACHEDIR.TAG"):
            for bucket in folder.glob(_BUCKETS):
                if not bucket.is_symlink():
                    self._walk(str(bucket), MAX_DEPTH)

    def _walk(self, folder: str, depth: int) -> None:
        try:
            with os.scandir(folder) as listing:
                children = {child.name: child for child in listing}
        except OSError:
            return
        is_environment = "pyvenv.cfg" in children
        if is_environment or any(name.endswith(".dist-info") for name in children):
            self._add_unpacked(Path(folder), children, is_environment=is_environment)
        elif not SOURCE_TREE.isdisjoint(children):
            self._add_sources(Path(folder))
        else:
            for name, child in children.items():
                if child.is_dir(follow_symlinks=False):
                    if depth:
                        self._walk(child.path, depth - 1)
                elif name.endswith(".whl") and (project := project_from_filename(name)):
                    self.entries.append(
                        Entry(
                            project=project,
                            version=version_in(name, project),
                            place=Path(child.path),
                        )
                    )
                elif child.is_file(follow_symlinks=False):
                    self.notes.append(child.path)

    def _add_unpacked(self, folder: Path, names: Collection[str], *, is_environment: bool) -> None:
        if is_environment:
            self.environments.add(folder)
            for project, version, info in installed(folder):
                self.entries.append(
                    Entry(project=project, version=version, place=folder, info=info)
                )
        for name in names:
            if name.endswith(".dist-info"):
                project, _, version = name.removesuffix(".dist-info").rpartition("-")
                self.entries.append(
                    Entry(
                        project=normalize(project),
                        version=version,
                        place=folder,
                        info=folder / name,
                    )
                )

    def _add_sources(self, folder: Path) -> None:
        text = beginning(folder / "PKG-INFO").decode("latin-1")
        name, version = (re.search(rf"(?m)^{key}: *(\S+)", text) for key in ("Name", "Version"))
        if name and version:
            self.entries.append(Entry(project=normalize(name[1]), version=version[1], place=folder))

    def downloads(
        self, is_wanted: Callable[[str], bool], hashes: Collection[str] = ()
    ) -> Iterator[Copy]:
        """Yield the downloads that uv has noted: of some projects, and with one of some hashes."""
        for path in self.notes:
            # Reading all notes takes long, and those of a project are below a folder of its name.
            may_be_wanted = any(map(is_wanted, path.rsplit(os.sep, 3)[1:3]))
            if not (may_be_wanted or hashes):
                continue
            text = beginning(Path(path), MAX_NOTE).decode("latin-1")
            urls, noted = set(_ARCHIVE_URL.findall(text)), SHA256.findall(text)
            if len(text) == MAX_NOTE or len(urls) != 1:
                continue
            url = without_credentials(urls.pop())
            filename = filename_in(url)
            project, has_hash = project_from_filename(filename), any(h in hashes for h in noted)
            if project and (has_hash or is_wanted(project)):
                yield Copy(
                    project=project,
                    version=version_in(filename, project),
                    place=path,
                    url=url,
                    hashes=noted,
                )
            elif has_hash:
                # A name such as v1.0.tar.gz says no project, but what uv has built beside it does.
                for entry in self.entries:
                    if entry.place.is_relative_to(Path(path).parent):
                        yield Copy(
                            project=entry.project,
                            version=entry.version,
                            place=path,
                            url=url,
                            hashes=noted,
                        )

    def forbidden(self, judge: Judge) -> list[Judgement]:
        """Return what uv could install or run from this cache against the rules."""
        suspects = judge.suspects({entry.project for entry in self.entries})
        routes, blocked = Routes.from_patterns(suspects.routes), set(suspects.names)
        # Where `*` is routed to a mirror, the whole cache would count as a stranger's.
        cached = {entry.project for entry in self.entries}
        private = {n for n in cached if routes.source_of(n) not in {DEFAULT_SOURCE, routes.default}}
        wanted = blocked | private
        copies = [self._copy(entry) for entry in self.entries if entry.project in wanted]
        if wanted or suspects.hashes:
            copies += self.downloads(wanted.__contains__, set(suspects.hashes))
        return [*judge.forbidden(copies), *self._public_pages(routes)]

    def _copy(self, entry: Entry) -> Copy:
        copy = Copy(project=entry.project, version=entry.version, place=str(entry.place))
        if entry.info is not None:
            copy = installed_copy(entry.project, entry.version, entry.info, entry.place)
        if entry.place in self.environments:
            # The user has named a repository, from which uv would only build the same again.
            is_repository = bool(copy.url) and not _ARCHIVE.search(copy.url)
            return copy._replace(is_own_build=True) if is_repository else copy
        # Only an installer may say where a package is from. So here, nothing tells the user's build
        # of a private project from a stranger's wheel. But a download has a note, which is judged.
        return copy._replace(url="", hashes=(), is_own_build=True)

    def _public_pages(self, routes: Routes) -> Iterator[Judgement]:
        """Yield the public index's pages of private names. uv uses them for ten minutes."""
        for path in self.notes if routes.sources != {DEFAULT_SOURCE} else ():
            name, _, suffix = path.rpartition(os.sep)[2].partition(".")
            # Other notes have a version in their name, or a fixed one.
            is_private = suffix == "rkyv" and routes.source_of(name) != DEFAULT_SOURCE
            if is_private and public_index().files.encode() in beginning(Path(path), MAX_PAGE):
                message = f"the name {name} is private or routed, and this is its public page"
                yield Judgement(
                    Copy(project=name, version="", place=path), Fault.FOREIGN, short_line(message)
                )

    def remove_recent_pages(self, seconds: float) -> None:
        """Remove the pages that uv has cached in the last seconds, so that it asks for them again.

        An older page cannot list a release that is younger than that. Raises UvCacheNotCleaned.
        """
        since = time.time() - seconds
        for page in (Path(path) for path in self.notes if path.endswith(".rkyv")):
            try:
                if page.stat().st_mtime >= since:
                    page.unlink()
            except FileNotFoundError:
                continue
            except OSError:
                raise UvCacheNotCleaned(
                    "uv could choose a release in cooldown from a page in its cache",
                    hint=short_line(f"delete {page}, or run `uv cache clean`"),
                ) from None

    def remove(self, forbidden: Sequence[Judgement]) -> None:
        """Remove copies, and all else of the same releases. Raises UvCacheNotCleaned."""
        copies = [each.copy for each in forbidden if each.copy.version]
        releases = {Subject(copy.project, copy.version).key for copy in copies}
        names = {copy.project for copy in copies}
        places = {Path(each.copy.place) for each in forbidden} | {
            entry.place
            for entry in self.entries
            if entry.project in names and Subject(entry.project, entry.version).key in releases
        }
        # With the note of a download, uv would build the release again from sources that it has
        # kept. Without it, uv asks the node, which then knows the file that is installed.
        for download in self.downloads(names.__contains__) if names else ():
            if Subject(download.project, download.version).key in releases:
                places.add(Path(download.place))
        for place in places:
            shutil.rmtree(place, ignore_errors=True)
            with contextlib.suppress(OSError):
                place.unlink()
        if left := sorted(place for place in places if place.exists()):
            listed = " ".join(sorted({each.copy.project for each in forbidden}))
            raise UvCacheNotCleaned(
                short_line(f"uv could use its cached copy of {listed}, which your rules forbid"),
                hint=short_line(f"delete {left[0]}, or run `uv cache clean`"),
            )


def urls_in(caches: Sequence[UvCache], copies: Sequence[Copy]) -> dict[str, str]:
    """Return for the projects of some copies a URL from which uv has downloaded a file of it."""
    names = {copy.project for copy in copies}
    downloads = (each for cache in caches if names for each in cache.downloads(names.__contains__))
    return {download.project: download.url for download in downloads}
