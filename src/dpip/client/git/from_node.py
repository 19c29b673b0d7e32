"""Gets the archives of git commits from the node, and unpacks them.

The node stores the archive of a commit (`archives.py`) like a package file, under a made-up project
name such as `git-lamp-<digest>`. It stores *records* in the same way: small files that say, for
example, which commit a branch had (`records.py`). `redirects.py` uses this module to get a local
repository that can replace an unreachable host.

Verifying a large repository takes too long to do it before each `uv run`. So unpacked repositories
are kept in the home, under the hashes of their archives. The node is
still asked for the archive each time, so that the user's blocks apply.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, NamedTuple

from dpip.base.files.digest import hash_of
from dpip.base.git.program import RepositoryUnusable
from dpip.base.git.sources import filename_for
from dpip.client.git.archives import add_archive, add_ref, create_repository
from dpip.client.git.records import MAX_RECORD, read_indirect, read_ref
from dpip.home import Home, disk_errors
from dpip.ipc.admin import REPOSITORY, STORE_REPOSITORY
from dpip.ipc.messages import read_json, request

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from dpip.base.git.sources import GitSource
    from dpip.client.git.records import RecordedRef
    from dpip.client.node.link import NodeLink
    from dpip.ipc.answers import ReportedError

KEPT_SECONDS = 7 * 86400
"""How long an unpacked repository is kept after its last use."""
MAX_ARCHIVES = 8
"""How many archives of one commit are tried."""


class StoredFile(NamedTuple):
    """An archive or a record that the node has."""

    filename: str
    sha256: str


class StoredCommit(NamedTuple):
    """A commit, and the archive that claims to have it. `ref` is a branch or tag to point at it."""

    commit: str
    archive: StoredFile
    ref: str = ""


class NodeRepositories:
    """A client for the git archives on the node (`node/for_commands/repositories.py`).

    All methods raise DpipError.
    """

    def __init__(self, home: Path, link: NodeLink) -> None:
        self._home = home
        self._link = link
        self._folder = Home(home.absolute()).repositories

    def find(self, project: str, skip: int = 0) -> StoredFile | None:
        """Return one of the files that are stored under a `git-…` project name, or None.

        `skip` is the number of files to pass over: 0 gives the first. The node also looks in its
        offline bundles (snapshots), and asks its team server.
        """
        file = self._link.admin.get(REPOSITORY, project=project, skip=skip)
        return StoredFile(**file) if file else None

    def find_valid(self, source: GitSource) -> StoredCommit:
        """Return the first archive that really has the commit of `source`.

        Any snapshot may offer an archive under that name, so there can be several, and invalid
        ones among them. Raises RepositoryUnusable if none is valid.
        """
        problem = RepositoryUnusable(f"its commit {source.commit} is not stored")
        for skip in range(MAX_ARCHIVES):
            if (file := self.find(source.project, skip)) is None:
                break
            stored = StoredCommit(source.commit, file)
            try:
                # Unpacking verifies the archive.
                self.unpacked([stored])
            except RepositoryUnusable as error:
                problem = RepositoryUnusable(f"{file.filename}: {error.message}")
            else:
                return stored
        raise problem

    def find_ref(self, source: GitSource) -> tuple[StoredFile, RecordedRef]:
        """Return the last record of a branch or a tag. Raises RepositoryUnusable if none."""
        if (file := self.find(source.project)) is None:
            raise RepositoryUnusable(f"no commit is stored for {source.ref}")
        with self._opened(file) as record:
            return file, read_ref(record, source)

    def indirect_source(self, project: str) -> GitSource:
        """Return the git dependency in the record that is stored under a `git-…-indirect` name.

        An *indirect* dependency is one that a command's own files do not show, as in a tox.ini.
        """
        if (file := self.find(project)) is None:
            raise RepositoryUnusable("its record is no longer stored")
        with self._opened(file) as record:
            return read_indirect(record, project)

    @contextmanager
    def _opened(self, stored: StoredFile) -> Iterator[IO[bytes]]:
        # A real record fits in memory, but a hostile file under its name may have any size.
        with tempfile.SpooledTemporaryFile(MAX_RECORD) as file:
            self.download(stored, file)
            yield file

    def store(self, project: str, path: Path, *, is_public: bool, commits: int = 0) -> StoredFile:
        """Have the node move a new archive or record into its store.

        For the record of a branch or a tag, `commits` is the number of commits in its history. The
        version in the file's name begins with that number, so that it grows as a branch moves on.
        """
        sha256 = hash_of(path)
        stored = StoredFile(filename_for(project, sha256, commits), sha256)
        admin = self._link.admin
        admin.post(STORE_REPOSITORY, path=str(path), is_public=is_public, **stored._asdict())
        return stored

    @contextmanager
    def temporary_folder(self) -> Iterator[Path]:
        """Yield a temporary folder. First delete the repositories unused for `KEPT_SECONDS`.

        It is in the home, because the node may see another /tmp, and /tmp may be small.
        """
        with disk_errors(self._folder):
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            for old in self._folder.iterdir():
                with suppress(OSError):
                    if old.stat().st_mtime < time.time() - KEPT_SECONDS:
                        # Renamed first, so that nobody finds half of a repository.
                        shutil.rmtree(old.rename(old.with_suffix(".old")))
            with tempfile.TemporaryDirectory(dir=self._folder, ignore_cleanup_errors=True) as name:
                yield Path(name)

    def download(self, stored: StoredFile, target: IO[bytes]) -> None:
        """Write an archive or a record to a file. The node fetches and stores it if necessary."""
        path = f"/files/{stored.sha256}/{stored.filename}"
        headers = {"Authorization": f"Bearer {self._link.token}"}
        try:
            if (connection := self._link.connect()) is None:
                raise RepositoryUnusable("the node has ended")
            with request(connection, self._link.node.url, path, headers) as response:
                if response.status != 200:
                    reported: ReportedError = read_json(response)
                    raise RepositoryUnusable(reported["message"])
                shutil.copyfileobj(response, target)
        except (OSError, ValueError) as error:
            raise RepositoryUnusable(f"cannot get {stored.filename}: {error}") from None

    def unpacked(self, commits: Collection[StoredCommit]) -> Path:
        """Return a verified bare repository that has `commits`. A cached one is reused."""
        digest = hashlib.sha256(repr(sorted(commits)).encode()).hexdigest()
        repository = self._folder / digest[:32]
        with suppress(OSError):
            # This marks it as used, so that `temporary_folder` does not delete it.
            os.utime(repository)
        if repository.is_dir():
            return repository
        with self.temporary_folder() as folder:
            new_repository = folder / "new.git"
            create_repository(new_repository)
            for commit, file in sorted({(stored.commit, stored.archive) for stored in commits}):
                with tempfile.TemporaryFile(dir=folder) as archive:
                    self.download(file, archive)
                    add_archive(new_repository, archive, commit)
            # The refs are set last, because an archive may have a tag that has moved since.
            for stored in sorted(commits):
                if stored.ref:
                    add_ref(new_repository, stored.ref, stored.commit)
            try:
                new_repository.rename(repository)
            except OSError:
                # Another command may have been faster.
                if not repository.is_dir():
                    raise
        return repository
