"""Gets the archives of commits from the node, and unpacks them.

Verifying a large repository takes too long to do it before each `uv run`. So the result is kept in
the home, under the hashes of its archives. The node is still asked each time, so blocks apply.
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

from dpip.base.git import RepositoryUnusable
from dpip.client.git.archives import add_archive, create_repository
from dpip.home import Home, disk_errors
from dpip.ipc.admin import Admin, connect
from dpip.ipc.messages import read_json, request

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from dpip.base.git_sources import GitSource
    from dpip.client.node_link import NodeLink

KEPT_SECONDS = 7 * 86400
"""How long an unpacked repository is kept after its last use."""
MAX_ARCHIVES = 8
"""How many archives of one commit are tried."""


class StoredCommit(NamedTuple):
    """A commit, and the archive that is said to have it."""

    commit: str
    filename: str
    sha256: str


class NodeRepositories:
    """The repositories of a home's node (`node/repositories.py`). All methods raise DpipError."""

    def __init__(self, home: Path, link: NodeLink) -> None:
        self._home = home
        self._link = link
        self._folder = Home(home.absolute()).repositories

    def find(self, source: GitSource, skip: int = 0) -> StoredCommit | None:
        """Return the archive of a commit if the node, its snapshots or its team have one."""
        admin = Admin(self._home, self._link.node)
        file = admin.get("repository", project=source.project, skip=skip)
        return StoredCommit(source.commit, **file) if file else None

    def find_valid(self, source: GitSource) -> StoredCommit:
        """Return the first archive that really has a commit. Raises RepositoryUnusable if none."""
        problem = RepositoryUnusable("it is not stored, and the node is offline")
        for skip in range(MAX_ARCHIVES):
            if (stored := self.find(source, skip)) is None:
                break
            try:
                self.unpacked([stored])
            except RepositoryUnusable as error:
                problem = RepositoryUnusable(f"{stored.filename}: {error.message}")
            else:
                return stored
        raise problem

    def store(self, source: GitSource, archive: Path, *, is_public: bool) -> StoredCommit:
        """Have the node move a new archive into its store."""
        with archive.open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        names = {"filename": source.filename(sha256), "sha256": sha256}
        admin = Admin(self._home, self._link.node)
        admin.post("store_repository", path=str(archive), is_public=is_public, **names)
        return StoredCommit(source.commit, **names)

    @contextmanager
    def temporary_folder(self) -> Iterator[Path]:
        """Yield a folder in the home: the node may have another /tmp, and that may be small."""
        with disk_errors(self._folder):
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            for old in self._folder.iterdir():
                with suppress(OSError):
                    if old.stat().st_mtime < time.time() - KEPT_SECONDS:
                        # Renamed first, so that nobody finds half of a repository.
                        shutil.rmtree(old.rename(old.with_suffix(".old")))
            with tempfile.TemporaryDirectory(dir=self._folder, ignore_cleanup_errors=True) as name:
                yield Path(name)

    def download(self, stored: StoredCommit, target: IO[bytes]) -> None:
        """Write an archive to a file. The node fetches and stores it if necessary."""
        url = self._link.node.url
        path = f"/files/{stored.sha256}/{stored.filename}"
        headers = {"Authorization": f"Bearer {self._link.token}"}
        try:
            with request(connect(url, self._link.token), url, path, headers) as response:
                if response.status != 200:
                    raise RepositoryUnusable(read_json(response)["message"])
                shutil.copyfileobj(response, target)
        except (OSError, ValueError) as error:
            raise RepositoryUnusable(f"cannot get {stored.filename}: {error}") from None

    def unpacked(self, commits: Collection[StoredCommit]) -> Path:
        """Return a verified bare repository with some commits."""
        repository = self._folder / hashlib.sha256(repr(sorted(commits)).encode()).hexdigest()[:32]
        with suppress(OSError):
            os.utime(repository)
        if repository.is_dir():
            return repository
        with self.temporary_folder() as folder:
            create_repository(new := folder / "new.git")
            for stored in sorted(commits):
                with tempfile.TemporaryFile(dir=folder) as archive:
                    self.download(stored, archive)
                    add_archive(new, archive, stored.commit)
            try:
                new.rename(repository)
            except OSError:
                # Another command may have been faster.
                if not repository.is_dir():
                    raise
        return repository
