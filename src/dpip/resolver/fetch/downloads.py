"""Downloads: verified, resumed after interruptions, and cached by hash.

A file is written to `<target>.part` and renamed when its hash is verified, so `<target>` is always
complete. An interrupted download continues with a range request, or starts over if the server does
not send the rest. If several processes need the same file, one downloads it and the others wait.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, urlsplit

import msgspec

from dpip.base import debug_log
from dpip.base.files.digest import hash_of
from dpip.base.files.output import refuse_planted_path
from dpip.base.http.errors import HttpFailure, NotOffline, Unreachable
from dpip.base.http.transport import Request
from dpip.base.http.urls import local_path, without_credentials
from dpip.base.system.files import replace
from dpip.base.system.locks import writing
from dpip.base.system.names import inside
from dpip.resolver.errors import CannotWrite, HashMismatch
from dpip.resolver.locations import hashes_in
from dpip.resolver.search.facts import CandidateFile

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.base.http.transport import Response, Transport
    from dpip.resolver.search.facts import FileKind

ATTEMPTS = 4
"""Number of attempts for an interrupted download."""
PART_SUFFIX = ".part"
MAX_TRANSFERS = 8
"""Limit of concurrent downloads, which are limited by bandwidth and not by latency."""
DEAD_LINK = frozenset({403, 404, 410})
"""Statuses for a file that is not offered. Object stores answer 403 for one that does not exist."""


class Downloads:
    """Downloads files and caches them in `directory` as `<sha256>/<filename>`."""

    def __init__(self, directory: Path, transport: Transport, *, offline: bool = False) -> None:
        self._directory = directory
        self._transport = transport
        self._offline = offline
        self.on_chunk: Callable[[str, int], object] = lambda _filename, _size: None
        """Called, in any thread, as the bytes of a download into the cache arrive."""
        self._hash_by_url: dict[str, str] = {}
        """Of this run's downloads whose hash was not known, so that each is made only once."""
        self.checked_metadata: dict[tuple[str, str], bytes] = {}
        """The METADATA of the wheels that this run has checked, by SHA-256 and file name."""

    def cached(self, digest: str | None, filename: str) -> Path | None:
        """Return the path of a cached file, or None."""
        if digest is None:
            return None
        path = self.path(digest, filename)
        return path if path.is_file() else None

    def path(self, digest: str, filename: str) -> Path:
        """Return the path of a file in the cache, whether it exists or not. Raises UnsafePath."""
        if filename.endswith(PART_SUFFIX):
            # Otherwise the unverified beginning of another download could pass for this file.
            filename += ".whole"
        return inside(inside(self._directory, digest), filename)

    def path_of(self, file: CandidateFile) -> Path:
        """Return the path of a file, downloaded if it is not cached. Raises the errors of `get`."""
        return self.verified(file)[0]

    def verified(self, file: CandidateFile) -> tuple[Path, str]:
        """Return (path, sha256) of a file that has all its hashes. Raises the errors of `get`."""
        path, digest = self.get(file.url.partition("#")[0], file.filename, file.sha256)
        check_other_hashes(path, file)
        return path, digest

    def copy_to(
        self, file: CandidateFile, target: Path, progress: Callable[[int], Any] = lambda _: None
    ) -> None:
        """Copy a file from the cache to `target`, or download it there."""
        digest = file.sha256
        cached = self.cached(digest, file.filename)
        if target == cached or (digest and target.is_file() and hash_of(target) == digest):
            if (part := _part_of(target)).exists():
                # An interrupted download has left it, before the file arrived in another way.
                with _lock(part):
                    discard(part)
            progress(target.stat().st_size)
            return
        debug_log.cache_lookup("download", file.filename, is_hit=cached is not None)
        if cached is not None or file.url.startswith("file:") or self._offline:
            part = _part_of(target)
            with self.path_of(file).open("rb") as source, _lock(part):
                with part.open("wb") as copy:
                    shutil.copyfileobj(source, copy)
                replace(part, target)
            progress(target.stat().st_size)
            return
        fetch(self._transport, file.url.partition("#")[0], target, digest, progress)

    def get(self, url: str, filename: str, digest: str | None) -> tuple[Path, str]:
        """Return (path, sha256) of a file, downloaded if it is not cached.

        Raises HashMismatch, HttpFailure, Unreachable, or NotOffline.
        """
        if url.startswith("file:"):
            return self._local(url, digest)
        digest = digest or self._hash_by_url.get(url)
        if digest is None:
            part = self._fetch_unknown(url, filename)
            digest = hash_of(part)
            target = self.path(digest, filename)
            target.parent.mkdir(parents=True, exist_ok=True)
            replace(part, target)
            self._hash_by_url[url] = digest
        elif not (target := self.path(digest, filename)).is_file():
            debug_log.cache_lookup("download", filename, is_hit=False)
            self._check_online(filename)
            fetch(self._transport, url, target, digest, partial(self.on_chunk, filename))
        else:
            debug_log.cache_lookup("download", filename, is_hit=True)
        return target, digest

    def hashed(self, file: CandidateFile, *, keep: bool) -> CandidateFile:
        """Return a file with its SHA-256 and size. With `keep`, a download stays in the cache.

        Raises CannotWrite, and the errors of `get`.
        """
        try:
            return self._hashed(file, keep=keep)
        except OSError as error:
            raise CannotWrite.because(error) from None

    def _hashed(self, file: CandidateFile, *, keep: bool) -> CandidateFile:
        is_kept = keep or file.url in self._hash_by_url or file.url.startswith("file:")
        if is_kept:
            path, digest = self.get(file.url, file.filename, None)
        else:
            path = self._fetch_unknown(file.url, file.filename)
            digest = hash_of(path)
        try:
            check_other_hashes(path, file)
            return msgspec.structs.replace(file, sha256=digest, size=path.stat().st_size)
        finally:
            if not is_kept:
                discard(path)

    def _fetch_unknown(self, url: str, filename: str) -> Path:
        """Download a file whose hash is not known, under a temporary name."""
        self._check_online(filename)
        part = self._directory / f"{os.urandom(8).hex()}.part"
        fetch(self._transport, url, part, None, partial(self.on_chunk, filename))
        return part

    def _check_online(self, filename: str) -> None:
        if self._offline and not self._transport.only_cached:
            raise NotOffline(f"{filename} is not in the cache, and dpip is offline")

    def _local(self, url: str, digest: str | None) -> tuple[Path, str]:
        path = local_path(url)
        if not path.is_file():
            raise Unreachable(f"{path}: no such file", permanent=True)
        actual = hash_of(path)
        if digest is not None and actual != digest:
            raise HashMismatch(f"{path}: sha256 is {actual}, not {digest}")
        return path, actual


def archive_at(url: str) -> CandidateFile:
    """Return the archive at an absolute URL, as far as the URL tells. Raises InvalidHash.

    A fragment `#sha256=…` gives the hash, and credentials are removed.
    """
    bare, hashes = url.partition("#")[0], hashes_in(url)
    # Any file but a wheel may be a source archive, such as `…/tarball/main`.
    filename = Path(unquote(urlsplit(bare).path)).name.strip(".") or "archive"
    kind: FileKind = "wheel" if filename.endswith(".whl") else "sdist"
    sha256 = hashes.pop("sha256", None)
    others = tuple(hashes.items())
    return CandidateFile(filename, without_credentials(bare), kind, sha256, other_hashes=others)


def fetch(
    transport: Transport,
    url: str,
    target: Path,
    digest: str | None,
    progress: Callable[[int], Any] = lambda _: None,
) -> None:
    """Download `url` to `target`. `progress` is called with the size of each chunk.

    Raises HashMismatch if the SHA-256 is not `digest`.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    part = _part_of(target)
    with _lock(part):
        if digest is not None and target.is_file() and hash_of(target) == digest:
            discard(part)
            progress(target.stat().st_size)
            return
        resumed = part.exists() and part.stat().st_size > 0
        if digest is None and resumed:
            # Without a hash we cannot verify that the partial file belongs to this URL.
            os.truncate(part, 0)
        actual = _download(transport, url, part, progress)
        if digest is not None and actual != digest and resumed:
            # The partial file may have belonged to another URL. Deleting it would end the lock.
            os.truncate(part, 0)
            actual = _download(transport, url, part, progress)
        if digest is not None and actual != digest:
            discard(part)
            raise HashMismatch(f"{url}: sha256 is {actual}, not {digest}")
        replace(part, target)


def _part_of(target: Path) -> Path:
    """Return the path under which a file is written until it is complete."""
    part = target.with_name(target.name + PART_SUFFIX)
    if part.is_symlink():
        # It may have come with a cloned repository, and lead to any file of the user's.
        part.unlink(missing_ok=True)
    return part


def _download(transport: Transport, url: str, part: Path, progress: Callable[[int], Any]) -> str:
    """Complete `part`, with retries, and return its SHA-256."""
    began = time.monotonic()
    for attempt in range(ATTEMPTS):
        try:
            _resume(transport, url, part, progress)
            break
        except Unreachable as error:
            if error.permanent or attempt == ATTEMPTS - 1:
                raise
    debug_log.debug("downloaded %s in %.3f s", url, time.monotonic() - began)
    return hash_of(part)


@contextlib.contextmanager
def _lock(part: Path) -> Iterator[None]:
    """Lock `part` against other processes and threads. Delete it at the end if it is empty."""
    refuse_planted_path(part)  # Opening a pipe would wait for its owner.
    with writing(part, delete_if_empty=True):
        # With `--download /tmp`, its owner could change the file after it has been verified.
        refuse_planted_path(part)
        yield


def _resume(transport: Transport, url: str, part: Path, progress: Callable[[int], Any]) -> None:
    """Download the rest of the file into `part`."""
    have = part.stat().st_size if part.exists() else 0
    headers = {"Accept-Encoding": "identity"}
    if have:
        headers["Range"] = f"bytes={have}-"
    with transport.send(Request(url, headers)) as response:
        if response.status == 416 and have:
            # `part` is already complete, or belongs to another file: the hash check decides.
            return
        if response.status not in {200, 206}:
            raise HttpFailure(response.url, response.status)
        resumed = have > 0 and _resumes(response, have)
        progress(have if resumed else 0)
        with part.open("ab" if resumed else "wb") as out:
            # Some servers declare a .tar.gz as gzip-encoded. Like pip, keep it as it is.
            for chunk in response.raw_chunks():
                out.write(chunk)
                progress(len(chunk))


def _resumes(response: Response, have: int) -> bool:
    stands = response.headers.get("content-range", "").lower().replace("=", " ")
    return response.status == 206 and stands.startswith(f"bytes {have}-")


def check_other_hashes(path: Path, file: CandidateFile) -> None:
    """Raise HashMismatch unless the file at `path` has the hashes listed besides its SHA-256."""
    for name, expected in file.other_hashes:
        actual = hash_of(path, name)
        if actual != expected:
            where = without_credentials(file.url.partition("#")[0])
            raise HashMismatch(f"{where}: {name} is {actual}, not {expected}")


def discard(path: Path) -> None:
    """Delete a file if it is there."""
    with contextlib.suppress(OSError):
        path.unlink()
