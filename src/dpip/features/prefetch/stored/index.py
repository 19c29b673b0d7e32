"""What a home has of one index, and of the archives that belong to none.

An index is named by its URL, and the node's own index by `NODE_INDEX`. Archives by URL and from
pages of --find-links are in `StoredUrls`.

The home is dpip's data folder, and its catalog is the database of pages and files. The node is
dpip's local server: these classes show what it would answer offline. A snapshot is a bundle of
packages for machines without a network. A guard has the rules that withhold files: a block, or a
cooldown for files that are too new. A followed index is one on IPFS (`features/published/`).
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import cache, cached_property, lru_cache
from typing import TYPE_CHECKING, NamedTuple, Protocol
from urllib.parse import urlsplit

from msgspec.structs import replace

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, location_of
from dpip.base.pip.config import connection_settings
from dpip.base.pip.indexes import public_index
from dpip.client.command.named_files import as_requested
from dpip.features.guard.rules import NoticeKind, listed_files
from dpip.features.prefetch.stored import page_parts
from dpip.node.index.deleted_files import kept_files, restorable_files, with_deleted, yanked_entry
from dpip.node.index.extended_pages import with_uploads
from dpip.resolver.search.facts import (
    CandidateFile,
    DirectReference,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.stored import (
    StoredProjectPage,
    archive_at,
    dependencies_in,
    metadata_without_build,
)
from dpip.simple.codecs import render
from dpip.simple.filenames import release_filter, release_of
from dpip.simple.model import File, Project
from dpip.simple.names import possible_projects, project_from_filename, version_in
from dpip.simple.routing import DEFAULT_SOURCE, uploads_of
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.catalog.file_records import OWN_INDEX, OWNER_URLS, FileRecord
from dpip.store.catalog.url_contents import (
    LINKS,
    last_content,
    release_name,
    storable_url,
    stored_links,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import Notice
    from dpip.ipfs.disk import Archives
    from dpip.resolver.search.facts import Dependencies
    from dpip.simple.model import FileLink
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord

MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
NODE_INDEX = "http://node.invalid/simple/"
"""The URL that stands for the node's own index. Stored pages link to files on this host."""


class SnapshotFiles(Protocol):
    """The snapshots that a home uses."""

    @property
    def has_any(self) -> bool:
        """Whether the home uses any snapshot."""
        ...

    @property
    def for_other_hosts(self) -> SnapshotFiles | None:
        """The snapshots with which the node also answers for other hosts than its index."""
        ...

    def files_of(self, name: str) -> Sequence[File]:
        """Return the files that the snapshots have of a project."""
        ...

    def offline_page(self, page: Project, catalog: Catalog) -> Project:
        """Return a stored page with the files that an offline node adds to it."""
        ...


class _PagePart(NamedTuple):
    """Some files of a page, as they are stored, and with those that the node adds."""

    stored: Project | None
    offered: StoredProjectPage


class StoredIndex:
    """The pages and files that a home has of one index.

    With a `guard`, the files that its rules withhold do not count. `routes` are those of the node's
    own index. If the names of the `prefetched` files are given, these files and the pinned ones
    count even if the index has deleted them. An offline node adds the files of `snapshots` to any
    index. `connection` has the settings of the tool, by default those of pip.
    """

    def __init__(
        self,
        index: str,
        catalog: Catalog,
        archives: Archives,
        guard: Guard | None = None,
        routes: Routes | None = None,
        *,
        prefetched: Collection[str] | None = None,
        snapshots: SnapshotFiles | None = None,
        connection: ConnectionSettings | None = None,
    ) -> None:
        self._connection = connection
        self._snapshots = snapshots
        self._prefetched = prefetched
        self._index = index
        self._routes = routes
        self._guard = guard
        self._catalog = catalog
        self._archives = archives
        catalog.check_against(archives.has)
        self._links_to_ipfs: dict[int, bool] = {}
        self.project = cache(self._read_project)
        """Returns a project with the files that are stored, and that the rules allow."""
        self.listed = lru_cache(MAX_PAGES)(self._read_listed)
        """Returns a project with the listed files of one version, or of all versions for None."""

    @cached_property
    def connection(self) -> ConnectionSettings:
        """The tool's connection settings. pip's are read late, as that may start a Python."""
        return self._connection or connection_settings()

    def has(self, file: CandidateFile) -> bool:
        """Return whether a file is stored."""
        return bool(self._catalog.stored_keys([self.key_of(file)]))

    def stored_since(self, file: CandidateFile, since: float) -> CandidateFile | None:
        """Return a file with its size, if it was stored after a time (seconds since the epoch)."""
        archive = self._catalog.archive(self.key_of(file))
        if archive is None or archive.stored_at < since:
            return None
        return replace(file, size=archive.size)

    def why_not_served(self, file: CandidateFile) -> str | None:
        """Return why an offline node would not serve a file; None if it would."""
        return self._why_not_served(self.key_of(file), file.filename)

    def _why_not_served(self, key: str, filename: str) -> str | None:
        if reason := self._why_blocked(key, filename):
            return reason
        if not self._catalog.stored_keys([key]):
            return f"{filename} is not stored"
        return None

    def _why_blocked(self, key: str, filename: str) -> str | None:
        notice = self._guard and self._guard.about_file(key, filename)
        if notice and notice.kind is NoticeKind.BLOCKED:
            return notice.message
        return None

    def is_offered_by_snapshot(self, file: CandidateFile) -> bool:
        """Return whether a snapshot lists a file that is not blocked. It need not be stored."""
        key = self.key_of(file)
        names = (project_from_filename(file.filename) or "", project_for_hash(key))
        is_listed = any(entry.sha256 == key for name in names for entry in self.in_snapshots(name))
        return is_listed and not self._why_blocked(key, file.filename)

    def record(self, file: CandidateFile) -> FileRecord | None:
        """Return what the catalog knows of a file."""
        return self._catalog.file(self.key_of(file), file.filename)

    def key_of(self, file: CandidateFile) -> str:
        """Return the catalog's key for a file from a stored page, or from a relayed one.

        For an unknown file it is "", under which the catalog finds nothing.
        """
        if file.sha256:
            return file.sha256
        name, url = project_from_filename(file.filename) or "", location_of(file.url)
        listed = self._catalog.files_named(name, file.filename, listed=False)
        for record in listed:
            # The link is that of the index, or one that the node has made.
            if location_of(record.url) == url or f"/files/{record.key}/" in url:
                return record.key
        return ""

    def page_record(self, name: str) -> PageRecord | None:
        """Return the last answer of this index about a project, or None.

        An answer that came without verified TLS counts only if the tool trusts that host.
        """
        record = self._catalog.page_record(name)
        if record is None or not record.came_unverified:
            return record
        return None if self.needs_certificate(record.origin or self._index) else record

    def needs_certificate(self, url: str) -> bool:
        """Return False only for an https URL whose host the tool trusts without a certificate."""
        return not (url.startswith("https:") and self.connection.is_trusted(url))

    def has_page(self, name: str) -> bool:
        """Return whether the page of a project is stored."""
        if self.page_record(name) and self._catalog.revision(name) is not None:
            return True
        return isinstance(self.listed(name, None), ProjectPage)

    def has_other_source(self, name: str) -> bool:
        """Return whether a stored project is private, routed, or from a followed index."""
        record = self._catalog.page_record(name)
        if record is not None and record.source != DEFAULT_SOURCE:
            return True
        # The files of a followed index have ipfs:// URLs. The search for those is cached, because
        # this is called several times for each file of an install.
        if (revision := self._catalog.revision(name)) is None:
            return False
        if revision not in self._links_to_ipfs:
            self._links_to_ipfs[revision] = page_parts.links_to_ipfs(self._catalog, name)
        return self._links_to_ipfs[revision]

    def _read_listed(self, name: str, version: str | None) -> ProjectPage | UnavailableFact:
        part = self._read_page(name, None if version is None else [version])
        return part.offered.project() if part else not_stored(name)

    def _read_project(
        self, name: str, pinned: frozenset[str] = frozenset()
    ) -> ProjectPage | UnavailableFact:
        """Return the stored files of a project. No cooldown withholds the `pinned` hashes."""
        if (part := self._read_page(name, [], with_stored=True)) is None:
            return not_stored(name)
        rows = {_key_in_url(row.url): row for row in part.offered.rows()}
        stored = self._catalog.stored_keys(rows)
        notices = self._decisions(name, part.stored)
        locked = {rows[key].filename for key in pinned if key in rows}
        withheld = {}
        for notice in notices:
            is_exempt = notice.kind is NoticeKind.COOLDOWN and notice.filename in locked
            if notice.kind is not NoticeKind.ALLOWED and not is_exempt:
                withheld[notice.filename] = notice.message
        present = [rows[key] for key in rows if key in stored]
        if offered := [row for row in present if row.filename not in withheld]:
            return part.offered.project_with(offered)
        if present:
            # The page was read, and an offline node would list no file on it.
            return UnavailableFact("not-found", withheld[present[-1].filename])
        return not_stored(name)

    def _decisions(self, name: str, part: Project | None) -> Sequence[Notice]:
        """Return what the rules decide about the files on a part of a stored page."""
        if self._guard is None or not (rules := self._guard.rules(name)):
            return []
        files = listed_files(part)
        # Two cases need the whole page: a block of the entire project, and a cooldown for files
        # without an upload time, since the guard then notes when each file has first appeared.
        if rules.block() or (rules.cooldown and any(file.uploaded is None for file in files)):
            return self._guard.decisions(name)
        return self._guard.decide(rules, files)

    def in_snapshots(self, name: str) -> Sequence[File]:
        """Return the files that the snapshots in use have of a project."""
        return self._snapshots.files_of(name) if self._snapshots else ()

    def _read_page(
        self, name: str, versions: Sequence[str] | None, *, with_stored: bool = False
    ) -> _PagePart | None:
        """Return a page as the node would offer it, or None if there is no page.

        The node adds the files of snapshots, kept files that the index has deleted, and uploads.

        The stored page is decoded only as far as needed: the files of `versions` (None means all),
        and `with_stored` also the files that are in the store.
        """
        catalog = self._catalog
        deleted = self._kept_after_deletion(name)
        uploads = None
        if self._routes and self._routes.extends(name):
            uploads = catalog.project(uploads_of(name))
        added = [*self.in_snapshots(name), *deleted]
        if uploads:
            added += uploads.files
        # An added file is compared only with the stored files of its release, so these must be
        # decoded too. If its name does not show the release, the whole page must be.
        releases = (release_of(file.filename) for file in added)
        are_releases_known = all(release and release[0] == name for release in releases)
        if not self.page_record(name):
            stored = None
        elif versions is None or not are_releases_known:
            stored = catalog.project(name)
        else:
            versions = [*versions, *(version_in(file.filename) for file in added)]
            stored = self._stored_part(name, versions, with_stored=with_stored)
        page = stored or Project(name)
        if self._snapshots:
            page = self._snapshots.offline_page(page, catalog)
        page = with_deleted(page, deleted)
        if uploads:
            page = with_uploads(page, uploads.files)
        if stored is None and not page.files:
            return None
        return _PagePart(
            stored, StoredProjectPage(render(page).json, name, NODE_INDEX, self._index)
        )

    def _stored_part(
        self, name: str, versions: Sequence[str], *, with_stored: bool
    ) -> Project | None:
        """Return a stored page with the files of some versions, and perhaps those in the store."""
        is_of_versions = release_filter(name, versions)

        def choose(links: Sequence[FileLink]) -> list[bool]:
            if not with_stored:
                return [is_of_versions(link.filename) for link in links]
            hashes = [link.sha256 for link in links]
            # None keeps the links without a hash, whose files may be stored under another key.
            stored = {None, *self._catalog.stored_keys(filter(None, hashes))}
            # Choose by name: a page may list a name twice, and a rule about either withholds both.
            names = {link.filename for link in links if link.sha256 in stored}
            return [
                link.filename in names or (bool(versions) and is_of_versions(link.filename))
                for link in links
            ]

        return page_parts.part_of_project(self._catalog, name, choose)

    def _kept_after_deletion(self, name: str) -> list[File]:
        """Return the prefetched or pinned files of a project that its index has deleted."""
        if self._prefetched is None:
            return []
        catalog = self._catalog
        source = self._routes.source_of(name) if self._routes else DEFAULT_SOURCE
        deleted = restorable_files(catalog, name, source)
        kept = kept_files(catalog, self._archives, deleted, self._prefetched)
        # A URL that is not http or https is from a followed index. If that is the only source of
        # the project, the node restores no deleted file. So such files are not counted on.
        return [yanked_entry(catalog, file) for file in kept if file.url.startswith("http")]

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        try:
            return dependencies_in(self._metadata(file), file.filename)
        except DpipError as error:
            return UnavailableFact("broken", error.message)

    def stored_metadata(self, wheel: CandidateFile) -> bytes | None:
        """Return the METADATA of a wheel, if the node can send it without the index."""
        record = self._catalog.file(self.key_of(wheel), wheel.filename)
        return self._catalog.metadata(record) if record else None

    def _metadata(self, file: CandidateFile) -> bytes:
        if file.kind == "wheel" and (stored := self.stored_metadata(file)):
            return stored
        with self.opened(file) as path:
            return metadata_without_build(path, file)

    def sha256_of(self, file: CandidateFile) -> str:
        """Return the hash of a stored file, even if its page has none; "" for an unknown file."""
        record = self.record(file)
        if record and record.sha256:
            return record.sha256
        return file.sha256 or ""

    @contextmanager
    def opened(self, file: CandidateFile) -> Iterator[Path]:
        """Yield the path of a stored file. Raises DpipError."""
        sha256 = self.sha256_of(file)
        with ipfs_errors():
            whole = self._archives.files.find(sha256, file.filename)
            with (whole or self._archives.open(sha256)).as_file() as path:
                yield path


class StoredUrls(StoredIndex):
    """The archives that are known by their URL, and the pages of --find-links that list some."""

    def __init__(
        self,
        catalog: Catalog,
        archives: Archives,
        guard: Guard | None,
        snapshots: SnapshotFiles | None,
        connection: ConnectionSettings | None = None,
    ) -> None:
        super().__init__(
            OWNER_URLS,
            catalog.for_index(OWNER_URLS),
            archives,
            guard,
            snapshots=snapshots,
            connection=connection,
        )
        self._links: dict[str, tuple[File, ...]] = {}
        self._linked_urls: set[str] = set()

    def links_on(self, url: str) -> tuple[File, ...] | None:
        """Return the files on a page of --find-links; None if it is not stored."""
        if (archive := archive_at(url)).filename.endswith(ARCHIVE_SUFFIXES):
            # The URL is that of an archive, which the tools take like a page with this one link.
            self._linked_urls.add(archive.url)
            hashes = {"sha256": archive.sha256} if archive.sha256 else {}
            return (File(archive.filename, archive.url, hashes),)
        if url not in self._links:
            page = self._stored_link_page(url)
            if page is None:
                # With snapshots, the node answers all the same, so the page is not missing. It
                # counts as empty here, because their files are found on the pages of projects.
                return () if self._snapshots and self._snapshots.has_any else None
            self._links[url] = tuple(file for file in page.files if index_root(file.url))
            self._linked_urls.update(file.url for file in self._links[url])
        return self._links[url]

    def _stored_link_page(self, url: str) -> Project | None:
        """Return a stored page of --find-links. For a trusted host, an unverified one counts."""
        tls_modes = [True] if self.needs_certificate(url) else [False, True]
        for verify_tls in tls_modes:
            if catalog := stored_links(self._catalog, as_requested(url), verify_tls=verify_tls):
                return catalog.project(LINKS)
        return None

    def is_responsible_for(self, file: CandidateFile) -> bool:
        """Return whether a file belongs to no index, or is on a page of --find-links."""
        return not file.index or file.url in self._linked_urls

    def stored_among(self, files: Iterable[File]) -> Iterator[File]:
        """Yield those files of a page that an offline node would serve."""
        for file in files:
            if not self._why_not_served(file.sha256 or self._last_hash(file.url), file.filename):
                yield file

    def direct(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL, if its archive is stored."""
        file = archive_at(url)
        if reason := self.why_not_served(file):
            return UnavailableFact("offline", reason)
        file = replace(file, sha256=self.key_of(file))
        dependencies = self.dependencies(file)
        if isinstance(dependencies, UnavailableFact):
            return dependencies
        return DirectReference(url, file, dependencies)

    def record(self, file: CandidateFile) -> FileRecord | None:
        """Return a stored file under the name that it has in a snapshot."""
        if not self.has(file):
            return None
        sha256, filename = self.key_of(file), release_name(file.url)
        project, url = project_from_filename(filename) or "", storable_url(file.url)
        return FileRecord(
            key=sha256,
            filename=filename,
            project=project,
            url=url,
            sha256=sha256,
            index_url=OWNER_URLS,
        )

    def key_of(self, file: CandidateFile) -> str:
        """Return the hash of a file, or else that of what its URL last had."""
        return file.sha256 or self._last_hash(file.url)

    def _last_hash(self, url: str) -> str:
        """Return the hash of what a URL last had; "" if that is unknown, as in `key_of`."""
        last = last_content(self._catalog, url, verify_tls=self.needs_certificate(url))
        if last:
            return last.sha256
        return self._hash_on_public_page(url) or self._hash_in_snapshots(url) or ""

    def _hash_in_snapshots(self, url: str) -> str | None:
        """Return the hash of the file that snapshots have for a URL, if any."""
        filename = release_name(url)
        for name in possible_projects(filename):
            for file in self.in_snapshots(name):
                if file.filename == filename:
                    return file.sha256
        return None

    def _hash_on_public_page(self, url: str) -> str | None:
        """Return the hash that the public index lists for a URL, as the node would look it up."""
        filename = archive_at(url).filename
        name = project_from_filename(filename) or ""
        for file in self._catalog.for_index(OWN_INDEX).files_named(name, filename, listed=False):
            if file.url == url and urlsplit(url).netloc == public_index().files:
                return file.sha256
        return None


def project_for_hash(sha256: str) -> str:
    """Return the made-up project under which a snapshot lists a file whose name is taken."""
    return f"sha256-{sha256[:32]}"


def _key_in_url(url: str) -> str:
    """Return the KEY in a node's URL for a file, which ends in /KEY/FILENAME."""
    return url.rsplit("/", 2)[-2]


def not_stored(name: str) -> UnavailableFact:
    """Return what the solver gets in the place of a page that is not stored."""
    return UnavailableFact("offline", f"{name} is not stored", names_project=True)
