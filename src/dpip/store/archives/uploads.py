"""The bytes of uploaded packages, kept apart from the cache.

A downloaded file can be downloaded again, but the home may have the only copy of an upload. So a
home has two stores of archives: the cache in `archives/`, and the uploads in `uploads/`. With an
object store, they are two prefixes in the bucket.

Almost all code gets both as one store, `CacheAndUploads`. It can read everything there, but what it
writes and deletes is always in the cache. So the size limit, `dpip store gc` and repairs cannot
remove an upload, whatever they believe about it. Only `UploadStore` changes the uploads.

`state.db` lists the uploads. A file is stored before it is listed, and removed after its deletion
was committed. A crash can therefore leave a file that nothing lists, but never the reverse.
"""

from __future__ import annotations

import logging
import os
import shutil
import tempfile
from contextlib import contextmanager, suppress
from dataclasses import replace
from heapq import merge
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.archives import LocalArchives, RemoteStoreError
from dpip.base.errors import DpipError
from dpip.base.system.locks import writing
from dpip.base.threads.workers import in_parallel
from dpip.home import disk_errors
from dpip.ipfs.disk import SharedArchiveStore
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from dpip.archives import ArchiveStore, StoredArchive
    from dpip.home import Home
    from dpip.ipfs import CID
    from dpip.store.state.state import State, UploadRecord

log = logging.getLogger(__name__)


class ObjectStoreUnavailable(DpipError):
    """The object store with the archives does not answer, or refuses a request."""

    slug = "object-store-unavailable"
    default_hint = "check the setting archive_url, the credentials and the network"
    http_status = 503


class NewFile(NamedTuple):
    """A temporary file whose hash has been verified, and the name that it is uploaded under."""

    path: Path
    sha256: str
    filename: str


class UploadStore:
    """The uploaded files of a home. Safe to use from any thread and process."""

    def __init__(self, home: Home, uploads: ArchiveStore, cache: ArchiveStore) -> None:
        self.home = home
        self.cache = cache
        self._uploads = uploads

    def with_cache(self) -> ArchiveStore:
        """Return the one store in which other code finds both cached files and uploads."""
        cache, uploads = self.cache, self._uploads
        if isinstance(cache, SharedArchiveStore) and isinstance(uploads, SharedArchiveStore):
            return CacheAndUploadsInBucket(cache, uploads)
        return CacheAndUploads(cache, uploads)

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an uploaded file, without reading it. Does not use the network."""
        return self._uploads.find(sha256, filename)

    def locate(self, state: State, upload: UploadRecord) -> StoredArchive | None:  # noqa: ARG002
        """Like `find`, for a listed upload. It may use the network, and raise RemoteStoreError."""
        return self.find(upload.sha256, upload.filename)

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over the stored files, whether or not `state.db` lists them."""
        return iter(self._uploads)

    def unlisted(self, state: State) -> list[StoredArchive]:
        """Return the stored files that `state` does not know, not even as deleted."""
        if isinstance(self._uploads, LocalArchives):
            # A node asks at each start, and opening thousands of folders would take seconds.
            files = list(self._uploads.all_except(state.uploaded_hashes()))
        else:
            files = list(self)
        if not files:
            return []
        # Read after the files, so that an upload that finishes meanwhile is not among them.
        known = state.uploaded_hashes()
        return [file for file in files if file.sha256 not in known]

    @contextmanager
    def adding(self, state: State, files: Sequence[NewFile]) -> Iterator[None]:
        """Store files durably, for a block that lists them in `state`.

        The temporary files stay where they are. A stored file of the same hash is replaced, so
        uploading a lost file again repairs it. If the block fails, the files that were new are
        removed again. Raises DiskFull and HomeNotWritable.
        """
        with self._locked():
            new_hashes = {file.sha256 for file in files if self.find(file.sha256) is None}
            try:
                for file in files:
                    self._store(state, file)
                yield
            except Exception:
                for sha256 in new_hashes:
                    self._remove(state, sha256)
                raise
            for file in files:
                state.forget_loss(file.sha256)

    def put_back(self, state: State, upload: UploadRecord, copy: StoredArchive) -> None:
        """Store a verified copy of a listed upload. Raises DiskFull and HomeNotWritable."""
        with self._locked(), copy.as_file() as path:
            self._store(state, NewFile(path, upload.sha256, upload.filename))

    def find_in_bucket(self, upload: UploadRecord) -> bool:
        """Ask the bucket for an upload that `find` does not know; return whether it is intact.

        `find` reads only the home's own list of the bucket. That list may be lost or from an old
        backup, or an operator may have put a lost object back. Raises RemoteStoreError.
        """
        bucket = self._uploads
        return isinstance(bucket, SharedArchiveStore) and bool(
            bucket.adopt(upload.sha256, upload.filename, upload.size, must_be_shared=False)
        )

    def release(self, state: State, filename: str) -> None:
        """Move the file of an upload that has just been deleted; see `release_deleted`."""
        upload = state.upload_named(filename)
        if upload is None or state.listed_uploads(upload.sha256):
            return
        # During an outage of the bucket, the server that has received a file releases it later.
        with suppress(RemoteStoreError):
            self.locate(state, upload)
        self._release(state, upload.sha256)

    def release_deleted(self, state: State) -> None:
        """Move the files of deleted uploads to the cache, where they can be evicted.

        Lock files that name them keep working until then. A file that cannot be moved is logged,
        and stays until the next call. Raises DiskFull and HomeNotWritable.
        """
        for (sha256,) in state.read("SELECT DISTINCT sha256 FROM uploads WHERE deleted"):
            self._release(state, sha256)

    def _release(self, state: State, sha256: str) -> None:
        if (stored := self.find(sha256)) is None:
            return
        with self._locked():
            if state.listed_uploads(sha256):
                return  # It has been uploaded again.
            try:
                if self.cache.find(sha256) is None and stored.hash_if_present() == sha256:
                    with stored.as_file() as path:
                        put_copy(self.cache, NewFile(path, sha256, stored.filename))
                self._remove(state, sha256)
            except (OSError, DatabaseUnavailable) as error:
                log.warning("the deleted %s still takes space: %s", stored.filename, error)

    def _store(self, state: State, file: NewFile) -> None:  # noqa: ARG002
        put_copy(self._uploads, file)

    def _remove(self, state: State, sha256: str) -> None:
        if not state.listed_uploads(sha256):
            self._uploads.delete(sha256)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Keep a deletion from removing a file between the moments it is stored and listed."""
        with disk_errors(self.home.uploads), writing(self.home.uploads_lock):
            yield


def put_copy(store: ArchiveStore, file: NewFile) -> None:
    """Put a file into a store, and leave it where it is too. Raises OSError."""
    with tempfile.TemporaryDirectory(dir=store.scratch, prefix="copy-") as folder:
        copy = Path(folder, "content")
        try:
            # Archives never change, so a hard link is as good as a copy, and needs no space.
            os.link(file.path, copy)
        except OSError:
            shutil.copyfile(file.path, copy)
        store.put(copy, file.sha256, file.filename)


class CacheAndUploads:
    """An `ArchiveStore` that reads from the cache and the uploads, and changes only the cache."""

    def __init__(self, cache: ArchiveStore, uploads: ArchiveStore) -> None:
        self._cache = cache
        self._uploads = uploads

    @property
    def scratch(self) -> Path:
        """The cache's folder for partial files."""
        return self._cache.scratch

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an upload, which is marked as permanent, or else a cached file."""
        if upload := self._uploads.find(sha256, filename):
            return _permanent(upload)
        return self._cache.find(sha256, filename)

    def put(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Move a finished file into the cache."""
        return self._cache.put(source, sha256, filename)

    def delete(self, sha256: str) -> None:
        """Remove a file from the cache. An upload of that hash stays."""
        self._cache.delete(sha256)

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over both stores in order of the hash. A file in both counts as an upload."""
        by_hash = attrgetter("sha256")
        both = merge(map(_permanent, self._uploads), self._cache, key=by_hash)
        return (next(copies) for _, copies in groupby(both, by_hash))

    def strays(self) -> Iterable[Path]:
        """Return the files in the cache that are not archives. A repair deletes them."""
        return self._cache.strays()


class CacheAndUploadsInBucket(CacheAndUploads):
    """A `SharedArchiveStore`. Other homes get only files of the cache."""

    _cache: SharedArchiveStore
    _uploads: SharedArchiveStore

    def share(self, sha256: str) -> None:
        """Let other homes adopt a file of the cache."""
        self._cache.share(sha256)

    def adopt(self, *args: Any, **options: Any) -> tuple[StoredArchive, CID] | None:
        """Add a file that another home has shared to the cache."""
        return self._cache.adopt(*args, **options)

    def check(self) -> None:
        """Raise RemoteStoreError unless the bucket answers."""
        # Both have to learn of an outage, and the status should not wait for two time-outs.
        in_parallel([self._uploads.check, self._cache.check], limit=2)

    def is_backing_off(self) -> bool:
        """Return whether a request to the bucket has failed a short while ago."""
        return self._uploads.is_backing_off() or self._cache.is_backing_off()

    def catch_up(self, stop: Callable[[], bool]) -> None:
        """Do what an outage has left undone."""
        self._uploads.catch_up(stop)
        self._cache.catch_up(stop)


def _permanent(upload: StoredArchive) -> StoredArchive:
    return replace(upload, is_permanent=True)
