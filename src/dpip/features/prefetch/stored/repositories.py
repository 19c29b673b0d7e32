"""Gets the files of git dependencies into the store, or finds them there.

A commit is stored as one archive (`client/git/archives.py`). For a branch, a tag or only a URL, the
host is asked which commit that is now, and a record of its answer is stored beside the archive
(`client/git/records.py`).

The store is in the home, dpip's data folder, and the node is dpip's local server. The store files
these archives and records like packages, under a made-up name: `GitSource.project`.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, NamedTuple, TypeVar

from dpip.base.errors import DpipError
from dpip.base.git.program import RepositoryUnusable, git
from dpip.base.git.sources import PUBLIC_FORGES
from dpip.base.http.public_hosts import PublicHosts
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.client.git.archives import (
    NoSuchRevision,
    add_archive,
    check_out,
    create_repository,
    find_commit,
    make_archive,
)
from dpip.client.git.from_node import MAX_ARCHIVES, NodeRepositories, StoredCommit, StoredFile
from dpip.client.git.records import RecordedRef, read_ref, write_indirect, write_ref
from dpip.client.git.stored_sources import unreachable
from dpip.resolver.search.facts import CandidateFile
from dpip.store.archives.content_store import opened
from dpip.store.archives.repositories import best_first, repository_files
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.base.git.sources import GitSource
    from dpip.client.node.link import NodeLink
    from dpip.features.prefetch.stored.index import SnapshotFiles
    from dpip.settings import Settings

_Result = TypeVar("_Result")


class StoredRevision(NamedTuple):
    """The commit of a git dependency, as it is stored."""

    commit: str
    files: tuple[CandidateFile, ...]
    """The archive of the commit, and for a branch or a tag also its record."""
    repository: Path
    """A local git repository that has the commit."""
    is_earlier: bool = False
    """Whether the commit of a branch or a tag is from a stored record, and not from the host."""


class _Failure(NamedTuple):
    """An error that `_cached` keeps in the place of a result."""

    message: str


class StoredRepositories(ExitStack):
    """The stored commits, with temporary checkouts. Each is fetched once. Methods raise DpipError.

    With a `link` to the node, it fetches missing ones. Without one, it looks where the node would:
    among the archives of the home, and then among the files of its `snapshots`.
    """

    def __init__(
        self,
        settings: Settings,
        link: NodeLink | None = None,
        snapshots: SnapshotFiles | None = None,
    ) -> None:
        super().__init__()
        self._settings = settings
        self._snapshots = snapshots
        self._node = NodeRepositories(settings.home, link) if link else None
        self._revisions: dict[str, StoredRevision | _Failure] = {}
        self._trees: dict[str, Path | _Failure] = {}
        self._indirect: dict[str, CandidateFile | _Failure] = {}

    def revision(self, source: GitSource) -> StoredRevision:
        """Return the commit that a dependency names now."""
        if not source.location:
            raise RepositoryUnusable("dpip fetches only plain https, http, ssh and git URLs")
        if not (source.commit or source.ref_names):
            raise NoSuchRevision(f"dpip does not accept {source.ref!r} as a branch or a tag")
        if self._node is None:
            find = self._stored_commit if source.commit else self._stored_ref
        elif source.commit:
            find = partial(self._fetch_commit, self._node)
        else:
            find = partial(self._fetch_ref, self._node)
        # The key has the URL: a host may refuse SSH, or one password, but accept another URL.
        return _cached(self._revisions, f"{source.project} {source.url}", partial(find, source))

    def tree(self, revision: StoredRevision) -> Path:
        """Return a folder with the files of a commit."""

        def write() -> Path:
            tree = self._new_folder() / "tree"
            check_out(revision.repository, revision.commit, tree)
            return tree

        return _cached(self._trees, revision.commit, write)

    def indirect_record(self, source: GitSource) -> CandidateFile:
        """Return the record that tells an install of a repository which its files do not name.

        One example is a repository that is required only in the metadata of a wheel.
        """

        def record() -> CandidateFile:
            if self._node is None:
                if files := self._files_in_home(source.indirect_project):
                    return _as_planned_file(files[0])
                raise RepositoryUnusable("it is not stored as a dependency of this project")
            with self._node.temporary_folder() as folder:
                path = folder / "record.zip"
                write_indirect(path, source)
                # The record names the repository, so it is private if the repository is.
                is_public = not any(map(self._is_private, self.revision(source).files))
                return _as_planned_file(
                    self._node.store(source.indirect_project, path, is_public=is_public)
                )

        return _cached(self._indirect, f"{source.indirect_project} {source.url}", record)

    # Fetching, through the node

    def _fetch_commit(self, node: NodeRepositories, source: GitSource) -> StoredRevision:
        """Return a commit from the node. If that lacks it, get it from the host and store it."""
        with node.temporary_folder() as folder:
            try:
                stored = node.find_valid(source)
            except RepositoryUnusable:
                if self._settings.offline:
                    raise
                archive = folder / "archive.zip"
                is_public = make_archive(
                    source,
                    archive,
                    may_be_public=self._may_be_public(source),
                    max_bytes=self._settings.max_file_size,
                )
                stored = StoredCommit(
                    source.commit, node.store(source.project, archive, is_public=is_public)
                )
            else:
                # The archive may be only on the team's server. Downloading it makes this node store
                # it; the copy that is written here is not needed.
                with (folder / "archive.zip").open("wb") as file:
                    node.download(stored.archive, file)
        return StoredRevision(
            source.commit, (_as_planned_file(stored.archive),), node.unpacked([stored])
        )

    def _fetch_ref(self, node: NodeRepositories, source: GitSource) -> StoredRevision:
        """Record the commit that a branch or a tag has now; without its host, take the last one."""
        if self._settings.offline:
            return self._as_recorded(source, *node.find_ref(source))
        with node.temporary_folder() as folder:
            try:
                name, commit, is_public = find_commit(
                    source,
                    folder,
                    may_be_public=self._may_be_public(source),
                    max_bytes=self._settings.max_file_size,
                )
            except RepositoryUnusable:
                # Fall back on a stored record only if the host is out of reach. If it answers, as
                # with a deleted branch or a refused password, the user has to see the error.
                if node.find(source.project) and unreachable([source], os.environ):
                    return self._as_recorded(source, *node.find_ref(source))
                raise
            pinned = self.revision(source._replace(revision=commit))
            commits = int(git(pinned.repository, "rev-list", "--count", commit, "--"))
            path = folder / "record.zip"
            write_ref(path, source, RecordedRef(name, commit))
            record = node.store(source.project, path, is_public=is_public, commits=commits)
        return pinned._replace(files=(*pinned.files, _as_planned_file(record)))

    def _as_recorded(
        self, source: GitSource, record: StoredFile, ref: RecordedRef
    ) -> StoredRevision:
        """Return the commit that a branch or a tag had when its `record` was made."""
        pinned = self.revision(source._replace(revision=ref.commit))
        return pinned._replace(files=(*pinned.files, _as_planned_file(record)), is_earlier=True)

    def _may_be_public(self, source: GitSource) -> bool:
        return PublicHosts((*PUBLIC_FORGES, *self._settings.public_hosts)).lists(source.url)

    def _is_private(self, file: CandidateFile) -> bool:
        with opened(self._settings.home) as archives, Databases(self._settings.home) as databases:
            return PrivateFiles.of(databases, archives).is_private(file.sha256 or "")

    # Reading the home, without a node

    def _stored_commit(self, source: GitSource) -> StoredRevision:
        """Return a commit from the first valid archive in the home."""
        problem: DpipError = RepositoryUnusable(f"its commit {source.commit} is not stored")
        for file in self._files_in_home(source.project):
            try:
                repository = self._new_folder() / "repository.git"
                create_repository(repository)
                with self._opened(file) as archive:
                    add_archive(repository, archive, source.commit)
                return StoredRevision(source.commit, (_as_planned_file(file),), repository)
            except DpipError as error:
                problem = error
        raise problem

    def _stored_ref(self, source: GitSource) -> StoredRevision:
        """Return the commit that the best record in the home has for a branch or a tag."""
        files = self._files_in_home(source.project)
        if not files:
            raise RepositoryUnusable(f"no commit is stored for {source.ref}")
        with self._opened(files[0]) as record:
            return self._as_recorded(source, files[0], read_ref(record, source))

    def _files_in_home(self, project: str) -> list[StoredFile]:
        """Return the stored archives or records of a repository, the best first."""
        listed = self._snapshots.files_of(project) if self._snapshots else ()
        with Databases(self._settings.home) as databases:
            catalog = databases.catalog
            files = repository_files(catalog, project)
            files += [
                (file.filename, file.sha256)
                for file in listed
                if file.sha256 and catalog.archive(file.sha256)
            ]
            return [*map(StoredFile._make, best_first(catalog, project, files)[:MAX_ARCHIVES])]

    @contextmanager
    def _opened(self, file: StoredFile) -> Iterator[IO[bytes]]:
        with (
            opened(self._settings.home) as archives,
            (archives.files.find(file.sha256) or archives.open(file.sha256)).open() as content,
        ):
            yield content

    def _new_folder(self) -> Path:
        temporary = tempfile.TemporaryDirectory(prefix="dpip-git-", ignore_cleanup_errors=True)
        return Path(self.enter_context(temporary)).resolve()


def _cached(
    results: dict[str, _Result | _Failure], key: str, make: Callable[[], _Result]
) -> _Result:
    """Call `make` once for a key. A failure is kept too, or each new plan would try it again."""
    if key not in results:
        try:
            results[key] = make()
        except DpipError as error:
            results[key] = _Failure(error.message)
    result = results[key]
    if isinstance(result, _Failure):
        raise RepositoryUnusable(result.message)
    return result


def _as_planned_file(file: StoredFile) -> CandidateFile:
    """Return a stored file for a plan. It is found by its hash, so its URL is a dummy."""
    return CandidateFile(
        file.filename, f"http://node.invalid/{file.filename}", "sdist", file.sha256
    )
