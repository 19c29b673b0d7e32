"""The one check of what a home cannot fetch again: `state.db`, and the bytes of each upload.

`dpip store verify`, `dpip node backup` and `dpip node restore` hash every upload. The running node,
`dpip status` and `dpip doctor` make a quick check, which compares only sizes. A loss is recorded in
`state.db`, so a quick check goes on reporting damage that only a hash could show, until the file is
back or its upload is deleted.

An upload is lost only if the home has no other copy. If the cache has one, the check puts it among
the uploads.
"""

from __future__ import annotations

import errno
import logging
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.archives import RemoteStoreError
from dpip.base.errors import DiskFull, HomeNotWritable
from dpip.ipfs.disk import Archives, DiskBlockstore
from dpip.ipfs.errors import IpfsError
from dpip.store.state.state import LostUpload, StateLost

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from dpip.archives import StoredArchive
    from dpip.store.archives.uploads import UploadStore
    from dpip.store.state.state import State, UploadRecord

log = logging.getLogger(__name__)
_OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM})
"""Errors of a busy process, which say nothing about the file that it has tried to read."""
MISSING = "the uploaded file is missing"
DAMAGED = "the uploaded file is damaged"
REPAIR_HINT = (
    "upload the same file again, or take it from a backup with `tar -xf BACKUP -C HOME uploads`;"
    " if it is gone for good, run `dpip private delete FILENAME`"
)


@dataclass(slots=True)
class HomeCheck:
    """The uploads that are `lost`, and those that are `unchecked`, as when their bucket is down."""

    lost: list[LostUpload] = field(default_factory=list)
    unchecked: list[LostUpload] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Losses:
    """What a home has lost. `state` says what is wrong with `state.db`, and is "" if nothing is."""

    state: str
    uploads: list[LostUpload]


def current_losses(
    state: State, store: UploadStore, progress: Callable[[int, int, str], object] = lambda *_: None
) -> Losses:
    """Make a quick check, for those who report a damaged state instead of stopping at it."""
    try:
        return Losses("", check_home(state, store, quick=True, progress=progress).lost)
    except StateLost as error:
        return Losses(error.message, [])


def check_home(
    state: State,
    store: UploadStore,
    *,
    projects: Collection[str] = (),
    quick: bool = False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> HomeCheck:
    """Check that the state is intact, and that every upload has its bytes.

    If normalized `projects` are given, only their uploads are checked.
    With `quick`, a file of the right size counts as intact, unless it is known to be damaged.
    `progress` gets the total and the checked bytes, and the name of a file.

    Raises StateLost if `state.db` is damaged, and the other errors of `State`.
    """
    state.check()
    total = sum(upload.size for upload in state.each_listed_upload(projects))

    def uploads() -> Iterator[UploadRecord]:
        done = 0
        for upload in state.each_listed_upload(projects):
            progress(max(total, done), done, upload.filename)
            done += upload.size
            yield upload

    return check_uploads(state, store, uploads(), quick=quick)


def check_uploads(
    state: State, store: UploadStore, uploads: Iterable[UploadRecord], *, quick: bool = False
) -> HomeCheck:
    """Check some uploads as `check_home` does, and update the record of losses."""
    result = HomeCheck()
    if store.home.is_secondary:
        return result  # The uploads are on the primary, which checks them.
    known = {loss.sha256: loss.problem for loss in state.lost_uploads()}
    outage = ""
    for upload in uploads:
        try:
            if outage and not _is_on_disk(store, upload):
                # Otherwise each of thousands of files would wait for its own time-out.
                raise RemoteStoreError(0, outage)
            stored = store.locate(state, upload)
            problem = _problem(upload, stored, quick=quick and upload.sha256 not in known)
            if problem and _put_back(state, store, upload):
                problem = ""
        except RemoteStoreError as error:
            outage = str(error.strerror)
            result.unchecked.append(LostUpload(upload.filename, upload.sha256, outage))
            continue
        except OSError as error:
            if error.errno not in _OUT_OF_RESOURCES:
                raise
            result.unchecked.append(LostUpload(upload.filename, upload.sha256, str(error.strerror)))
            continue
        if problem and not state.listed_uploads(upload.sha256):
            continue  # It was deleted while this check ran.
        if problem:
            result.lost.append(LostUpload(upload.filename, upload.sha256, problem))
        # On a full disk the result is still right. The next check records it.
        with suppress(DiskFull, HomeNotWritable):
            if problem and problem != known.get(upload.sha256):
                state.record_loss(upload.sha256, problem)
            elif not problem and upload.sha256 in known:
                state.forget_loss(upload.sha256)
    return result


def _is_on_disk(store: UploadStore, upload: UploadRecord) -> bool:
    stored = store.find(upload.sha256, upload.filename)
    return stored is not None and stored.path is not None


def _problem(upload: UploadRecord, stored: StoredArchive | None, *, quick: bool = False) -> str:
    """Return what is wrong with a copy of an upload, or "". Raises OSError if it cannot tell."""
    if stored is None:
        return MISSING
    try:
        is_intact = stored.size == upload.size and (quick or stored.hash() == upload.sha256)
    except FileNotFoundError:
        return MISSING
    except RemoteStoreError:
        raise
    except OSError as error:
        if error.errno in _OUT_OF_RESOURCES:
            raise
        return f"the uploaded file cannot be read: {error.strerror}"
    return "" if is_intact else DAMAGED


def _put_back(state: State, store: UploadStore, upload: UploadRecord) -> bool:
    """Look for another copy of an upload; return whether the home can serve it now."""
    if store.find(upload.sha256) is None and store.find_in_bucket(upload):
        return True
    copy = store.cache.find(upload.sha256, upload.filename) or _from_chunks(store, upload)
    if copy is None or _problem(upload, copy):
        return False
    try:
        store.put_back(state, upload, copy)
    except (DiskFull, HomeNotWritable) as error:
        log.warning("%s stays in the cache for now: %s", upload.filename, error.message)
        # The cached copy is served, unless a damaged upload is in its way.
        return store.find(upload.sha256) is None
    return True


def _from_chunks(store: UploadStore, upload: UploadRecord) -> StoredArchive | None:
    """Rebuild a file that deduplication has split into chunks; None if that is not possible."""
    if not store.home.packs.is_dir():
        return None
    try:
        with closing(DiskBlockstore(store.home.blocks)) as blocks:
            return Archives(blocks, store.cache).open(upload.sha256)
    except (IpfsError, OSError):
        return None
