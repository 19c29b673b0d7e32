"""Deletes the packages that the user's rules forbid from uv's cache.

uv installs from its cache without any request, so the node cannot withhold a blocked release that
uv already has. `checked_run.py` cleans the cache before a command, and `uv_sweeper.py` when the
rules change.

This helps against accidents, and not against a package that tries to hide: what is in that cache
may have run already.

uv's layout is private and changes often, so this module hardly relies on it. It walks uv's
folders, and recognizes packages by the standard files of packaging, wherever they are:

    pyvenv.cfg           an environment, as uv keeps them for scripts and tools
    NAME-1.0.dist-info   an unpacked wheel
    PKG-INFO             an unpacked source distribution
    NAME-1.0-….whl       a wheel that uv has built

Any other file is one of uv's own *records*, such as a cached project page or the URL and hash of a
download. Records are not parsed, but only searched for URLs and hashes. A match can cause more to
be deleted, but never saves a package from deletion. One record is known by its name: that of a
source archive, `revision.http`. If uv renames it, a blocked source archive from a URL loses the
wheel that was built from it, but uv can build that again.

`UvCache.forbidden` describes each suspect package as a `Copy` (`copies.py`), and asks a `Judge`,
which has the node's rules. `UvCache.remove` then deletes the packages that the judge has named.

If uv needs a deleted package later, it gets it again. Other projects are not touched, except that
an environment with a forbidden package is deleted as a whole.

The user's own cache may lie where a clone or another user can put links, as with
`UV_CACHE_DIR=.uv-cache`. So only paths that the walk has found are deleted, and neither the walk
nor the deletion follows a link. `uv cache clean` must not be used: it follows them.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.archive_suffixes import ARCHIVE_PATTERN
from dpip.base.errors import DpipError
from dpip.base.http.urls import filename_in, without_credentials
from dpip.base.pip.indexes import public_index
from dpip.base.system.removal import remove_without_links
from dpip.features.guard.copies.copies import (
    SHA256,
    SOURCE_TREE_MARKERS,
    Copy,
    Fault,
    Judgement,
    declared_release,
    first_bytes,
    installed_copy,
)
from dpip.features.guard.copies.environments import installed, release_in_name
from dpip.features.guard.rules import Subject, short_line
from dpip.simple.names import project_from_filename, version_in
from dpip.simple.routing import DEFAULT_SOURCE, Routes

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from dpip.features.guard.copies.copies import Judge

MAX_DEPTH = 8
MAX_RECORD_SIZE = 2**12
"""Bytes in a record about one download. Larger records are pages and metadata."""
MAX_PAGE = 2**20
"""Bytes of a page that are searched for a host."""
_SOURCE_RECORD = "revision.http"
"""The record of a downloaded source archive. What uv has made of that lies in the same folder."""
_BUCKET = re.compile(r"(archive|environments|wheels|sdists|built-wheels|simple|flat-index)-v\d+")
"""The top folders in which uv keeps packages and pages, such as `wheels-v5`. uv calls them buckets.
Any other folder may be the user's, because UV_CACHE_DIR can name a folder that has more in it."""
# Finds the URL of an archive, but not that of its `.metadata` file. Records are binary, so any byte
# may follow the URL. A plain `.tar` is thus not accepted: it would also be found in `lamp.target`.
_ARCHIVE_URL = re.compile(rf"https?://[!-~]{{1,2000}}?(?!\.tar[^.]){ARCHIVE_PATTERN}(?!\.metadata)")
_ARCHIVE = re.compile(rf"{ARCHIVE_PATTERN}\b")


class UvCacheNotCleaned(DpipError):
    """dpip cannot remove forbidden packages from uv's cache, or cannot safely look for them."""

    slug = "uv-cache-not-cleaned"


class Entry(NamedTuple):
    """A release in uv's cache."""

    project: str
    version: str
    path: Path
    """The folder or file to delete in order to remove it; this may be a whole environment."""
    info: Path | None = None
    """Its `.dist-info` folder, if it has one."""


class UvCache:
    """The contents of one cache of uv, as read now. It may be missing, or changing meanwhile.

    `folder` must be a real path, or nothing can be deleted in it.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.entries: list[Entry] = []
        self.environments: set[Path] = set()
        self.record_files: list[str] = []
        """The paths of the records, as strings: tens of thousands of `Path`s would be slow."""
        self._made_from_source: dict[str, list[Entry]] = {}
        """By the path of a source archive's record: what uv has unpacked and built from it."""
        # A folder without the marker of a cache is ignored, and so are links.
        if first_bytes(folder / "CACHEDIR.TAG"):
            for bucket in folder.glob("*"):
                if _BUCKET.fullmatch(bucket.name) and not bucket.is_symlink():
                    self._walk(str(bucket), MAX_DEPTH)

    def _walk(self, folder: str, depth: int) -> None:
        try:
            with os.scandir(folder) as listing:
                children = {child.name: child for child in listing}
        except OSError:
            return
        # A package is never directly in a bucket, so no bucket is deleted as a whole.
        is_environment = "pyvenv.cfg" in children
        if depth < MAX_DEPTH and (
            is_environment or any(name.endswith(".dist-info") for name in children)
        ):
            self._add_unpacked(Path(folder), children, is_environment=is_environment)
        elif depth < MAX_DEPTH and not SOURCE_TREE_MARKERS.isdisjoint(children):
            self._add_unpacked_sdist(Path(folder))
        else:
            earlier_entries = len(self.entries)
            for name, child in children.items():
                if child.is_dir(follow_symlinks=False):
                    if depth:
                        self._walk(child.path, depth - 1)
                elif name.endswith(".whl") and (project := project_from_filename(name)):
                    version = version_in(name, project)
                    self.entries.append(
                        Entry(project=project, version=version, path=Path(child.path))
                    )
                elif child.is_file(follow_symlinks=False):
                    self.record_files.append(child.path)
            if (record := children.get(_SOURCE_RECORD)) and record.is_file(follow_symlinks=False):
                self._made_from_source[record.path] = self.entries[earlier_entries:]

    def _add_unpacked(self, folder: Path, names: Collection[str], *, is_environment: bool) -> None:
        """Add the packages of an environment or an unpacked wheel. `names` are its children."""
        found: list[tuple[str, str, Path]] = []
        if is_environment:
            self.environments.add(folder)
            found += installed(folder)
        for name in names:
            if name.endswith(".dist-info"):
                found.append((*release_in_name(folder / name), folder / name))
        for project, version, info in found:
            # uv may read the metadata otherwise than dpip, so the folder's name counts too.
            declared = declared_release(project, version, info / "METADATA")
            for release in dict.fromkeys((declared, (project, version or declared[1]))):
                self.entries.append(Entry(*release, folder, info))

    def _add_unpacked_sdist(self, folder: Path) -> None:
        project, version = declared_release("", "", folder / "PKG-INFO")
        if project and version:
            self.entries.append(Entry(project=project, version=version, path=folder))

    def downloads(
        self, is_wanted: Callable[[str], bool], hashes: Collection[str] = ()
    ) -> Iterator[Copy]:
        """Yield each download in uv's records whose project `is_wanted` or whose hash is given."""
        for path in self.record_files:
            # Reading every record is slow. uv keeps a project's records in a folder named after the
            # project, except those of source archives from a URL.
            if hashes or path in self._made_from_source or any(map(is_wanted, _folder_names(path))):
                for copy in self._downloads_in(path):
                    if is_wanted(copy.project) or any(each in hashes for each in copy.hashes):
                        yield copy

    def _downloads_in(self, record: str) -> Iterator[Copy]:
        """Yield the download that a record describes, once for each release that it may be."""
        # A record with this suffix is about one download, however long its URL is.
        is_download = record.endswith(".http")
        size = MAX_PAGE if is_download else MAX_RECORD_SIZE
        text = first_bytes(Path(record), size).decode("latin-1")
        urls = _ARCHIVE_URL.findall(text)
        # Any other one counts if it is short, and has the URL of exactly one archive.
        if not urls or not (is_download or (len(text) < size and len(set(urls)) == 1)):
            return
        url = without_credentials(urls[0])
        download = Copy("", "", record, url=url, hashes=SHA256.findall(text), is_download=True)
        filename = filename_in(url)
        if project := project_from_filename(filename):
            # A source archive outside its project's folder is one that the user has named by URL.
            # It may be from their own repository, which no index lists.
            is_by_url = record in self._made_from_source and project not in _folder_names(record)
            version = version_in(filename, project)
            yield download._replace(project=project, version=version, may_be_own_build=is_by_url)
        # A name such as v1.0.tar.gz or lamp-main.zip does not say what the archive builds.
        for entry in self._made_from_source.get(record, ()):
            yield download._replace(
                project=entry.project, version=entry.version, may_be_own_build=True
            )

    def _projects(self) -> set[str]:
        """Return the names of all projects that may be in the cache, and some other words."""
        # A source archive may give no name. So uv's own names for it count too.
        names = {entry.project for entry in self.entries}
        names.update(name for path in self.record_files for name in _folder_names(path))
        for record in self._made_from_source:
            names.update(copy.project for copy in self._downloads_in(record))
        return names

    def forbidden(self, judge: Judge) -> list[Judgement]:
        """Return what uv could install or run from this cache against the rules."""
        cached_projects = self._projects()
        # Describing a copy is slow, so only two kinds of project are judged: those that have any
        # block, and those with a private name, which the routing table ties to one source.
        suspects = judge.suspects(cached_projects)
        routes = Routes.from_patterns(suspects.routes)
        # The default route does not make a name private. Otherwise, with `*` routed to a mirror,
        # each package in the cache would be suspected of dependency confusion.
        public_sources = {DEFAULT_SOURCE, routes.default}
        private = {name for name in cached_projects if routes.source_of(name) not in public_sources}
        projects = set(suspects.names) | private
        copies = [self._copy(entry) for entry in self.entries if entry.project in projects]
        if projects or suspects.hashes:
            copies += self.downloads(projects.__contains__, set(suspects.hashes))
        return [*judge.forbidden(copies), *self._public_pages_of_private_names(routes)]

    def _copy(self, entry: Entry) -> Copy:
        """Describe an entry for the judge. With `may_be_own_build`, only blocks apply to it."""
        copy = Copy(project=entry.project, version=entry.version, place=str(entry.path))
        if entry.info is not None:
            copy = installed_copy(entry.project, entry.version, entry.info, entry.path)
            copy = copy._replace(project=entry.project, version=entry.version)
        if entry.path in self.environments:
            # A URL that is no archive is a repository that the user has named, so the package is
            # exempt. If the environment were deleted, uv would only build the same package again.
            is_repository = bool(copy.url) and not _ARCHIVE.search(copy.url)
            return copy._replace(may_be_own_build=True) if is_repository else copy
        # This entry is not installed, so any `direct_url.json` came with the package and cannot be
        # trusted: drop the URL and hashes. Without them, the user's own build of a private project
        # looks like an attacker's wheel of that name, so apply only blocks to this entry. An
        # attacker's wheel is still caught, through uv's record of its download.
        return copy._replace(url="", hashes=(), may_be_own_build=True)

    def _public_pages_of_private_names(self, routes: Routes) -> Iterator[Judgement]:
        """Yield a judgement for each cached page from PyPI whose name has since become private.

        uv would use such a page for ten minutes, and so could install a stranger's package.
        """
        if routes.sources == {DEFAULT_SOURCE}:
            return
        for path in self.record_files:
            # A cached project page is named PROJECT.rkyv. Other records have a fixed name, or have
            # a version in their name.
            filename = path.rpartition(os.sep)[2]
            name, _, suffix = filename.partition(".")
            if suffix != "rkyv" or routes.source_of(name) == DEFAULT_SOURCE:
                continue
            # A page of PyPI is recognized by its links to the host of PyPI's files.
            if public_index().files.encode() in first_bytes(Path(path), MAX_PAGE):
                message = f"the name {name} is private or routed, and this is its public page"
                yield Judgement(
                    Copy(project=name, version="", place=path), Fault.FOREIGN, short_line(message)
                )

    def remove_recent_pages(self, seconds: float) -> None:
        """Remove the pages that uv has cached in the last seconds, so that it asks for them again.

        `seconds` is the cooldown. An older page cannot list a release that is still in cooldown, so
        it may stay. Raises UvCacheNotCleaned.
        """
        since = time.time() - seconds
        for page in (Path(path) for path in self.record_files if path.endswith(".rkyv")):
            try:
                if page.stat().st_mtime >= since:
                    remove_without_links(page)
            except FileNotFoundError:
                continue
            except OSError:
                raise UvCacheNotCleaned(
                    "uv could choose a release in cooldown from a page in its cache",
                    hint=short_line(f"delete {page}, or run `uv cache clean`"),
                ) from None

    def remove(self, forbidden: Sequence[Judgement]) -> None:
        """Delete the judged copies, and others of the same releases. Raises UvCacheNotCleaned."""
        # A judged project page has no version, and is no release. Only its own file is deleted.
        copies = [judgement.copy for judgement in forbidden if judgement.copy.version]
        paths = {Path(judgement.copy.place) for judgement in forbidden}
        # What was built from a forbidden source archive is forbidden too, whatever its name.
        built = [entry for path in paths for entry in self._made_from_source.get(str(path), ())]
        copies += [Copy(entry.project, entry.version, str(entry.path)) for entry in built]
        releases = {copy.release for copy in copies}
        names = {copy.project for copy in copies}
        for entry in self.entries:
            if entry.project in names and Subject(entry.project, entry.version).key in releases:
                paths.add(entry.path)
        if names:
            # Delete the download records too, or uv would rebuild the release from its cached
            # sources. Without them, uv must request the file from the node, which checks it.
            for download in self.downloads(names.__contains__):
                if download.release in releases:
                    paths.add(Path(download.place))
        for path in paths:
            # A failure is detected below.
            with contextlib.suppress(OSError):
                remove_without_links(path)
        if remaining := sorted(path for path in paths if path.exists()):
            projects = " ".join(sorted({judgement.copy.project for judgement in forbidden}))
            hint = f"delete {remaining[0]}, or run `uv cache clean`"
            if any(path.parent.resolve() != path.parent for path in remaining):
                # Both of those would follow the link, perhaps into the user's own files.
                hint = "somebody has put a link into that cache; choose another with UV_CACHE_DIR"
            raise UvCacheNotCleaned(
                short_line(f"uv could use its cached copy of {projects}, which your rules forbid"),
                hint=short_line(hint),
            )


def _folder_names(record: str) -> list[str]:
    """Return the names of the two folders around a record. One is usually that of its project."""
    return record.rsplit(os.sep, 3)[1:3]


def urls_in(caches: Sequence[UvCache], copies: Sequence[Copy]) -> dict[str, str]:
    """Map the projects of some copies to a URL from which uv has downloaded one of their files."""
    names = {copy.project for copy in copies}
    if not names:
        return {}
    return {
        download.project: download.url
        for cache in caches
        for download in cache.downloads(names.__contains__)
    }
