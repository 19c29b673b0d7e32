"""Import a snapshot, or any other published index, from a CAR file.

Nothing in the home changes before everything is verified. `verified` reads each archive from the
file into the scratch folder, and checks all other blocks. Only then does `store_index` move the
archives in, as if they had been downloaded.

An index may have no path but those that its JSON pages list: `dpip snapshot show` prints that for
approval, while a tool that uses a gateway reads the HTML pages, and can ask for any path. Its
blocks can still carry bytes that no path leads to, as any archive can.

Blocks that the file lacks may be in the home (dpip's data directory): an *update* leaves out those
of an earlier snapshot, its *base*. A project whose directory is the same as in an imported base is
stored already, so its files are only hashed.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
import tempfile
import time
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DiskFull, DpipError
from dpip.base.git.sources import is_repository_archive
from dpip.base.system.names import inside
from dpip.features.published.tree import CONFIDENTIAL, JSON_PAGE, MAX_CARRIED_FILES, MAX_PAGE, PAGE
from dpip.features.snapshots.snapshot import SnapshotFile, root_files, seeds_of
from dpip.home import disk_errors
from dpip.ipfs import BudgetedBlockstore, ObservedBlockstore, WalkBudget, car, unixfs
from dpip.ipfs.errors import (
    Damaged,
    IpfsError,
    LimitExceeded,
    NotFound,
    OtherContent,
    Unavailable,
    Unwritable,
)
from dpip.ipfs.unixfs import walk
from dpip.simple.archive_metadata import read_metadata
from dpip.simple.codecs import decode_json_page, encode_html_page
from dpip.simple.filenames import is_safe_filename
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import UpstreamInvalid
from dpip.store.archives.pin_names import import_pin
from dpip.store.catalog.file_records import record_on_disk
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping
    from typing import BinaryIO

    from dpip.cache.files.restricted_files import PrivateFiles
    from dpip.features.snapshots.snapshot import ShowProgress
    from dpip.ipfs import CID, Block, Blockstore
    from dpip.ipfs.disk import Archives, ContentPin
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog


_ERRORS_OF_HOME = (Damaged, Unavailable, Unwritable)
"""The errors of the block store that say nothing about the snapshot."""


class BadSnapshot(DpipError):
    """A file with a snapshot is damaged or incomplete, or is not a snapshot."""

    slug = "bad-snapshot"
    side = "theirs"
    default_hint = "copy the file again; nothing was imported"


class MissingBlocks(BadSnapshot):
    """A part of a snapshot is not there. What is there may be sound."""


class _ListedFile(NamedTuple):
    """An archive on a page, with its CID and that of its metadata file."""

    file: SnapshotFile
    cid: CID
    metadata: CID | None


@dataclass(frozen=True, slots=True)
class VerifiedFile:
    """An archive of the index, its CID and its metadata's, and its copy in the scratch folder."""

    file: SnapshotFile
    cid: CID
    metadata: CID | None
    path: Path


@dataclass(frozen=True, slots=True)
class VerifiedIndex:
    """The verified content of a CAR file."""

    root: CID
    private_root: CID | None
    public: list[VerifiedFile]
    private: list[VerifiedFile]
    blocks: Blockstore
    is_whole: bool = True
    """False if the home has supplied blocks that the file lacks."""
    unchanged: Mapping[str, CID] = field(default_factory=dict)
    """The directories of the public projects that are as in the base, and so are not unpacked."""

    @property
    def files(self) -> list[SnapshotFile]:
        """All files, the public ones first."""
        return [verified.file for verified in (*self.public, *self.private)]

    @property
    def new_public(self) -> list[VerifiedFile]:
        """The public files of the projects that are not `unchanged`."""
        return [verified for verified in self.public if verified.file.project not in self.unchanged]

    def skipped_blocks(self) -> set[bytes]:
        """Return the multihashes of the `unchanged` directories."""
        return {directory.multihash for directory in self.unchanged.values()}


class NamedBase(NamedTuple):
    """The public root that an update names as its base, and the catalog that may have its files."""

    root: CID
    catalog: Catalog


class _KnownProject(NamedTuple):
    """A project that an earlier import has verified and stored."""

    directory: CID
    listed: list[_ListedFile]


@contextlib.contextmanager
def verified(
    path: Path,
    archives: Archives,
    private_files: PrivateFiles,
    progress: ShowProgress,
    base: NamedBase | None = None,
) -> Iterator[VerifiedIndex]:
    """Verify a CAR file, and unpack its archives into a folder that lasts for the `with` block.

    The home's private files do not stand in for missing blocks, because a file can name any hash.
    What the file shares with its `base` is only hashed again, if the home has imported that base.
    Raises BadSnapshot, DiskFull, HomeNotWritable, and OSError for the file.
    """
    scratch = archives.files.scratch
    from_home: set[CID] = set()
    stored = ObservedBlockstore(
        private_files.blocks_for_indexes(archives), lambda block: from_home.add(block.cid)
    )
    with path.open("rb") as source, contextlib.ExitStack() as stack:
        with disk_errors(scratch):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory("", "import-", scratch)))
        blocks = file_blocks(path, source, stored)
        known = _unchanged_projects(path, blocks, base, archives, private_files) if base else {}
        public = _in_scratch(folder, _listed_files(path, blocks, blocks.roots[0], known))
        private_root, private = None, []
        if len(blocks.roots) == 2:
            private_root = blocks.roots[1].to_v1()
            private = _in_scratch(folder, _listed_files(path, blocks, blocks.roots[1]))
        index = VerifiedIndex(
            blocks.roots[0].to_v1(),
            private_root,
            public,
            private,
            blocks,
            unchanged={name: project.directory for name, project in known.items()},
        )
        _unpack_all(path, index, folder, progress)
        with reading_part(path, "a page"):
            unpacked = {archive.cid.multihash for archive in (*public, *private)}
            unpacked |= index.skipped_blocks()
            # Reading the remaining blocks verifies them.
            for root in blocks.roots:
                for _ in walk(blocks, root, unpacked):
                    pass
        if blocks.damage is not None:
            raise BadSnapshot(f"{path} is damaged: {blocks.damage}")
        yield replace(index, is_whole=not (from_home or known))


def _in_scratch(folder: Path, listing: list[_ListedFile]) -> list[VerifiedFile]:
    """Return the listed files with the paths to which they will be unpacked."""
    return [
        VerifiedFile(file, cid, metadata, inside(folder, f"{file.sha256}-{cid}"))
        for file, cid, metadata in listing
    ]


def _unchanged_projects(
    path: Path,
    blocks: car.FileBlockstore,
    base: NamedBase,
    archives: Archives,
    private_files: PrivateFiles,
) -> dict[str, _KnownProject]:
    """Return the public projects that are as in an imported base, and whose archives are intact."""
    # The base was imported if it has the pin of an import, whose name may have further parts.
    pin_names = archives.pins.names_of(base.root)
    if not any(name.startswith(import_pin(base.root).name) for name in pin_names):
        return {}
    budgeted = _with_one_budget(blocks)
    of_base = _root_entries(path, budgeted, base.root)
    projects = {}
    for name, directory in _projects_among(_root_entries(path, budgeted, blocks.roots[0])):
        if of_base.get(name) != directory:
            continue
        with reading_part(path, f"the page of {name}"):
            entries = _entries(budgeted, directory)
            page = _json_page(path, budgeted, name, entries)
        listed: list[_ListedFile] = []
        for file in page.files:
            sha256 = file.sha256 or ""
            size = _size_if_intact(archives, sha256, file.filename)
            is_recorded = base.catalog.is_stored(sha256)
            if size is None or not is_recorded or private_files.is_private(sha256):
                break
            metadata = entries.get(f"{file.filename}.metadata")
            stored = SnapshotFile(name, file.filename, sha256, size)
            listed.append(_ListedFile(stored, entries[file.filename], metadata))
        if len(listed) == len(page.files):
            projects[name] = _KnownProject(directory, listed)
    return projects


def _size_if_intact(archives: Archives, sha256: str, filename: str) -> int | None:
    """Return the size of a complete stored file; None if that is missing or damaged."""
    if archives.find(sha256) is None:  # It is not in the block store.
        return None
    whole = archives.files.find(sha256, filename)
    if whole is None:
        return None
    digest = hashlib.sha256()
    with contextlib.suppress(OSError), whole.open() as file:
        while data := file.read(2**20):
            digest.update(data)
    return whole.size if digest.hexdigest() == sha256 else None


def file_blocks(path: Path, source: BinaryIO, stored: Blockstore) -> car.FileBlockstore:
    """Return the blocks of a snapshot's open file, backed by `stored` ones. Raises BadSnapshot."""
    with _reading_header(path):
        blocks = car.FileBlockstore(source, stored)
    if len(blocks.roots) not in {1, 2}:
        raise BadSnapshot(f"{path} is not a snapshot: it has {len(blocks.roots)} roots", hint="")
    return blocks


def roots_of(path: Path) -> list[CID]:
    """Return the CIDs in the header of a CAR file, unverified. Raises BadSnapshot and OSError."""
    with path.open("rb") as source, _reading_header(path):
        roots = car.read(source).roots
    if not roots:
        raise BadSnapshot(f"{path} is not a snapshot: it has no root", hint="")
    return [root.to_v1() for root in roots]


def files_of(blocks: Blockstore, root: CID) -> list[SnapshotFile]:
    """Return the files that a snapshot lists, without reading them. Raises BadSnapshot."""
    return [listed.file for listed in _listed_files(root, blocks, root)]


def files_on_pages(path: Path | CID, blocks: Blockstore, root: CID) -> list[SnapshotFile]:
    """Return the files that a snapshot lists, from its directories and JSON pages alone.

    An import refuses the snapshot unless it has these files and hashes. Raises BadSnapshot.
    """
    blocks = _with_one_budget(blocks)
    files: list[SnapshotFile] = []
    for name, directory in _projects_among(_root_entries(path, blocks, root)):
        with reading_part(path, f"the page of {name}"):
            page = _json_page(path, blocks, name, _entries(blocks, directory))
        files += (
            SnapshotFile(name, file.filename, file.sha256 or "", file.size or 0)
            for file in page.files
        )
        _check_count(path, len(files))
    return files


@contextlib.contextmanager
def reading_part(path: Path | CID, part: str) -> Iterator[None]:
    """Turn the errors for bad content into BadSnapshot, which names the `part` that is read."""
    try:
        yield
    except NotFound:
        raise MissingBlocks(
            f"{path} is incomplete: {part} is missing",
            hint="copy the file again. If an earlier dpip has made it with --since, it is an update"
            " that does not name its base: import that snapshot first",
        ) from None
    except _ERRORS_OF_HOME:
        raise
    except (IpfsError, UpstreamInvalid) as error:
        raise BadSnapshot(f"{path} is damaged: {part}: {error}") from None


@contextlib.contextmanager
def _reading_header(path: Path) -> Iterator[None]:
    """Like `reading_part`, but a bad header may also mean that the file is no snapshot at all."""
    with reading_part(path, "its header"):
        try:
            yield
        except (NotFound, *_ERRORS_OF_HOME):
            raise
        except (IpfsError, UpstreamInvalid) as error:
            # The user may well have named the lock file that `dpip snapshot create` was given.
            raise BadSnapshot(
                f"{path} is not a snapshot, or its header is damaged: {error}",
                hint="name the file that `dpip snapshot create -o FILE` has written",
            ) from None


def _with_one_budget(blocks: Blockstore) -> BudgetedBlockstore:
    """Return a store that limits the work of all reads together. Only a new block allows more.

    Reading one file has such a limit anyway, but an index could list one costly file under 200,000
    names.
    """
    budget, seen = WalkBudget(), set[bytes]()

    def earn_if_new(block: Block) -> None:
        if block.cid.multihash not in seen:
            seen.add(block.cid.multihash)
            budget.earn(len(block.cid.raw) + len(block.data))

    return BudgetedBlockstore(ObservedBlockstore(blocks, earn_if_new), budget)


def _listed_files(
    path: Path | CID,
    blocks: Blockstore,
    root: CID,
    known: Mapping[str, _KnownProject] | None = None,
) -> list[_ListedFile]:
    """Return the files on the pages of an index, and check that it has no other files.

    The pages of the `known` projects are not read again. Errors name `path`.
    """
    blocks = _with_one_budget(blocks)
    entries = _root_entries(path, blocks, root)
    listed: list[_ListedFile] = []
    for name, directory in _projects_among(entries):
        if known and name in known:
            listed += known[name].listed
        else:
            listed += _files_of_project(path, blocks, name, directory)
        _check_count(path, len(listed))
    files = [entry.file for entry in listed]
    with reading_part(path, "the list of seed packages"):
        expected_in_root = root_files(
            files, seeds_of(blocks, root), is_confidential=CONFIDENTIAL in entries
        )
    _check_names(path, "", entries, {*expected_in_root, *(file.project for file in files)})
    for name in sorted(expected_in_root.keys() & entries.keys()):
        with reading_part(path, "a page"):
            _check_content(path, name, blocks, entries[name], expected_in_root[name])
    return listed


def _root_entries(path: Path | CID, blocks: Blockstore, root: CID) -> dict[str, CID]:
    """Return the entries of an index's root directory. Raises BadSnapshot if it is no index."""
    with reading_part(path, "the list of projects"):
        entries = _entries(blocks, root)
    if PAGE not in entries:
        raise BadSnapshot(f"{path} is not a snapshot", hint="use `dpip ipfs car import` for it")
    return entries


def _projects_among(entries: dict[str, CID]) -> Iterator[tuple[str, CID]]:
    """Yield the name and the directory of each project among the entries of a root."""
    for name, directory in entries.items():
        if is_valid_name(name) and normalize(name) == name:
            yield name, directory


def _check_count(path: Path | CID, files: int) -> None:
    if files > MAX_CARRIED_FILES:
        message = f"{path} has more than {MAX_CARRIED_FILES:,} files"
        raise BadSnapshot(message, hint="carry several smaller ones")


def _json_page(path: Path | CID, blocks: Blockstore, name: str, entries: dict[str, CID]) -> Project:
    """Return the checked JSON page of a project's directory. Call it in `reading_part`."""
    page = decode_json_page(b"".join(unixfs.read(blocks, _entry(entries, JSON_PAGE), 0, MAX_PAGE)))
    if page.status == QUARANTINED:
        # This status would block upstream's files too, and `dpip snapshot show` would not show it.
        raise _forged(path, f"the page of {name} says that the project is quarantined")
    if page.dropped:
        raise UpstreamInvalid("a file has an invalid hash")
    for file in page.files:
        if not file.sha256 or not is_safe_filename(file.filename):
            raise UpstreamInvalid(f"{file.filename!r} has an invalid name or no SHA-256")
        if file.url != file.filename:
            raise _forged(path, f"the link to {file.filename} leads elsewhere")
    return page


def _files_of_project(
    path: Path | CID, blocks: Blockstore, name: str, directory: CID
) -> Iterator[_ListedFile]:
    """Yield the files of a project, after checking that its directory matches its page."""
    with reading_part(path, f"the page of {name}"):
        entries = _entries(blocks, directory)
        page, as_html = _json_page(path, blocks, name, entries), _entry(entries, PAGE)
        # The HTML is compared byte by byte, because each tool finds other links in odd HTML.
        _check_content(path, f"{name}/{PAGE}", blocks, as_html, encode_html_page(page))
    names = {file.filename for file in page.files}
    names |= {f"{filename}.metadata" for filename in names if filename.endswith(".whl")}
    _check_names(path, f"{name}/", entries, {PAGE, JSON_PAGE, *names})
    for file in page.files:
        with reading_part(path, file.filename):
            cid, sha256 = _entry(entries, file.filename), file.sha256 or ""
            listed = SnapshotFile(name, file.filename, sha256, unixfs.size(blocks, cid))
            if (metadata := entries.get(f"{file.filename}.metadata")) is not None:
                # Called only to raise an error for a directory, which could hide further files.
                unixfs.size(blocks, metadata)
        yield _ListedFile(listed, cid, metadata)


def _entries(blocks: Blockstore, cid: CID) -> dict[str, CID]:
    """Return the entries of a directory by name; none for a file."""
    entry = unixfs.load(blocks, cid)
    if entry.is_file:
        return {}
    links = list(islice(unixfs.entries(blocks, entry), MAX_CARRIED_FILES + 1))
    if len(links) > MAX_CARRIED_FILES:
        raise UpstreamInvalid(f"it has more than {MAX_CARRIED_FILES:,} files")
    entries = {link.name: link.cid for link in links}
    if len(entries) < len(links):
        # Only one entry of that name would be checked, and a gateway might serve the other.
        raise UpstreamInvalid("its directory has a name twice")
    return entries


def _entry(entries: dict[str, CID], name: str) -> CID:
    if name not in entries:
        raise UpstreamInvalid(f"its directory has no {name!r}")
    return entries[name]


def _check_names(path: Path | CID, folder: str, names: Collection[str], listed: set[str]) -> None:
    """Raise BadSnapshot if a folder has any of its `names` without a page listing it."""
    if others := set(names) - listed:
        raise _forged(path, f"it has {folder + min(others)[:200]!r}, which no page lists")


def _check_content(
    path: Path | CID, name: str, blocks: Blockstore, cid: CID, expected: bytes
) -> None:
    """Raise BadSnapshot unless a file of the snapshot has exactly the `expected` bytes."""
    if b"".join(unixfs.read(blocks, cid, 0, len(expected) + 1)) != expected:
        raise _forged(path, f"{name} does not match the files that it describes")


def _forged(path: Path | CID, reason: str) -> BadSnapshot:
    """Return the error for intact blocks that dpip would not have written: no copy helps."""
    return BadSnapshot(
        f"{path} is refused: {reason}", hint="it may be forged; ask its maker for a new one"
    )


def _unpack_all(path: Path, index: VerifiedIndex, folder: Path, progress: ShowProgress) -> None:
    """Write the new archives to the scratch folder, and check their hashes and metadata."""
    new_archives = [*index.new_public, *index.private]
    total, done = sum(archive.file.size for archive in new_archives), 0
    if total > shutil.disk_usage(folder).free:
        raise DiskFull(f"no space left in {folder.parent} for the {total / 1e6:.1f} MB of {path}")
    blocks = _with_one_budget(index.blocks)
    for archive in new_archives:
        digest = hashlib.sha256()
        with reading_part(path, archive.file.filename), archive.path.open("wb") as target:
            for piece in unixfs.read(blocks, archive.cid):
                blocks.budget.earn(len(piece))
                digest.update(piece)
                with disk_errors(folder):
                    done += target.write(piece)
                progress(total, done)
            if digest.hexdigest() != archive.file.sha256:
                raise UpstreamInvalid("its SHA-256 differs from that on its page")
        # Installers take the dependencies from the metadata file, and not from the wheel.
        if archive.metadata is not None:
            metadata = read_metadata(archive.path, archive.file.filename)
            name = f"{archive.file.project}/{archive.file.filename}.metadata"
            with reading_part(path, name):
                _check_content(path, name, blocks, archive.metadata, metadata)
            blocks.budget.earn(len(metadata))


def _store_archive(archives: Archives, catalog: Catalog, archive: VerifiedFile) -> None:
    """Move a verified archive into the home. Raises DiskFull and HomeNotWritable."""
    file = archive.file
    if archive.path.exists():  # It is gone if the same content was stored under another name.
        with disk_errors(archive.path):
            archives.files.put(archive.path, file.sha256, file.filename)
    record = ArchiveRecord(
        sha256=file.sha256,
        filename=file.filename,
        size=file.size,
        cid=None,
        origin="snapshot",
        stored_at=time.time(),
    )
    # The archive of a git repository gets a file record too, so that it is found without a page.
    is_repository = is_repository_archive(file.project, file.filename)
    unlisted = record_on_disk(file.sha256, file.filename) if is_repository else None
    catalog.put_archive(record, unlisted, is_from_url=False).result()


def store_index(
    archives: Archives,
    catalog: Catalog,
    index: VerifiedIndex,
    pin: ContentPin,
    progress: ShowProgress,
) -> None:
    """Store and pin the public index of a CAR file. Raises the errors of the content store."""
    new = index.new_public
    stored = index.skipped_blocks()  # The blocks that the last step need not copy.
    total, done = sum(verified.file.size for verified in new), 0
    archives.claims.add(verified.file.filename for verified in index.public)
    for verified in new:
        progress(total, done)
        _store_archive(archives, catalog, verified)
        archive = archives.add(verified.file.sha256, split=False)
        # Make the stored file readable under its CID in the index, in place of copying its blocks.
        with contextlib.suppress(OtherContent, LimitExceeded):
            archives.add_alias(archive, verified.cid, index.blocks)
            stored.add(verified.cid.multihash)
        done += verified.file.size
    # Copy all other blocks: the pages, and those of the archives for which `add_alias` has failed.
    archives.store.put(walk(index.blocks, index.root, stored))
    archives.pins.add(index.root, pin.name)
