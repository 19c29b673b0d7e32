"""The pins of a team with several servers: each is made once, and holds on all of them.

That covers snapshots too, because an imported snapshot is a pin. The table `team_pins` has a row
for each root and name, which describes all that is below the root (`pinned_content.py`). The bytes
are in the bucket, in `uploads/pins/`. Each server makes its own block store agree with the table:

- It fetches the pins that it lacks. Their archives stay in the bucket, and are only read once.
- It removes the pins that were withdrawn. Their rows stay, to say so.
- It shares the pins that the table has never heard of. So none is lost if a home had pins before it
  became a server, or if the database has gone back in time while a server has kept its disk.

The bytes are written before the row, so a row never names bytes that are still on their way. Only
`dpip store gc` deletes them, a week after their last row was withdrawn, because a restore of the
database would bring that row back.
"""

from __future__ import annotations

import hashlib
import tempfile
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.errors import DpipError
from dpip.base.files.digest import hash_of
from dpip.base.threads.workers import in_parallel
from dpip.features.servers.pinned_content import PinnedContent, PinnedFile, add_origin, origins_of
from dpip.features.servers.team_bucket import TeamUploadStore
from dpip.home import disk_errors
from dpip.ipfs import CID, car
from dpip.ipfs.disk import ArchiveBlockstore, Batch, ContentPin
from dpip.ipfs.errors import NotFound
from dpip.ipfs.unixfs import children, walk
from dpip.store.archives import content_store
from dpip.store.archives.content_store import NotInStore, ipfs_errors, owners_pins
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.archives.repositories import note_removal
from dpip.store.archives.uploads import NewFile, put_copy
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.databases import Databases
from dpip.store.state import restores
from dpip.store.state.sql import insert_into, on_conflict_update, upsert_into
from dpip.store.state.state import database_url_missing

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from dpip.archives import StoredArchive
    from dpip.ipfs.disk import Archive, Archives
    from dpip.store.archives.uploads import UploadStore
    from dpip.store.state.state import State

    ShowProgress = Callable[[int, int], object]

KEPT_FOR = 7 * 86400.0
"""Seconds for which an object stays after it was written, and after its pin was withdrawn."""
AT_ONCE = 4
"""Files that are transferred in parallel."""
_COLUMNS = ("cid", "name", "at", "is_withdrawn", "body")
_SET = upsert_into("team_pins", _COLUMNS[:2], *_COLUMNS[2:])
_ADD_IF_NEW = f"{insert_into('team_pins', _COLUMNS)} ON CONFLICT DO NOTHING"
_WITHDRAW = insert_into("team_pins", _COLUMNS) + on_conflict_update(_COLUMNS[:2], _COLUMNS[2:4])


class PinState(NamedTuple):
    """Whether a pin holds, and when it was last made or withdrawn (seconds since the epoch)."""

    holds: bool
    at: float


@dataclass(frozen=True, slots=True)
class PinFailure:
    """A pin that does not hold on this server, or only on this one."""

    pin: ContentPin | None
    """None if the store cannot be read at all."""
    error: DpipError

    def __str__(self) -> str:
        return f"{self.pin.cid}: {self.error.message}" if self.pin else self.error.message


def read_pins(state: State) -> dict[ContentPin, PinState]:
    """Return all pins that the team has ever had. Raises the errors of `State`."""
    rows = state.read("SELECT cid, name, is_withdrawn, at FROM team_pins ORDER BY name, cid")
    return {
        ContentPin(CID.parse(cid), name): PinState(not is_withdrawn, at)
        for cid, name, is_withdrawn, at in rows
    }


@contextmanager
def open_team_pins(home: Path) -> Iterator[TeamPins]:
    """Open the pins of a server for a command. Raises the errors of `State` and of the store."""
    with Databases(home) as databases, content_store.opened(home) as archives:
        yield TeamPins(databases, archives, content_store.open_uploads(home), OwnerFiles(home))


class TeamPins:
    """The pins of one server, and those of its team. Methods block, and raise DpipError.

    `before_listing` gets the hashes of files that are for readers only, before they can be read.
    """

    def __init__(
        self,
        databases: Databases,
        archives: Archives,
        uploads: UploadStore,
        owner_files: OwnerFiles,
        before_listing: Callable[[list[str]], object] = lambda _: None,
    ) -> None:
        if not isinstance(uploads, TeamUploadStore):
            raise database_url_missing(databases.home.root)
        self._databases = databases
        self.state = databases.state
        self._archives = archives
        self._cache = uploads.cache
        self._objects = uploads.pinned
        self._owner_files = owner_files
        self._reader_files = ReaderFiles(databases.home.root)
        # If their folder is deleted, the next mark makes it again, with only those known here.
        self._reader_files.load()
        self._before_listing = before_listing

    def holding(self) -> set[ContentPin]:
        """Return the pins of the team, and those that this server has yet to share."""
        with ipfs_errors():
            own = set(owners_pins(self._archives))
        known = read_pins(self.state)
        return (own - known.keys()) | {pin for pin in known if known[pin].holds}

    def files(self) -> list[StoredArchive]:
        """Return the archives of the pins that this server has fetched."""
        return list(self._objects)

    # From this server to the team

    def share(
        self,
        pins: Collection[ContentPin],
        progress: ShowProgress = lambda *_: None,
        *,
        only_if_new: bool = False,
    ) -> None:
        """Let pins hold for the team. All that is below their roots must be stored here.

        With `only_if_new`, a pin that another server has withdrawn meanwhile stays withdrawn.
        """
        with self._errors():
            # An upload is on all servers anyway, until it is deleted, which no pin may prevent.
            uploaded = self.state.uploaded_hashes()
            pins = [pin for pin in pins if not self._is_one_of(pin.cid, uploaded)]
            described = {pin.cid: self._describe(pin.cid, uploaded) for pin in pins}
            files = {file.sha256: file for each in described.values() for file in each.files}
            # The bucket is asked, because pinning again is the way to repair what it has lost.
            known = self._hashes_in_use().intersection(files)
            new = [x for x in files.values() if x.sha256 not in known or not self._is_in_bucket(x)]
            _for_each(self._upload, new, progress)
        bodies = {cid: msgspec.json.encode(content) for cid, content in described.items()}
        rows = [(str(pin.cid), pin.name, time.time(), 0, bodies[pin.cid]) for pin in pins]
        if rows:
            with self.state.transaction() as database:
                database.executemany(_ADD_IF_NEW if only_if_new else _SET, rows)

    def share_new(self, stop: Callable[[], bool]) -> list[PinFailure]:
        """Share the pins of this server that the table has never had."""
        known = read_pins(self.state)
        with ipfs_errors():
            new = [pin for pin in owners_pins(self._archives) if pin not in known]
        failures = []
        for pin in new:
            if stop():
                break
            try:
                self.share([pin], only_if_new=True)
            except DpipError as error:
                failures.append(PinFailure(pin, error))
        return failures

    def withdraw(self, pins: Collection[ContentPin]) -> None:
        """End pins for the team."""
        with self.state.transaction() as database:
            rows = [(str(pin.cid), pin.name, time.time(), 1, None) for pin in pins]
            database.executemany(_WITHDRAW, rows)

    def remove_unused(self) -> int:
        """Delete the objects that no pin has needed for a week; return their size in bytes."""
        self.state.require_database()
        if restores.is_waiting(self.state):
            return 0  # The pins that the database has lost may yet come back.
        before = time.time() - KEPT_FOR
        expired = "is_withdrawn=1 AND at<? AND body IS NOT NULL"
        if self.state.read(f"SELECT 1 FROM team_pins WHERE {expired}", before):
            self.state.write(f"UPDATE team_pins SET body=NULL WHERE {expired}", before)
        with self._errors():
            return self._objects.remove_unused(self._hashes_in_use(or_withdrawn=True), before)

    def _is_one_of(self, root: CID, hashes: Collection[str]) -> bool:
        archive = self._archives.published_as(root)
        return archive is not None and archive.sha256 in hashes

    def _describe(self, root: CID, uploaded: Collection[str]) -> PinnedContent:
        """Find all that is below a root, and upload the blocks that are outside of archives."""
        found: dict[str, Archive] = {}
        aliases: dict[CID, Archive] = {}
        left_out: set[bytes] = set()

        def leave_out_if_archive(cid: CID) -> None:
            if archive := self._archives.published_as(cid):
                found[archive.sha256] = archive
                left_out.add(cid.multihash)
                if cid.to_v1() != archive.profile:
                    aliases[cid] = archive

        leave_out_if_archive(root)
        is_single_file, blocks = bool(found), None
        if aliases or not is_single_file:
            with tempfile.TemporaryDirectory(prefix="pin-", dir=self._cache.scratch) as folder:
                path = Path(folder, "blocks.car")
                with path.open("w+b") as file:
                    file.write(car.header([root]))
                    for block in walk(ArchiveBlockstore(self._archives), root, left_out):
                        file.write(car.section(block))
                        for child in children(block.cid, block.data):
                            leave_out_if_archive(child)
                    # With these, other servers can give a file the CID that it has here.
                    for cid, archive in aliases.items():
                        file.writelines(map(car.section, self._archives.nodes_of(archive, cid)))
                    file.seek(0)
                    blocks = hashlib.file_digest(file, "sha256").hexdigest(), file.tell()
                self._objects.add_blocks(path, blocks[0])
        if any(sha256 in uploaded for sha256 in found):
            raise NotInStore(f"{root} has uploaded packages, and cannot be pinned for the team")
        files = (
            PinnedFile(
                sha256,
                archive.filename,
                archive.size,
                is_for_owner=sha256 in self._owner_files,
                is_for_readers=sha256 in self._reader_files,
                origins=tuple(
                    origins_of(self._databases.catalog, sha256, with_pages=is_single_file)
                ),
                aliases=tuple(str(cid) for cid, of in aliases.items() if of.sha256 == sha256),
            )
            for sha256, archive in sorted(found.items())
        )
        mark = self._databases.home.upstream_credentials_mark
        return PinnedContent(tuple(files), blocks, has_needed_credentials=mark.exists())

    def _upload(self, file: PinnedFile) -> None:
        with self._archives.open(file.sha256).as_file() as path:
            if hash_of(path) != file.sha256:
                raise NotFound(f"the stored copy of {file.filename} is damaged")
            self._objects.add(path, file.sha256, file.filename)

    # From the team to this server

    def fetch(
        self,
        progress: ShowProgress = lambda *_: None,
        *,
        stop: Callable[[], bool] = lambda: False,
        is_to_check: Callable[[ContentPin], bool] = lambda _: False,
    ) -> list[PinFailure]:
        """Add the team's pins to this server, and remove those that were withdrawn.

        Of the pins that this server has already, those for which `is_to_check` are applied again,
        and what the bucket has lost of them is put back if possible.
        """
        wanted, failures = read_pins(self.state), []
        try:
            with ipfs_errors():
                own = set(self._archives.pins.except_automatic() if wanted else ())
        except DpipError as error:
            return [PinFailure(None, error)]
        for pin, (holds, _) in wanted.items():
            if stop():
                break
            try:
                with self._errors():
                    if not holds and pin in own:
                        self._remove(pin)
                    elif holds and (pin not in own or is_to_check(pin)):
                        self._fetch(pin, progress, stop, is_new=pin not in own)
            except DpipError as error:
                failures.append(PinFailure(pin, error))
        # If this fails, the next call tries again.
        with suppress(DpipError), self._errors():
            self._release_unpinned()
        return failures

    def _remove(self, pin: ContentPin) -> None:
        if self._archives.pins.names_of(pin.cid) == {pin.name}:
            # It may be a snapshot that was imported here, and removed on another server.
            note_removal(self._databases.catalog, str(pin.cid))
        self._archives.pins.remove(pin.cid, pin.name)

    def _fetch(
        self, pin: ContentPin, progress: ShowProgress, stop: Callable[[], bool], *, is_new: bool
    ) -> None:
        rows = self.state.read(
            "SELECT body FROM team_pins WHERE cid=? AND name=? AND is_withdrawn=0",
            str(pin.cid),
            pin.name,
        )
        if not rows:
            return  # It has just been withdrawn.
        content = msgspec.json.decode(rows[0][0], type=PinnedContent)
        self._mark_audience(content)
        missing = [file for file in content.files if is_new or not self._is_complete(file)]
        _for_each(lambda file: None if stop() else self._add_file(file), missing, progress)
        if stop():
            return
        for origin in (origin for file in content.files for origin in file.origins):
            add_origin(self._databases.catalog, origin)
        if content.blocks is not None and not is_new:
            if not self._objects.has_blocks(content.blocks[0]):
                self._describe(pin.cid, ())  # This uploads the same CAR file again.
        elif content.blocks is not None:
            with (
                self._objects.open_blocks(*content.blocks) as source,
                Batch(self._archives.store) as batch,
            ):
                for block in car.read(source):
                    batch.add(block)
        if is_new:
            self._require_blocks(pin.cid, content)
        self._archives.pins.add(pin.cid, pin.name)

    def _require_blocks(self, root: CID, content: PinnedContent) -> None:
        """Raise NotFound unless all that is below the root of a pin can be read here."""
        archives = self._archives
        files: list[Archive] = []
        for file in content.files:
            if archive := archives.find(file.sha256):
                files.append(archive)
                archives.standard_cid(archive)
                for alias in file.aliases:
                    archives.add_alias(archive, CID.parse(alias), archives.store)

        def read_all_but_files() -> None:
            cids = {cid.multihash for archive in files for cid in archives.cids(archive)}
            for _ in walk(archives.store, root, cids):
                pass

        try:
            read_all_but_files()
        except NotFound:
            # An older dpip has pinned wheels in the member layout, and named no aliases. If blocks
            # are still missing then, the bucket has left them out.
            for archive in files:
                archives.member_cid(archive)
            read_all_but_files()

    def _mark_audience(self, content: PinnedContent) -> None:
        """Give files their marks of privacy, before any of them is stored."""
        home = self._databases.home
        if content.has_needed_credentials:
            home.upstream_credentials_mark.touch()
        for file in content.files:
            # A file that is stored already keeps its audience, as after a download.
            if file.is_for_owner and not self._archives.has(file.sha256, file.filename):
                self._owner_files.add(file.sha256)
            if file.is_for_readers:
                self._reader_files.add(file.sha256)
        self._before_listing([file.sha256 for file in content.files if file.is_for_readers])
        self._owner_files.sync()
        self._reader_files.sync()

    def _is_complete(self, file: PinnedFile) -> bool:
        is_recorded = self._databases.catalog.archive(file.sha256) is not None
        return self._is_in_bucket(file) and is_recorded

    def _is_in_bucket(self, file: PinnedFile) -> bool:
        if not (is_there := self._objects.is_intact(file.sha256, file.filename, file.size)):
            self._objects.forget(file.sha256)
        return is_there

    def _add_file(self, file: PinnedFile) -> None:
        sha256, catalog = file.sha256, self._databases.catalog
        if not self._objects.adopt(sha256, file.filename, file.size, must_be_shared=False):
            self._objects.forget(sha256)
            # The bucket has lost it, or has damaged it. The cache may have another copy.
            if not (
                self._cache.find(sha256) or self._cache.adopt(sha256, file.filename, file.size)
            ):
                raise NotFound(f"the bucket has lost {file.filename}")
            self._archives.add(sha256, split=False)
            self._upload(file)
        archive = self._archives.add(sha256, split=False)
        record = ArchiveRecord(
            sha256, file.filename, file.size, str(archive.profile), "bucket", time.time()
        )
        catalog.put_archive(record).result()

    def _release_unpinned(self) -> None:
        """Move the files that no pin keeps any more to the cache, where they can be evicted."""
        listed = list(self._objects)
        in_use = self._hashes_in_use() if listed else set()
        for file in listed:
            if file.sha256 in in_use:
                continue
            sha256, filename, cache = file.sha256, file.filename, self._cache
            if not (cache.find(sha256) or cache.adopt(sha256, filename, file.size)):
                try:
                    with file.as_file() as path:
                        put_copy(cache, NewFile(path, sha256, filename))
                except FileNotFoundError:
                    # `dpip store gc` has deleted it while this server was stopped.
                    self._archives.remove(sha256)
                    self._databases.catalog.drop_archive(sha256).result()
            self._objects.forget(sha256)

    def _hashes_in_use(self, *, or_withdrawn: bool = False) -> set[str]:
        query = "SELECT body FROM team_pins WHERE body IS NOT NULL AND is_withdrawn<=?"
        rows = self.state.read(query, int(or_withdrawn))
        return set().union(
            *(msgspec.json.decode(body, type=PinnedContent).hashes for (body,) in rows)
        )

    @contextmanager
    def _errors(self) -> Iterator[None]:
        with disk_errors(self._databases.home.root), ipfs_errors():
            try:
                yield
            except msgspec.DecodeError as error:
                raise NotFound(f"the description of a pin is damaged: {error}") from None
            except FileNotFoundError as error:
                raise NotFound(f"a file of the pin is lost: {error.strerror}") from None


def _for_each(
    transfer: Callable[[PinnedFile], object], files: Collection[PinnedFile], progress: ShowProgress
) -> None:
    total, sizes = sum(file.size for file in files), list[int]()

    def run(file: PinnedFile) -> None:
        transfer(file)
        sizes.append(file.size)
        progress(total, sum(sizes))

    in_parallel([partial(run, file) for file in files], AT_ONCE)
