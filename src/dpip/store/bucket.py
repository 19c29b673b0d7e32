"""Archives in a bucket of an object store (S3, GCS, Azure) that several homes may share.

    <sha256>/archive       the bytes
    <sha256>/homes/<id>    empty: this home uses the archive; the last one to leave deletes it
    <sha256>/public        empty: other homes may use it

Each home lists its archives in small local files. So `find` needs no network, and a home never
serves what only another one has stored, such as a private package. It adds a public archive of
another home with `adopt`, which checks the hash first.

The list has the ETag that each object had when its hash was right. If a read finds another one, the
object is hashed again before any byte of it is used: another home may have uploaded the same file,
or somebody a different one. While the ETag is the same, a new archive is read from a local copy
(`bucket_copies.py`).

A bucket has no transactions: one home may delete an archive at the moment when another adopts it. A
home takes a missing or damaged object off its list, and downloads it again at the next request.

While the bucket is unavailable, new archives stay on the local disk, and `share` and `delete` leave
a file in `pending/`. `catch_up` does the rest. After a failure, these two, `put` and `adopt` leave
the bucket alone for `BACKOFF` seconds. Otherwise each download would wait for a time-out.

Two errors must not be confused. FileNotFoundError means that the bucket works and the object is
gone, so the archive is forgotten. RemoteStoreError means that nothing is known, so it stays listed.

`BucketObjects` makes the requests, `ArchiveList` is the list, and `BucketArchives` joins the two.
"""

from __future__ import annotations

import errno
import hashlib
import io
import json
import logging
import re
import secrets
import time
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from datetime import timedelta
from functools import cached_property, partial
from heapq import merge
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple
from urllib.parse import parse_qsl

from filelock import FileLock
from obstore.exceptions import BaseError
from obstore.store import from_url

from dpip.archives import (
    MIN_READ,
    LocalArchives,
    RangeReader,
    RemoteStoreError,
    StoredArchive,
    check_names,
)
from dpip.base.http.urls import is_server_url
from dpip.base.system.files import write_atomically
from dpip.base.system.names import inside
from dpip.ipfs.errors import InvalidArgument
from dpip.ipfs.unixfs import FileHasher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from obstore import GetResult, ObjectMeta
    from obstore.store import ObjectStore

    from dpip.ipfs import CID
    from dpip.store.bucket_copies import BucketCopies

log = logging.getLogger(__name__)
OPTIONS = ("endpoint", "region", "account_name")
"""Query parameters of a bucket's URL. Credentials come from the environment."""
PIECE = 2**16
"""Bytes that a download takes from the bucket at once, at least."""
BACKOFF = 30.0
"""Seconds after a failure in which downloads do not wait for the bucket."""
READ_TIMEOUT = 5.0
"""Seconds to wait for an unresponsive bucket. Installers wait 15, and upstream needs time too."""
UPLOAD_TIMEOUT = 60.0
"""The same while a part of an archive is sent."""
UNVERIFIED = "unverified"
"""In place of the ETag of an object that was never hashed. No object has this one."""


class ListEntry(NamedTuple):
    """What a home knows of an object."""

    filename: str
    size: int
    modified: float
    etag: str | None = None


class BucketObjects:
    """The objects of a bucket at `url`, with a back-off after a failure. Methods raise OSError."""

    def __init__(self, url: str, timeout: float) -> None:
        """Raises InvalidArgument for an invalid URL. Does not use the network."""
        self.url = url.partition("?")[0].rstrip("/")
        self._client = connect(url, timeout)
        self._client_for_uploads = connect(url, UPLOAD_TIMEOUT)
        self._backoff_until = 0.0
        self._outage: str | None = None
        """Why the last `check` has failed."""

    def check(self) -> None:
        """Raise RemoteStoreError unless the bucket answers. If it does, the back-off ends."""
        # Unlike a request for an object, a listing tells a missing bucket from an empty one.
        try:
            self._client.list("check").collect()
        except (BaseError, FileNotFoundError) as error:
            self._backoff_until = time.monotonic() + BACKOFF
            self._outage = f"{self.url}: {explained(error)}"
            raise RemoteStoreError(errno.EIO, self._outage) from None
        self._backoff_until = 0.0
        self._outage = None

    def is_backing_off(self) -> bool:
        """Return whether a request has failed a short while ago, after the last `check`."""
        return time.monotonic() < self._backoff_until

    def head(self, key: str) -> ObjectMeta:
        """Return the size and the ETag of an object."""
        with self.errors():
            return self._client.head(key)

    def get(self, key: str, byte_range: tuple[int, int] | None = None) -> GetResult:
        """Request an object. Call this, and read the response, inside `errors`."""
        if byte_range is None:
            return self._client.get(key)
        return self._client.get(key, options={"range": byte_range})

    def listing(self, prefix: str | None = None) -> Iterator[ObjectMeta]:
        """Yield the objects below a prefix, or all objects."""
        with self.errors(may_be_missing=False):
            for chunk in self._client.list(prefix, chunk_size=1000):
                yield from chunk

    def has_any(self, prefix: str) -> bool:
        """Return whether there is an object below a prefix."""
        with self.errors(may_be_missing=False):
            return bool(self._client.list(prefix).collect())

    def put(self, key: str, content: bytes) -> None:
        """Write a small object."""
        with self.errors(may_be_missing=False):
            self._client.put(key, content)

    def upload(self, key: str, source: Path) -> str | None:
        """Write a file as an object, and return its ETag."""
        with self.errors(may_be_missing=False):
            return self._client_for_uploads.put(key, source, max_concurrency=4)["e_tag"]

    def delete(self, key: str) -> None:
        """Delete an object, if it exists."""
        # An earlier try may have got this far, or another home is deleting it too.
        with self.errors(may_be_missing=False), suppress(FileNotFoundError):
            self._client.delete(key)

    def claim(self, sha256: str, claimant: str) -> None:
        """Keep others that use the bucket from deleting an archive."""
        self.put(f"{sha256}/homes/{claimant}", b"")

    def drop_claim(self, sha256: str, claimant: str) -> None:
        """Take back a claim, and leave the archive."""
        self.delete(f"{sha256}/homes/{claimant}")

    def give_up(self, sha256: str, claimant: str) -> None:
        """Take back a claim. If it was the last one, delete the archive."""
        self.drop_claim(sha256, claimant)
        if not self.has_any(f"{sha256}/homes"):
            self.delete(f"{sha256}/archive")
            self.delete(f"{sha256}/public")

    @contextmanager
    def errors(self, *, may_be_missing: bool = True) -> Iterator[None]:
        """Raise errors of the object store as those of files, and back off after an outage.

        Pass `may_be_missing=False` for a request that needs no existing object, such as an upload.
        There, "not found" means that the bucket itself is missing, which counts as an outage.
        """
        if self._outage and self.is_backing_off():
            # Each request would hold a thread until its time-out. A node repeats the check.
            raise RemoteStoreError(errno.EIO, self._outage)
        try:
            yield
        except (BaseError, FileNotFoundError) as error:
            if may_be_missing and isinstance(error, FileNotFoundError):
                raise FileNotFoundError(errno.ENOENT, f"{self.url}: not found") from None
            self._backoff_until = time.monotonic() + BACKOFF
            raise RemoteStoreError(errno.EIO, f"{self.url}: {explained(error)}") from None


class ArchiveList:
    """The local files in which a home lists its archives in the bucket at `url`."""

    def __init__(self, root: Path, url: str) -> None:
        # A list for each URL: what one bucket has says nothing about the next that is configured.
        self.folder = root / "buckets" / hashlib.sha256(url.encode()).hexdigest()[:16]

    def path_of(self, sha256: str) -> Path:
        """Return the file that has the entry of an archive."""
        return inside(self.folder, sha256[:2], sha256)

    def entry(self, sha256: str, filename: str | None = None) -> ListEntry | None:
        """Return what the list says about an archive. An unreadable entry counts as none."""
        try:
            # The hash becomes part of a path. Without a file name, it also stands in for that.
            check_names(sha256, sha256 if filename is None else filename)
            return ListEntry(*json.loads(self.path_of(sha256).read_bytes()))
        except (InvalidArgument, OSError, TypeError, ValueError):
            return None

    def add(self, sha256: str, entry: ListEntry) -> None:
        """List an archive, in place of an earlier entry."""
        write_atomically(self.path_of(sha256), json.dumps(entry).encode())

    def forget(self, sha256: str) -> None:
        """Take an archive off the list, and leave its object."""
        self.path_of(sha256).unlink(missing_ok=True)

    @cached_property
    def home_id(self) -> str:
        """The name under which this home claims archives."""
        path = self.folder / "home-id"
        # If two processes of a new home get here at once, one writes the file and both read it.
        with suppress(FileExistsError):
            write_atomically(path, secrets.token_hex(16).encode(), only_new=True)
        return path.read_text("ascii")


class BucketArchives:
    """A SharedArchiveStore at `url`, such as s3://bucket/prefix; `root` is its local folder."""

    def __init__(
        self,
        root: Path,
        url: str,
        timeout: float = READ_TIMEOUT,
        copies: BucketCopies | None = None,
    ) -> None:
        """Raises InvalidArgument for an invalid URL. Does not use the network."""
        self.copies = copies
        self.objects = BucketObjects(url, timeout)
        self.listed = ArchiveList(root, self.objects.url)
        self._pending = self.listed.folder / "pending"
        self.local = LocalArchives(root)

    @property
    def scratch(self) -> Path:
        """The local folder for partial files."""
        return self.local.scratch

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an archive of this home."""
        return self.local.find(sha256, filename) or self._find_listed(sha256, filename)

    def put(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Upload a finished file, or keep it on the disk if that fails."""
        check_names(sha256, filename)
        # As in every store, an archive keeps the name under which it came first.
        known = self.find(sha256)
        name = known.filename if known else filename
        # A missing source is not the bucket's fault. The local store raises the error for it.
        if not self.is_backing_off() and source.exists():
            try:
                stored = self._upload(source, sha256, name)
            except OSError as error:
                log.warning("%s stays on the local disk for now: %s", name, error.strerror)
            else:
                source.unlink()
                return stored
        return self.local.put(source, sha256, name)

    def delete(self, sha256: str) -> None:
        """Remove an archive from this home, and from the bucket unless another home uses it."""
        self.local.delete(sha256)
        if self.listed.entry(sha256) is None:
            return
        self._pending.mkdir(exist_ok=True)
        # One rename takes it off the list and notes the deletion, so a crash cannot come between
        # the two. If the entry is gone, another process has just done the same.
        with suppress(FileNotFoundError):
            self.listed.path_of(sha256).replace(inside(self._pending, f"{sha256}.delete"))
        if not self.is_backing_off():
            try:
                self._release(sha256)
            except OSError as error:
                log.warning("deleted archives stay in the bucket for now: %s", error.strerror)

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over the archives of this home in order of their hash."""
        folders = sorted(self.listed.folder.glob("??"))
        paths = (path for folder in folders for path in sorted(folder.iterdir()))
        listed = filter(None, (self._find_listed(path.name) for path in paths))
        key = attrgetter("sha256")
        # During an upload, an archive is both on the disk and on the list. It is yielded once.
        return (next(same) for _, same in groupby(merge(self.local, listed, key=key), key))

    def strays(self) -> Iterable[Path]:
        """Return local files that are not archives."""
        return self.local.strays()

    def share(self, sha256: str) -> None:
        """Let other homes adopt an archive, now or after `catch_up`."""
        with suppress(OSError):
            self._pending.mkdir(parents=True, exist_ok=True)
            inside(self._pending, f"{sha256}.share").touch()
            # Without an entry it is still on the local disk. `catch_up` shares it after the upload.
            if not self.is_backing_off() and self.listed.entry(sha256) is not None:
                self._mark_public(sha256)

    def adopt(
        self,
        sha256: str,
        filename: str,
        max_size: int,
        blake2b: str = "",
        *,
        must_be_shared: bool = True,
    ) -> tuple[StoredArchive, CID] | None:
        """Add an archive that another home has shared; None if the bucket has no good copy."""
        if must_be_shared and self.is_backing_off():
            return None
        hasher, digest = FileHasher(), hashlib.blake2b(digest_size=32)

        def update(data: bytes) -> None:
            hasher.update(data)
            if blake2b:
                digest.update(data)

        try:
            check_names(sha256, filename)
            # Without this mark it may be a private package, which knowing its hash must not reveal.
            if must_be_shared:
                self.objects.head(f"{sha256}/public")
            entry = self.verify(sha256, filename, max_size, update)
            if blake2b and digest.hexdigest() != blake2b:
                return None
            self.claim_for_home(sha256)
            return self._add_entry(sha256, entry), hasher.finish().cid
        except (FileNotFoundError, InvalidArgument):
            pass  # the usual case: no home has shared it, and the caller asks its next source
        except OSError as error:
            if isinstance(error, RemoteStoreError) and not must_be_shared:
                raise  # It has no other source, and must not pass for lost.
            log.warning("cannot look for %s: %s", filename, error.strerror)
        return None

    def check(self) -> None:
        """Raise RemoteStoreError unless the bucket answers. If it does, the back-off ends."""
        self.objects.check()

    def is_backing_off(self) -> bool:
        """Return whether a request has failed a short while ago, after the last `check`."""
        return self.objects.is_backing_off()

    def catch_up(self, stop: Callable[[], bool]) -> None:
        """Upload the archives on the local disk, then do what is pending. Raises OSError."""
        if self.copies is not None and not stop():
            self.copies.clear()  # The maintenance that calls this has added their archives.
        for archive in self.local:
            if stop():
                return
            # A damaged file must not replace the object that other homes have checked.
            if archive.hash_if_present() == archive.sha256:
                with archive.as_file() as path:
                    self._upload(path, archive.sha256, archive.filename)
        for path in sorted(self._pending.glob("*.*")):
            if stop():
                return
            if path.suffix == ".delete":
                self._release(path.stem)
            elif self.find(path.stem) is None:
                # It was to be shared, but has been deleted since.
                path.unlink(missing_ok=True)
            else:
                self._mark_public(path.stem)

    def _upload(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        # The claim comes first, or another home that is just leaving would delete the new object.
        self.claim_for_home(sha256)
        return self.send(source, sha256, filename)

    def send(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Upload a verified file and list it, without a claim. A local archive of it is removed."""
        size = source.stat().st_size
        etag = self.objects.upload(f"{sha256}/archive", source)
        if self.copies is not None:
            self.copies.link(source, sha256, size)
        stored = self._add_entry(
            sha256, ListEntry(filename=filename, size=size, modified=time.time(), etag=etag)
        )
        # Only now, so that `find` has the archive in one place or the other at every moment.
        self.local.delete(sha256)
        return stored

    def _mark_public(self, sha256: str) -> None:
        self.objects.put(f"{sha256}/public", b"")
        inside(self._pending, f"{sha256}.share").unlink(missing_ok=True)

    def claim_for_home(self, sha256: str) -> None:
        """Keep other homes, and a pending deletion of this one, from deleting an archive."""
        pending = inside(self._pending, f"{sha256}.delete")
        if pending.exists():
            # If `_release` is at work, wait for it. Otherwise it could delete the claim below.
            with FileLock(self.listed.folder / "delete.lock"):
                pending.unlink(missing_ok=True)
        self.objects.claim(sha256, self.listed.home_id)

    def _release(self, sha256: str) -> None:
        """Do a pending deletion, unless the archive was claimed again."""
        pending = inside(self._pending, f"{sha256}.delete")
        with FileLock(self.listed.folder / "delete.lock"):
            if pending.exists() and self.listed.entry(sha256) is None:
                self.objects.give_up(sha256, self.listed.home_id)
            pending.unlink(missing_ok=True)

    def verify(
        self,
        sha256: str,
        filename: str,
        max_size: int,
        on_data: Callable[[bytes], object] = lambda _: None,
    ) -> ListEntry:
        """Hash an object. Raises FileNotFoundError if it is missing, too large or damaged."""
        digest = hashlib.sha256()
        with self.objects.errors():
            response = self.objects.get(f"{sha256}/archive")
            size, etag = response.meta["size"], response.meta["e_tag"]
        # Anybody with access to the bucket can put a huge object there. It is not downloaded.
        pieces = map(bytes, response.stream(MIN_READ)) if size <= max_size else iter(())
        keeping = self.copies.collecting(sha256, size) if self.copies else nullcontext(None)
        with keeping as keep:
            with self.objects.errors():
                for data in pieces:
                    digest.update(data)
                    on_data(data)
                    if keep is not None:
                        keep(data)
            if size > max_size or digest.hexdigest() != sha256:
                problem = f"{filename} in {self.objects.url} has a wrong size or hash"
                log.error("%s", problem, extra={"fault": "damaged-file"})
                raise FileNotFoundError(errno.ENOENT, problem)
        return ListEntry(filename=filename, size=size, modified=time.time(), etag=etag)

    def _open_copy(self, sha256: str) -> BinaryIO | None:
        """Open the local copy of an archive, if there is one and the bucket has the same bytes.

        Otherwise a lost or replaced object would go unnoticed, and nobody would store it again.
        """
        entry = self.listed.entry(sha256)
        if self.copies is None or entry is None:
            return None
        if entry.etag == UNVERIFIED:
            # The first read would hash the object anyway. That leaves a copy.
            self._request(sha256, 0, 1)
            entry = self.listed.entry(sha256) or entry
        if (copy := self.copies.open(sha256)) is None:
            return None
        with ExitStack() as on_failure, suppress(FileNotFoundError):
            on_failure.callback(copy.close)
            head = self.objects.head(f"{sha256}/archive")
            if (head["size"], head["e_tag"]) == (entry.size, entry.etag):
                on_failure.pop_all()
                return copy
        return None

    def _read(self, sha256: str, start: int, stop: int) -> Iterator[bytes]:
        """Yield a range of an archive as it arrives, for `RangeReader`."""
        if (copy := self._open_copy(sha256)) is not None:
            with copy:
                copy.seek(start)
                while piece := copy.read(min(MIN_READ, stop - copy.tell())):
                    yield piece
            return
        pieces = map(bytes, self._request(sha256, start, stop).stream(PIECE))
        with self.objects.errors(may_be_missing=False):
            piece = next(pieces, b"")
        # The bucket may hang up on a client that has paused. `RangeReader` then asks for the rest.
        with suppress(BaseError):
            while piece:
                yield piece
                piece = next(pieces, b"")

    def _request(self, sha256: str, start: int, stop: int) -> GetResult:
        """Request a range of an archive, from an object whose hash is known to be right."""
        entry = self.listed.entry(sha256)
        if entry is None:
            raise FileNotFoundError(errno.ENOENT, f"{self.objects.url}: the archive was deleted")
        try:
            response = self._request_unchanged(sha256, entry, start, stop)
            if response is None:
                # The object has been replaced. If another home has uploaded the same file, the hash
                # is right and the new ETag is noted. Otherwise this raises FileNotFoundError.
                entry = self.verify(sha256, entry.filename, entry.size)
                self._add_entry(sha256, entry)
                response = self._request_unchanged(sha256, entry, start, stop)
        except FileNotFoundError:
            # A missing bucket, a proxy or a server for credentials may answer 404, too. Then
            # listing fails as well.
            self.objects.has_any(sha256)
            # It is really gone or damaged. Forget it, unless another thread has stored it again.
            if self.listed.entry(sha256) == entry:
                self.listed.forget(sha256)
            raise
        if response is None:
            # It has changed again since it was hashed. It may well be intact, so it stays listed.
            raise RemoteStoreError(errno.EIO, f"{self.objects.url}: the archive is being replaced")
        return response

    def _request_unchanged(
        self, sha256: str, entry: ListEntry, start: int, stop: int
    ) -> GetResult | None:
        """Request a range of an object; return None if it has changed since `entry` was written."""
        with self.objects.errors():
            try:
                response = self.objects.get(f"{sha256}/archive", (start, stop))
            except BaseError as error:
                # The object has become shorter. The library has no exception for this status.
                if "416 Range Not Satisfiable" in str(error):
                    return None
                raise
            is_same = (response.meta["size"], response.meta["e_tag"]) == (entry.size, entry.etag)
            return response if is_same else None

    def _add_entry(self, sha256: str, entry: ListEntry) -> StoredArchive:
        self.listed.add(sha256, entry)
        return self._archive(sha256, entry)

    def _find_listed(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        entry = self.listed.entry(sha256, filename)
        return None if entry is None else self._archive(sha256, entry)

    def _archive(self, sha256: str, entry: ListEntry) -> StoredArchive:
        def opened() -> BinaryIO:
            return io.BufferedReader(RangeReader(partial(self._read, sha256), entry.size))

        return StoredArchive(sha256, entry.filename, entry.size, entry.modified, opened)


def parse_url(url: str) -> tuple[str, dict[str, Any]]:
    """Return a bucket's URL without its query, and the options in that. Raises InvalidArgument."""
    location, _, query = url.partition("?")
    options = dict(parse_qsl(query))
    if not re.fullmatch(r"(?i)(s3|gs|az)://[\w.-]+(/.*)?", location):
        raise InvalidArgument("expected s3://, gs:// or az://BUCKET/PREFIX, without credentials")
    if options.keys() - OPTIONS:
        raise InvalidArgument(f"the only query parameters are {', '.join(OPTIONS)}")
    if "endpoint" in options and not is_server_url(options["endpoint"].lower()):
        raise InvalidArgument("the endpoint is not an http or https URL")
    return location, options


def connect(url: str, timeout: float = READ_TIMEOUT) -> ObjectStore:
    """Return the client for a bucket. Raises InvalidArgument."""
    location, options = parse_url(url)
    try:
        # Plain HTTP is used only if the endpoint says so. The library's default is to retry for
        # minutes, which is longer than installers wait.
        options["client_options"] = {
            "allow_http": True,
            "connect_timeout": timedelta(seconds=3),
            "read_timeout": timedelta(seconds=timeout),
            "timeout": timedelta(hours=1),
        }
        options["retry_config"] = {"max_retries": 3, "retry_timeout": timedelta(seconds=timeout)}
        if location.lower().startswith("s3://"):
            # Some providers lack `POST /?delete`, and objects are deleted one at a time anyway.
            options["disable_bulk_delete"] = True
        return from_url(location, **options)
    except (BaseError, ValueError) as error:
        raise InvalidArgument(_summary(error)) from None


def _summary(error: Exception) -> str:
    """Return an error's first line without the server's response, which may repeat credentials."""
    return str(error).partition("\n")[0].partition("<")[0].rstrip(": ")


def explained(error: Exception) -> str:
    """Return the summary of a failed request; for a common mistake, after its likely cause."""
    summary = _summary(error)
    causes = {
        "404 Not Found": "the bucket does not exist",
        "403 Forbidden": "the credentials are wrong or lack a permission",
        # Without credentials, the library asks the cloud's metadata service for a role.
        "/latest/api/token": "AWS_ACCESS_KEY_ID is not set, and the machine's role is unavailable",
    }
    cause = next((cause for sign, cause in causes.items() if sign in summary), None)
    return f"{cause} ({summary})" if cause else summary
