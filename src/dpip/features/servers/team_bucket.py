"""The uploads of a team with several servers. Only the bucket has their files.

Three things differ from a single server with a bucket (`bucket.py`, `uploads.py`):

- A file never waits on the local disk, which may be gone the next moment. If the bucket is down,
  the upload fails.
- The database claims the objects, and not a home. So any server can delete an upload, and a copy of
  the team that was restored for a test cannot delete the real one's.
- One server may delete a file while another receives the same bytes again. So a file is deleted
  only inside a transaction which finds that nothing lists it, and an upload is acknowledged only
  if its file is still there after the transaction that lists it.
"""

from __future__ import annotations

import io
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from dpip.archives import RangeReader, RemoteStoreError, check_names
from dpip.base.errors import DpipError
from dpip.home import Home, disk_errors
from dpip.store.archives.content_store import bucket_setting_errors, uploads_url
from dpip.store.archives.uploads import (
    CacheAndUploadsInBucket,
    NewFile,
    ObjectStoreUnavailable,
    UploadStore,
)
from dpip.store.bucket import PIECE, UNVERIFIED, BucketArchives, ListEntry
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterator, Sequence
    from pathlib import Path
    from typing import BinaryIO

    from obstore import ObjectMeta

    from dpip.archives import ArchiveStore, StoredArchive
    from dpip.settings import Settings
    from dpip.store.state.state import State, UploadRecord

_TEAM = "team"
"""The object that says whose uploads these are."""
_NAME_IF_ALL_DELETED = (
    "SELECT min(filename) FROM uploads WHERE sha256=? GROUP BY sha256 HAVING min(deleted)"
)


class TeamBucket(BucketArchives):
    """The objects of the uploads. `owner` is the ID of a database. Methods raise OSError."""

    def team_id(self) -> str | None:
        """Return the team that uses this prefix; None if none does, or the bucket is missing."""
        with suppress(FileNotFoundError), self.objects.errors():
            return bytes(self.objects.get(_TEAM).bytes()).decode(errors="replace")
        return None

    def set_team_id(self, team_id: str) -> None:
        """Record which team uses this prefix."""
        self.objects.put(_TEAM, team_id.encode())

    def claim(self, sha256: str, owner: str) -> None:
        """Keep others that use the bucket from deleting a file."""
        self.objects.claim(sha256, owner)

    def drop_claim(self, sha256: str, owner: str) -> None:
        """Take back a claim, and leave the file."""
        self.objects.drop_claim(sha256, owner)

    def store(self, source: Path, sha256: str, filename: str, owner: str) -> None:
        """Upload a verified file, which stays where it is."""
        check_names(sha256, filename)
        self.claim(sha256, owner)
        self.send(source, sha256, filename)

    def look_up(self, sha256: str, filename: str) -> bool:
        """Return whether the bucket has a file. If so, `find` knows it from now on."""
        if (head := self._head(sha256)) is None:
            return False
        if self.listed.entry(sha256) is None:
            # No object has this ETag, so it is hashed before it is first read.
            entry = ListEntry(filename, head["size"], time.time(), etag=UNVERIFIED)
            self.listed.add(sha256, entry)
        return True

    def hashes(self) -> Iterator[str]:
        """Yield the SHA-256 of each file in the bucket, whether or not `find` knows it."""
        for found in self.objects.listing():
            sha256, _, name = found["path"].partition("/")
            if name == "archive":
                yield sha256

    def _head(self, sha256: str) -> ObjectMeta | None:
        """Return the size and the ETag of an archive; None if the bucket lacks it."""
        try:
            return self.objects.head(f"{sha256}/archive")
        except FileNotFoundError:
            self.check()  # The whole bucket may be missing.
            return None

    def is_listed_for_any_url(self, sha256: str) -> bool:
        """Return whether this home has seen a file in this bucket, or in one that it had before."""
        return any(self.listed.folder.parent.glob(f"*/{sha256[:2]}/{sha256}"))

    def remove(self, sha256: str, owner: str) -> None:
        """Delete a file now, unless somebody else claims it too."""
        # If this home was a single server before, it still has a claim of its own.
        self.objects.drop_claim(sha256, self.listed.home_id)
        self.objects.give_up(sha256, owner)
        self.listed.forget(sha256)
        self.local.delete(sha256)

    def claim_for_home(self, sha256: str) -> None:
        """Make no claim for this home, which would outlast it."""

    def catch_up(self, stop: Callable[[], bool]) -> None:
        """Do nothing, because nothing is put off."""


class PinnedObjects(TeamBucket):
    """The files and blocks of a team's pins (`team_pins.py`). Methods raise OSError.

    They are apart from the cache, which a lifecycle rule of the bucket may empty. Nobody claims
    them: the database says which are needed, and `remove_unused` deletes the others.
    """

    def add(self, source: Path, sha256: str, filename: str) -> None:
        """Upload a verified archive, which stays where it is."""
        check_names(sha256, filename)
        self.send(source, sha256, filename)

    def is_intact(self, sha256: str, filename: str, size: int) -> bool:
        """Return whether the bucket has an archive. It is hashed only if its ETag is a new one."""
        if (head := self._head(sha256)) is None:
            return False
        entry = self.listed.entry(sha256)
        if entry is not None and entry.etag == head["e_tag"]:
            return True
        try:
            entry = self.verify(sha256, filename, size)
        except FileNotFoundError:
            return False
        self.listed.add(sha256, entry)
        return True

    def add_blocks(self, source: Path, sha256: str) -> None:
        """Upload a CAR file. It is no archive of this home, so `find` does not know it."""
        self.objects.upload(f"{sha256}/archive", source)

    def has_blocks(self, sha256: str) -> bool:
        """Return whether the bucket has a CAR file of `add_blocks`."""
        return self.objects.has_any(sha256)

    def open_blocks(self, sha256: str, size: int) -> BinaryIO:
        """Open a CAR file of `add_blocks`. Its reader has to verify each block."""

        def read(start: int, stop: int) -> Iterator[bytes]:
            with self.objects.errors():
                response = self.objects.get(f"{sha256}/archive", (start, stop))
                yield from map(bytes, response.stream(PIECE))

        return io.BufferedReader(RangeReader(read, size))

    def forget(self, sha256: str) -> None:
        """Take an archive off the list of this home, and leave its object."""
        self.listed.forget(sha256)

    def remove_unused(self, used: Container[str], before: float) -> int:
        """Delete the other objects that were written before a time (epoch); return their bytes."""
        freed = 0
        # The whole listing comes first, so that no deletion disturbs it.
        for found in list(self.objects.listing()):
            is_old = found["last_modified"].timestamp() < before
            if is_old and found["path"].partition("/")[0] not in used:
                freed += found["size"]
                self.objects.delete(found["path"])
        return freed


class TeamUploadStore(UploadStore):
    """The uploads of a team with several servers. Methods also raise ObjectStoreUnavailable."""

    cache: BucketArchives

    def __init__(
        self, home: Home, bucket: TeamBucket, cache: BucketArchives, pinned: PinnedObjects
    ) -> None:
        super().__init__(home, bucket, cache)
        self._bucket = bucket
        self.pinned = pinned
        self._looked_up: set[str] = set()
        self._deletions = 0
        """How many uploads were deleted when the bucket was last searched for their files."""

    def with_cache(self) -> ArchiveStore:
        """Return the one store in which other code finds cached files, pinned ones and uploads."""
        return CacheAndUploadsInBucket(
            CacheAndUploadsInBucket(self.cache, self.pinned), self._bucket
        )

    def locate(self, state: State, upload: UploadRecord) -> StoredArchive | None:
        """Return the file of an upload, which another server may have received."""
        stored = self.find(upload.sha256, upload.filename)
        if stored is not None and stored.path is not None:
            # Somebody has taken it out of a backup. The other servers need it too.
            if stored.hash_if_present() == upload.sha256:
                self.put_back(state, upload, stored)
        elif stored is None and upload.sha256 not in self._looked_up:
            # Only once: if it leaves the list again, reading it has shown that it is damaged.
            self._bucket.look_up(upload.sha256, upload.filename)
        self._looked_up.add(upload.sha256)
        return self.find(upload.sha256, upload.filename)

    def release_deleted(self, state: State) -> None:
        """Also release the files that this server has never seen: their receiver may be gone."""
        [(deletions,)] = state.read("SELECT count(*) FROM uploads WHERE deleted")
        if deletions != self._deletions:
            # One listing, because a new server would ask for each upload that was ever deleted.
            with suppress(RemoteStoreError):
                for sha256 in self._bucket.hashes():
                    for (filename,) in state.read(_NAME_IF_ALL_DELETED, sha256):
                        self._bucket.look_up(sha256, filename)
                self._deletions = deletions
        super().release_deleted(state)

    @contextmanager
    def adding(self, state: State, files: Sequence[NewFile]) -> Iterator[None]:
        """Store files in the bucket, for a block that lists them in the database."""
        state.require_database()
        with self._bucket_errors():
            if self._bucket.team_id() is None:
                # Another endpoint may have a bucket of the same name, where no other server looks.
                raise ObjectStoreUnavailable(
                    "this server's bucket lacks the mark of the team",
                    hint="check the endpoint in archive_url. If the bucket was lost and created"
                    " again, run `dpip node migrate`",
                )
        for file in files:
            self._store(state, file)
        try:
            yield
        except DatabaseUnavailable:
            raise  # The files may be listed all the same.
        except Exception:
            for file in files:
                with suppress(DpipError, OSError):
                    self._remove(state, file.sha256)
            raise
        for file in files:
            with self._bucket_errors():
                if not self._bucket.look_up(file.sha256, file.filename):
                    self._store(state, file)
            state.forget_loss(file.sha256)
        # Other changes succeed without a marker, but a restore must not make this name public.
        if state.database is not None and (failure := state.database.update_marker()):
            raise ObjectStoreUnavailable(failure, retry_after=1)

    def _store(self, state: State, file: NewFile) -> None:
        with self._bucket_errors():
            self._bucket.store(file.path, file.sha256, file.filename, state.database_id())

    def _remove(self, state: State, sha256: str) -> None:
        # A bucket that hangs is not waited for while no other server can make a change.
        self._bucket.check()
        with state.transaction():
            if not state.listed_uploads(sha256):
                self._bucket.remove(sha256, state.database_id())

    @contextmanager
    def _bucket_errors(self) -> Iterator[None]:
        with disk_errors(self.home.uploads):
            try:
                yield
            except RemoteStoreError as error:
                raise ObjectStoreUnavailable(str(error.strerror), retry_after=1) from None


def open_team_bucket(loaded: Settings) -> TeamBucket:
    """Open the objects of the team's uploads. Raises UsageError."""
    folder = Home(loaded.home).uploads
    with bucket_setting_errors():
        return TeamBucket(folder, uploads_url(loaded), loaded.timeouts.object_store)


def open_team_uploads(loaded: Settings, cache: BucketArchives) -> TeamUploadStore:
    """Open the team's uploads and pinned files. Raises InvalidArgument for an invalid URL."""
    home, timeout = Home(loaded.home), loaded.timeouts.object_store
    uploads = TeamBucket(home.uploads, uploads_url(loaded), timeout, cache.copies)
    lists = home.uploads / "buckets" / "pins"
    pinned = PinnedObjects(lists, uploads_url(loaded, "uploads/pins"), timeout)
    return TeamUploadStore(home, uploads, cache, pinned)
