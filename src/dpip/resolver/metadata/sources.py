"""Reads the dependencies of a listed file from the cheapest source available.

    cache → metadata file of the wheel (PEP 658, 714) → parts of the wheel by range requests (see
    `remote_zip.py`) → the whole wheel, which is kept as a download; for source archives `sdist.py`

If one source fails, the next is tried. A host whose metadata files are mostly missing, or belong to
something else, is not asked for them again in this run. An error that the author made in the
metadata is no reason to read it from somewhere else.

Whoever controls the network can make a source fail, so no source is checked less than the one
before it: if the page gives a hash for the metadata, what is read by ranges must have that hash.
`cache_keys.py` says who is served from the cache afterwards.

For a file that is itself unusable, the result is an `UnavailableFact`, and the solver goes on to
another file of the release. Its cause says whether another attempt could help:

    invalid         no: the metadata has an error
    build-failed    perhaps: the build may lack a compiler, or what it requires
    broken          perhaps: the link is dead, or the file is no archive of this release
    offline         yes, with a network

After the last file, the solver goes on with a warning to another version. But a failed build or a
dead link says nothing against the release, and ends the resolve, as with pip and uv. All other
errors are raised at once: an outage, or bytes with the wrong hash, must not make the solver choose
an older version either.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec

from dpip.archives import InvalidArchive, zips
from dpip.base import debug_log
from dpip.base.http.errors import BadAnswer, HttpFailure, NotOffline, Unreachable
from dpip.base.http.transport import Request
from dpip.base.http.urls import origin_of
from dpip.resolver.errors import BadMetadata, BuildFailed
from dpip.resolver.fetch.downloads import DEAD_LINK
from dpip.resolver.metadata import core_metadata, records
from dpip.resolver.metadata.local_archives import metadata_of_download
from dpip.resolver.metadata.remote_zip import RangeMode, RemoteFile, host_of
from dpip.resolver.names import normalize
from dpip.resolver.search.facts import Dependencies, UnavailableFact
from dpip.simple import archive_metadata
from dpip.simple.filenames import release_of
from dpip.simple.names import project_from_filename, wheel_name

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from dpip.base.errors import DpipError
    from dpip.base.http.transport import Transport
    from dpip.resolver.config import IndexConfig
    from dpip.resolver.fetch.cache import ResolveCache
    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.metadata.cache_keys import CacheKeys
    from dpip.resolver.metadata.core_metadata import CoreMetadata
    from dpip.resolver.metadata.sdist import SdistReader
    from dpip.resolver.search.facts import CandidateFile, Cause

DISTRUSTED = -1_000_000
"""A balance of metadata files that the correct files of one run cannot make up for."""
_decode = msgspec.msgpack.Decoder(Dependencies).decode


class MetadataReader:
    """Reads the dependencies of listed files. Thread-safe.

    `builder` returns the reader of source archives, which is slow to import. `on_wheel` is called
    with each wheel that is downloaded whole for its metadata, and its path.
    """

    def __init__(
        self,
        config: IndexConfig,
        transport: Transport,
        cache: ResolveCache,
        downloads: Downloads,
        builder: Callable[[], SdistReader],
        *,
        keys: CacheKeys,
        on_wheel: Callable[[CandidateFile, Path], object] = lambda _file, _path: None,
    ) -> None:
        self._config = config
        self._transport = transport
        self._cache = cache
        self._downloads = downloads
        self._builder = builder
        self._keys = keys
        self._on_wheel = on_wheel
        self._first_wheels: dict[str, str] = {}
        """By project, the URL of the first wheel of unknown size that was read."""
        self._range_modes: dict[str, RangeMode] = {}
        self._balance: Counter[str] = Counter()
        """Metadata files received minus those missing, by host. Below zero it is not asked again.

        A host that copies the pages of another index may promise metadata files that it does not
        have. Then each wheel would cost a request in vain. But a few missing files among many are
        no reason to give up the cheapest source, so both are counted.
        """

    def cached(self, file: CandidateFile) -> Dependencies | None:
        """Return the cached dependencies of a file, or None."""
        for key in self._usable_keys(file):
            if data := self._cache.metadata(key):
                with suppress(msgspec.DecodeError):
                    dependencies = _decode(data)
                    debug_log.cache_lookup("metadata", file.filename, is_hit=True)
                    return dependencies
        if file.kind == "wheel" and (text := self._config.stored_metadata(file)):
            # What is wrong with it is reported after a request.
            with suppress(BadMetadata):
                return records.from_metadata(identified(text, file), file.filename)
        return None

    def _usable_keys(self, file: CandidateFile) -> list[str]:
        """Return the keys of the cache that count for a file. With none, it is not cached."""
        if file.sha256 is None:
            return []
        if file.kind == "sdist":
            # With options for builds, another run might find other dependencies.
            return [] if self._config.builds else [self._keys.of_build(file.sha256, file.filename)]
        if file.metadata_sha256:
            return [self._keys.of_metadata_file(file), self._keys.of_wheel(file)]
        return [self._keys.of_wheel(file), self._keys.of_claim(file)]

    def read(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a file from the first source that works.

        Errors become the causes above. Raises the others, and BuildFailed for `why_no_builds`.
        """
        known = self.cached(file)
        if known is not None:
            return known
        debug_log.cache_lookup("metadata", file.filename, is_hit=False)
        if not is_readable(file.url):
            return UnavailableFact("broken", f"{file.filename}: invalid URL on the index page")
        try:
            metadata, key = self._sdist(file) if file.kind == "sdist" else self._wheel(file)
        except NotOffline as error:
            return UnavailableFact("offline", error.message)
        except BuildFailed as error:
            if self._config.why_no_builds:
                # The release may be fine, so an older one must not take its place without a word.
                raise
            return self._unavailable("build-failed", error)
        except HttpFailure as error:
            if error.status not in DEAD_LINK:
                raise
            unavailable = self._unavailable("broken", error)
            return msgspec.structs.replace(unavailable, is_forbidden=error.status == 403)
        except BadMetadata as error:
            return UnavailableFact("broken", error.message)
        # So far, BadMetadata has meant that the wrong bytes have arrived. From here on they are the
        # right ones, and the error is the author's: an invalid requirement or version.
        try:
            dependencies = records.from_metadata(metadata, file.filename)
        except BadMetadata as error:
            return UnavailableFact("invalid", error.message)
        if key in self._usable_keys(file):
            self._cache.put_metadata(key, msgspec.msgpack.encode(dependencies))
        return dependencies

    def _unavailable(self, cause: Cause, error: DpipError) -> UnavailableFact:
        config = self._config
        is_final = (config.may_build or config.why_no_builds) and not config.skips_failures
        return UnavailableFact(cause, error.message, error=error if is_final else None)

    def _sdist(self, file: CandidateFile) -> tuple[CoreMetadata, str]:
        """Return the metadata of a source archive, and its key in the cache."""
        path, digest = self._downloads.verified(file)
        metadata = identified(self._builder().metadata(path, file.filename), file)
        return metadata, self._keys.of_build(digest, file.filename)

    def _wheel(self, file: CandidateFile) -> tuple[CoreMetadata, str]:
        """Return the metadata of a wheel from the first source that has it, and its key."""
        key_of_wheel = self._keys.of_wheel(file)
        if file.url.startswith("file:") or self._downloads.cached(file.sha256, file.filename):
            return self._read_wheel(self._downloads.path_of(file), file), key_of_wheel
        # With a relay, requests go on offline: it may have the answers.
        if self._config.offline and not self._transport.only_cached:
            raise NotOffline(f"the metadata of {file.filename} is not cached")

        if file.metadata_sha256:
            key = self._keys.of_metadata_file(file)
        else:
            key = self._keys.of_claim(file)
        text = self._metadata_file(file)
        if text is not None:
            try:
                return identified(text, file), key
            except BadMetadata:
                # It is no metadata, or that of another release. The wheel itself may be fine.
                self._balance[host_of(file.url)] = DISTRUSTED
        if not self._is_read_whole(file):
            text = self._by_ranges(file)
            if _fits_page(text, file):
                return identified(text, file), key
            # Either the ranges are forged, or the page is wrong. The hash of the wheel decides.
        return self._from_whole_wheel(file), key_of_wheel

    # -- the metadata file

    def _metadata_file(self, file: CandidateFile) -> bytes | None:
        """Return the wheel's metadata file, or None if the wheel itself must be read."""
        host = host_of(file.url)
        if file.metadata_sha256 is None or self._balance[host] < 0:
            return None
        # A link may end in `#sha256=…`; the suffix belongs to the path before it.
        url = file.url.partition("#")[0] + ".metadata"
        try:
            with self._transport.send(Request(url, {"Accept-Encoding": "gzip"})) as response:
                if response.status != 200:
                    self._balance[host] -= 1
                    return None
                text = response.read(core_metadata.MAX_SIZE)
        except (BadAnswer, NotOffline, Unreachable):
            # This says nothing about the host's metadata files, so it is not counted. If the host
            # is down, the request for the wheel will report it.
            return None
        if not _fits_page(text, file):
            self._balance[host] = DISTRUSTED
            return None
        self._balance[host] += 1
        return text

    # -- the wheel itself

    def _is_read_whole(self, file: CandidateFile) -> bool:
        if not self._config.whole_up_to:
            return False
        if file.size:
            return file.size <= self._config.whole_up_to
        # Pages in HTML give no sizes, and such an index often has no ranges either. The first wheel
        # of a project is nearly always installed. Later ones may be many, large, and rejected.
        project = project_from_filename(file.filename) or ""
        return self._first_wheels.setdefault(project, file.url) == file.url

    def _read_wheel(self, path: Path, file: CandidateFile) -> CoreMetadata:
        return identified(metadata_of_download(path, file, self._downloads), file)

    def _from_whole_wheel(self, file: CandidateFile) -> CoreMetadata:
        url = file.url.partition("#")[0]
        if file.sha256 is None:
            file = self._downloads.hashed(msgspec.structs.replace(file, url=url), keep=True)
        path = self._downloads.path_of(file)
        metadata = self._read_wheel(path, file)
        self._on_wheel(file, path)
        return metadata

    def _by_ranges(self, file: CandidateFile) -> bytes:
        """Read METADATA by range requests, or from a download, which is kept for the install."""
        url, download = file.url.partition("#")[0], partial(self._downloads.path_of, file)
        remote = RemoteFile(url, self._transport, self._range_modes, download, file.size)
        # The reader of wheels does no I/O: it names the ranges that it needs, and `zips.run` gets
        # them.
        steps = archive_metadata.wheel_metadata(file.filename, remote.size, whole=remote.is_whole)
        try:
            return zips.run(steps, remote.read)
        except InvalidArchive as error:
            raise BadMetadata(f"{file.filename}: {error}") from None
        finally:
            remote.close()


def _fits_page(text: bytes, file: CandidateFile) -> bool:
    """Return whether metadata has the hash that the page gives. It need not give one (PEP 658)."""
    return not file.metadata_sha256 or file.metadata_sha256 == sha256(text).hexdigest()


def identified(text: bytes, file: CandidateFile) -> CoreMetadata:
    """Parse METADATA. Raises BadMetadata if it belongs to another project or version."""
    metadata = core_metadata.parse(text, file.filename)
    wheel = wheel_name(file.filename)
    # The name of an old source archive, such as a-b-1.0-2.tar.gz, does not show where the project
    # ends. So the name is taken from the metadata, and the file name must begin with it.
    name = wheel.name if wheel else normalize(metadata.name)
    claimed = release_of(file.filename, name)
    if claimed is None:
        raise BadMetadata(f"{file.filename}: its metadata is for {metadata.name!r}")
    core_metadata.check_identity(metadata, name, str(claimed[1]), file.filename)
    return metadata


def is_readable(url: str) -> bool:
    """Return whether a URL has a supported scheme and a host."""
    if url.startswith("file:"):
        return True
    try:
        scheme, host, _ = origin_of(url)
    except ValueError:
        return False
    return scheme in {"http", "https"} and bool(host)
