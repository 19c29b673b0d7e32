"""The content store of a home: opening it, its errors as `DpipError`, and maintenance.

Blocks are in `<home>/blocks`; `open_archives` chooses the store for complete archives. An idle node
runs `maintain`: it splits new archives into chunks, deletes unused complete files that can be
rebuilt, and compacts the packs.

An archive passes through these states. Mirrors use all of them; other homes by default stay at the
second:

1. Downloaded: a complete file, and nothing else.
2. Added: it has a CID, whose blocks are read from the complete file.
3. Split: it also has a recipe, and chunks that other releases share.
4. Cold: the complete file is deleted, and `rebuild_archive` makes it again when it is requested.

In any state, the size limit of the home may delete the archive altogether, unless `Limit` spares
it. Uploads are not part of this cache, and stay complete files: see `uploads.py`.
"""

from __future__ import annotations

import errno
import logging
import os
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Protocol

from dpip import settings
from dpip.archives import LocalArchives, RemoteStoreError
from dpip.base.errors import (
    DiskFull,
    DpipError,
    HomeNotWritable,
    HomeTooOld,
    StoreBusy,
    UsageError,
    missing_extra,
)
from dpip.base.system.claims import Claims, FileClaim
from dpip.base.system.locks import is_held_by_other
from dpip.base.units import parse_size
from dpip.home import Home, disk_errors, prepare
from dpip.ipfs import disk
from dpip.ipfs.disk import (
    Archives,
    DiskBlockstore,
    ReachableBlocks,
    SharedArchiveStore,
    compact,
    reindex,
    remove_lost,
)
from dpip.ipfs.errors import (
    ContentMismatch,
    Damaged,
    InvalidArgument,
    IpfsError,
    NewerFormat,
    NotFound,
    OlderFormat,
    OutOfSpace,
    Unavailable,
    Unwritable,
)
from dpip.ipfs.recipes import Search
from dpip.store.archives.owner_files import OwnerFiles, is_private_archive
from dpip.store.archives.pin_names import is_of_one_home
from dpip.store.archives.shared_packages import SecondaryArchives
from dpip.store.archives.uploads import ObjectStoreUnavailable, UploadStore
from dpip.store.bucket_copies import BucketCopies
from dpip.store.catalog import new_archives
from dpip.store.sqlite import DatabaseTooNew
from dpip.store.state.prefetched import prefetched_names, stored_hashes
from dpip.store.state.shared_database import import_driver

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from concurrent.futures import Future
    from pathlib import Path

    from dpip.archives import ArchiveStore, StoredArchive
    from dpip.ipfs.disk import Archive, ContentPin
    from dpip.store.bucket import BucketArchives
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.databases import Databases

log = logging.getLogger(__name__)
COMPACTION_DELAY = 0.02
"""Seconds of rest between steps of compaction in a running node."""
AT_ONCE = 2
"""Number of archives that are split in parallel, each in memory or in a temporary file."""


class StoreDamaged(DpipError):
    """The content store is damaged."""

    slug = "store-damaged"
    default_hint = "run `dpip store verify --repair`"


class NotInStore(DpipError):
    """The requested content is not in the content store."""

    slug = "not-in-store"


class BadContent(DpipError):
    """Content, a CID or an archive cannot be handled."""

    slug = "bad-content"
    side = "theirs"


class FileUnusable(DpipError):
    """A file that was named cannot be read or written."""

    slug = "file-unusable"


class UploadsDriver(Protocol):
    """The part of the driver (`state/shared_database.py`) that knows a team's bucket."""

    def open_uploads(self, loaded: settings.Settings, cache: BucketArchives) -> UploadStore:
        """Return the uploads of a team with several servers."""


@contextmanager
def ipfs_errors() -> Iterator[None]:
    """Convert errors of `dpip.ipfs` to `DpipError`."""
    try:
        yield
    except RemoteStoreError as error:
        raise ObjectStoreUnavailable(str(error.strerror)) from None
    except NotFound as error:
        raise NotInStore(str(error)) from None
    except Damaged as error:
        raise StoreDamaged(str(error)) from None
    except NewerFormat as error:
        raise DatabaseTooNew(str(error)) from None
    except OlderFormat as error:
        raise HomeTooOld(str(error)) from None
    except Unavailable as error:
        raise StoreBusy(str(error)) from None
    except OutOfSpace as error:
        raise DiskFull(str(error)) from None
    except Unwritable as error:
        raise HomeNotWritable(str(error)) from None
    except IpfsError as error:
        raise BadContent(str(error)) from None


@contextmanager
def with_file_errors() -> Iterator[None]:
    """Convert errors of `dpip.ipfs` and of the user's files to `DpipError`."""
    try:
        with ipfs_errors():
            yield
    except BrokenPipeError:
        # The reader of the output has gone, as `head` does. That is no fault of a file.
        raise
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise DiskFull(str(error)) from None
        raise FileUnusable(f"{error.filename or ''}: {error.strerror or error}") from None


def open_archives(home: Path) -> ArchiveStore:
    """Open the whole archives of a home. Uploads can be read through this, but not deleted.

    Raises DiskFull, HomeNotWritable and UsageError.
    """
    return open_uploads(home).with_cache()


def open_uploads(home: Path) -> UploadStore:
    """Open the uploads of a home and its cache: the one place that says where they are kept.

    Raises DiskFull, HomeNotWritable and UsageError.
    """
    return open_uploads_at(settings.load({"home": home}))


def open_uploads_at(loaded: settings.Settings) -> UploadStore:
    """Like `open_uploads`, with other settings than those of the home."""
    home = Home(loaded.home)
    with disk_errors(home.root):
        for folder in (home.whole_archives, home.partial_downloads):
            folder.mkdir(parents=True, exist_ok=True)
    if not loaded.archive_url:
        return open_local_uploads(home)
    with bucket_setting_errors():
        from dpip.store.bucket import BucketArchives  # noqa: PLC0415 - obstore is optional

        timeout = loaded.timeouts.object_store
        copies = BucketCopies(home.partial_downloads)
        cache = BucketArchives(home.archives, loaded.archive_url, timeout, copies)
        if loaded.database_url:
            driver: UploadsDriver = import_driver()
            return driver.open_uploads(loaded, cache)
        uploads = BucketArchives(home.uploads, uploads_url(loaded), timeout, copies)
        return UploadStore(home, uploads, cache)


def uploads_url(loaded: settings.Settings, folder: str = "uploads") -> str:
    """Return the URL of a folder in the bucket of the setting `archive_url`."""
    location, question_mark, options = loaded.archive_url.partition("?")
    return f"{location.rstrip('/')}/{folder}{question_mark}{options}"


@contextmanager
def bucket_setting_errors() -> Iterator[None]:
    """Convert the errors of opening a bucket, such as a missing extra, to UsageError."""
    try:
        yield
    except ImportError:
        raise missing_extra("object-store", "the setting archive_url") from None
    except InvalidArgument as error:
        raise UsageError(f"setting archive_url: {error}") from None


def open_local_uploads(home: Home) -> UploadStore:
    """Like `open_uploads`, but only with what is on the disk, whatever the settings say."""
    cache = SecondaryArchives(home) if home.is_secondary else LocalArchives(home.archives)
    return UploadStore(home, LocalArchives(home.uploads), cache)


@contextmanager
def opened(home: Path) -> Iterator[Archives]:
    """Open the store of a home, and close it in the end; errors inside are converted too.

    Until then, a claim keeps other processes from collecting the blocks that are written.
    """
    prepare(home)
    paths = Home(home)
    with (
        ipfs_errors(),
        FileClaim(paths.claims) as own,
        closing(DiskBlockstore(paths.blocks)) as store,
    ):
        is_secret = partial(is_private_archive, home)
        claims = Claims(paths.claims, own)
        yield Archives(store, open_archives(home), is_secret=is_secret, claims=claims)


def open_blocks(home: Path, max_size: float = inf) -> tuple[DiskBlockstore, bool]:
    """Open the block store of a home, and return whether its index had to be rebuilt.

    Raises StoreDamaged if it needs rebuilding and the packs are larger than `max_size` bytes.
    """
    with ipfs_errors():
        try:
            return DiskBlockstore(Home(home).blocks), False
        except Damaged:
            # The index can be made again by reading all packs. For a large store that takes
            # minutes, so a starting node leaves it to `dpip store verify --repair`.
            size = sum(pack.stat().st_size for pack in Home(home).packs.glob("*.pack"))
            if size > max_size:
                raise
            if is_held_by_other(Home(home).node_lock):
                raise StoreDamaged(
                    "the index of the store is damaged, and the running node has it open",
                    hint="run `dpip node stop`, and then `dpip store verify --repair`",
                ) from None

        return reindex(Home(home).blocks, time.time), True


def may_rebuild(archives: Archives, sha256: str) -> bool:
    """Return whether `rebuild_archive` knows an archive. Quick. Raises StoreDamaged, StoreBusy."""
    with ipfs_errors():
        return archives.find(sha256) is not None


def rebuild_archive(archives: Archives, sha256: str) -> StoredArchive | None:
    """Return a complete archive, rebuilt if its file was dropped; None if it is not known.

    Rebuilding takes as long as compressing. Raises StoreDamaged, StoreBusy, DiskFull.
    """
    with suppress(NotInStore), ipfs_errors():
        try:
            return archives.open(sha256)
        except ContentMismatch as error:
            # Elsewhere a mismatch is bad content from outside. Here it comes from the store's
            # chunks.
            raise StoreDamaged(str(error)) from None
    return None


def pinned_archives(archives: Archives) -> list[Archive]:
    """Return the archives that the owner has pinned or imported. Raises IpfsError.

    No index may have them any more, so they are not disposable like the rest of the cache.
    """
    marks = ReachableBlocks(archives.store)
    for pin in owners_pins(archives):
        marks.keep(pin.cid)
    stored = archives.listing() if marks.seen else ()
    return [archive for archive in stored if archive.root.multihash in marks.seen]


def owners_pins(archives: Archives) -> list[ContentPin]:
    """Return all pins but those that a home makes by itself. Raises IpfsError."""
    return [pin for pin in archives.pins.except_automatic() if not is_of_one_home(pin.name)]


def splits_archives(config: settings.Settings) -> bool:
    """Return whether new archives are split at once, so that peers can ask for chunks."""
    return config.deduplicate not in {"", "off"}


def splits_cold_archives(config: settings.Settings) -> bool:
    """Return whether those beyond `hot_size_of` are split. Only mirrors do that by default."""
    is_default_of_mirror = not config.deduplicate and Home(config.home).mirror_config.is_file()
    return is_default_of_mirror or splits_archives(config)


def hot_size_of(config: settings.Settings) -> int:
    """Return the bytes of complete files that stay although they are also stored as chunks."""
    has_size = config.deduplicate not in {"", "on", "off"}
    return parse_size(config.deduplicate) if has_size else 2 * 2**30


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of one round: archives added, complete files deleted, bytes freed.

    `removed` counts archives deleted because of the size limit; `size` is the store's new size.
    If that was above the limit, `protected` is the size of the archives that are never removed.
    """

    taken: int
    dropped: int
    freed: int
    removed: int
    size: int
    protected: int


@dataclass(frozen=True, slots=True)
class Limit:
    """The size limit of a home, in bytes; 0 means no limit."""

    databases: Databases
    size: int

    def spared(self, archives: Archives) -> set[str]:
        """Return the archives that stay besides pinned ones: uploads, prefetched, a mirror's."""
        home, catalog = self.databases.home, self.databases.catalog
        prefetched = stored_hashes(catalog, prefetched_names(self.databases.state))
        # Nothing here could delete the file of an upload. Sparing it keeps its CID and its record,
        # and any copy in the cache, from which a lost upload can be repaired.
        hashes = self.databases.state.listed_upload_hashes() | prefetched
        if home.mirror_config.is_file():
            # A mirror must stay complete. What the owner's tools have got from other indexes is
            # only cached, and may go.
            of_extra_indexes = OwnerFiles(home.root)
            # A new catalog learns of the archives only when a node starts.
            stored = {archive.sha256 for archive in catalog.archives()}
            stored.update(archive.sha256 for archive in archives.listing())
            hashes.update(sha256 for sha256 in stored if sha256 not in of_extra_indexes)
        return hashes

    def forget(self, sha256: str) -> None:
        """Take an archive out of the catalog, unless it has just been uploaded too."""
        if not self.databases.state.listed_uploads(sha256):
            self.databases.catalog.drop_archive(sha256).result()

    def forget_lost(self, archives: Archives) -> None:
        """Forget the archives that were deleted by hand, so that they do not count.

        Those that are spared stay, because `dpip store verify` has to report their loss.
        """
        recorded = self.databases.catalog.archives()
        lost = {one.sha256 for one in recorded if not archives.has(one.sha256, one.filename)}
        if not lost:
            # The usual case, in which it is not worth listing all that is spared.
            return
        lost -= self.spared(archives)
        for sha256 in lost:
            # The node may have downloaded it again meanwhile.
            if not archives.has(sha256):
                self.forget(sha256)
        # Otherwise `dpip store verify` would report them for ever, and could not repair them.
        remove_lost(archives, lost)


def left_for_archives(limit: int, *taken: int) -> int:
    """Return the bytes of a size limit that other things leave. Only no limit, 0, gives 0."""
    return max(1, limit - sum(taken)) if limit else 0


def add_recorded(
    catalog: Catalog, archives: Archives, stop: Callable[[], bool], *, split: bool
) -> int:
    """Add the archives that the catalog has recorded as new, and return their number."""
    hashes = new_archives.hashes(catalog)
    found = (archives.files.find(sha256) for sha256 in hashes if archives.find(sha256) is None)
    taken = _add_new(archives, filter(None, found), stop, split=split)
    if not stop():
        new_archives.forget(catalog, hashes)
    return taken


def forget_recorded(catalog: Catalog) -> None:
    """Forget which archives are new, before `maintain` finds them by itself."""
    with suppress(DiskFull):  # It is about to make room.
        new_archives.forget_all(catalog)


def _add_new(
    archives: Archives, files: Iterable[StoredArchive], stop: Callable[[], bool], *, split: bool
) -> int:
    """Add new files in order, two at a time; return their number. Raises IpfsError and OSError.

    Most of the work on an sdist is recompressing its single stream, which uses only one core.
    """
    at_once, search, taken = min(AT_ONCE, os.cpu_count() or 1), Search(), 0

    def add(file: StoredArchive) -> bool:
        try:
            archives.add(file.sha256, search=search, split=split)
        except NotFound:
            return False  # `dpip store gc` has removed it meanwhile.
        except OSError as error:
            if not is_about_one_file(error):
                raise
            # It would end each round, and so keep the size limit from ever being enforced.
            log.warning("cannot read %s: %s; run `dpip store verify`", file.filename, error)
            return False
        return True

    with ThreadPoolExecutor(at_once, "taking-in") as threads:
        waiting: deque[Future[bool]] = deque()
        for file in files:
            if stop():
                break
            waiting.append(threads.submit(add, file))
            if len(waiting) == at_once:
                taken += waiting.popleft().result()
        taken += sum(adding.result() for adding in waiting)
    if isinstance(archives.files, SharedArchiveStore):
        # Uploads and deletions that an outage of the bucket has left undone.
        archives.files.catch_up(stop)
    return taken


def is_about_one_file(error: OSError) -> bool:
    """Return whether other archives may be readable, although one has raised this error."""
    return not isinstance(error, RemoteStoreError) and error.errno in {errno.EIO, errno.EACCES}


def maintain(
    archives: Archives,
    hot_size: int,
    *,
    limit: Limit | None = None,
    split: bool = True,
    split_cold: bool = False,
    size: int | None = None,
    stop: Callable[[], bool] = lambda: False,
) -> MaintenanceResult:
    """Add new archives, keep at most `hot_size` bytes of complete files, and compact the packs.

    If the store exceeds `limit`, the least recently used archives are deleted. With `split=False`,
    new archives stay complete: with `split_cold` until they exceed `hot_size`, or else for good.

    `size` is a `store_size` of a moment ago, which saves listing all files if nothing changes.
    `stop` is checked between archives. This may take long, so run it in the background.
    """
    removed = protected = 0
    with ipfs_errors():
        taken = _add_new(archives, archives.new(), stop, split=split)
        dropped = freed = 0
        # Trimming loses nothing, because those files can be rebuilt. So it goes before the limit.
        if is_trimmed := split_cold or archives.has_recipes():
            trimmed = disk.trim(archives, hot_size, split=split_cold, stop=stop)
            dropped, freed = trimmed.dropped, trimmed.freed
        if size is None or taken or is_trimmed:
            size = disk.store_size(archives)
        if limit is not None and 0 < limit.size < size and not stop():
            limited = disk.enforce_limit(
                archives,
                limit.size,
                spared=limit.spared(archives),
                forget=limit.forget,
                delay=COMPACTION_DELAY,
                stop=stop,
            )
            removed, freed, protected = limited.removed, freed + limited.freed, limited.protected
            size = limited.size
        if not stop():
            # Last, because deleted blocks keep their space until their pack is written anew.
            compacted = compact(archives.store, delay=COMPACTION_DELAY).freed
            freed, size = freed + compacted, size - compacted
        return MaintenanceResult(taken, dropped, freed, removed, size, protected)
