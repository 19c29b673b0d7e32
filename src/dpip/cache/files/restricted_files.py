"""Which files and blocks are private: those of projects that do not come from the public index.

A project is private if it was uploaded here, or if the routing table gives it another source than
the default one. `cache/exits.py` says who may have them.

`PrivateFiles.is_private` is the one answer to whether a hash may be public: for the node, and for
the commands that publish. A node holds the keys of private files in memory, so a public file costs
no query; a command looks up the few that it needs. Such a key is only a candidate, because a public
index may have the same file: for candidates the catalog decides.

A file has one of two restrictions, or none:

1. OWNER_ONLY: files that the owner's tools have got from another index than upstream or the
   public one (`store/archives/owner_files.py`).
2. PRIVATE: the files of private projects, unless a public index has sent the same bytes
   (`PublicCopies`).

Hashes are no secret, because lock files are published. So neither knowing a hash nor listing it on
a page proves anything. The same holds for blocks: the CID of a small file is its SHA-256, and
whoever guesses a short member of an archive, such as a file with a password, knows the CID of that
block. So private files are never split into chunks (`is_private_archive`). `HiddenParts` is for
those that were split before they became private.
"""

from __future__ import annotations

import asyncio
import hashlib
import threading
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.packages.hashes import is_sha256
from dpip.cache.exits import Recipient, Restriction, may_leave
from dpip.ipfs import CID, DAG_PB, RAW
from dpip.ipfs.disk import RestrictedBlockstore
from dpip.ipfs.errors import ContentMismatch, InvalidBlock, NotFound
from dpip.ipfs.unixfs import children, get
from dpip.simple.client import file_too_large
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import DEFAULT_SOURCE, Routes
from dpip.store.archives.content_store import StoreDamaged
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.archives.pin_names import is_foreign_pin
from dpip.store.catalog.file_records import FOUND_ON_DISK, PUBLIC_URLS

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from dpip.base.system.added_rows import Row
    from dpip.cache.protocols import FetcherOf
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archive, Archives
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.databases import Databases


_PUBLIC = "public "
"""Prefix of the catalog's marks for private files that are also on a public index."""
_END = "-~"
"""Appended to a prefix, sorts after every name that starts with the prefix and a hyphen."""
_SHA256 = bytes.fromhex("1220")
"""Prefix of a SHA-256 in a multihash: the code of the function, and the length."""


class HiddenParts:
    """Blocks of files that some clients must not read, unless another file has them too.

    Clients get such a block if they follow links from a recipe that this home has made, or from a
    root that its owner has pinned. Those that guess its CID, to find out what a hidden file
    contains, do not. Other links do not count: anybody can have a node with a guess stored.
    """

    def __init__(self) -> None:
        self._parts: set[int] = set()
        """Hashes of multihashes."""
        self._linked: set[int] = set()
        """The subset that a served node of this home links to."""
        self._own_nodes: set[CID] = set()
        """The nodes that such a node links to, which are therefore this home's too."""

    def __len__(self) -> int:
        return len(self._parts)

    def __contains__(self, cid: CID) -> bool:
        part = hash(cid.multihash)
        return part in self._parts and part not in self._linked

    def add_below(self, store: Blockstore, root: CID) -> None:
        """Add all blocks that a root links to, directly or not. After an error, it adds none."""
        nodes = [root]
        new: set[int] = set()
        while nodes:
            cid = nodes.pop()
            with suppress(NotFound):
                for child in children(cid, get(store, cid)):
                    part = hash(child.multihash)
                    # A raw block has no links, and a known one has been followed before.
                    if part not in self._parts and part not in new and child.codec != RAW:
                        nodes.append(child)
                    new.add(part)
        # Only now, or the next attempt would skip the blocks whose links this one has not followed.
        self._parts |= new

    def note_served(self, cid: CID, data: bytes, is_own_root: Callable[[CID], bool]) -> None:
        """Reveal the blocks that a served block links to, if this home has made it."""
        if not self._parts or cid.codec != DAG_PB:
            return
        if cid in self._own_nodes or is_own_root(cid):
            with suppress(InvalidBlock):
                links = children(cid, data)
                self._linked |= self._parts & {hash(child.multihash) for child in links}
                self._own_nodes.update(child for child in links if child.codec == DAG_PB)


class PrivateFiles:
    """The private files of a home. `is_private` returns whether a project is private.

    Several threads use it, but only scans take a lock. Everything else changes or copies a set in
    one step, which is atomic in CPython.
    """

    def __init__(
        self,
        databases: Databases,
        archives: Archives,
        is_private: Callable[[str], bool],
        owner_files: OwnerFiles,
        is_public_index: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._reader_files = ReaderFiles(databases.home.root)
        self.owner_files = owner_files
        """They are private too, and not even for readers."""
        self._catalog, self._state = databases.catalog, databases.state
        self._archives = archives
        self._is_private_project = is_private
        self._is_public_index = is_public_index
        """Knows the public index by its URL. What tools get from there is not only the owner's."""
        self._keys: set[str] = set()
        """Keys and SHA-256 hashes of the candidates."""
        self._roots: dict[bytes, str] = {}
        """Multihash of each root block of a candidate to its SHA-256, unless that is the same."""
        self._unscanned: list[str] = []
        """The keys that were added since the last `scan_blocks`."""
        self._scanned_owner_files: set[str] = set()
        self._last_scanned: Row | None = None
        self.parts = HiddenParts()
        """The blocks of all private files."""
        self.owner_parts = HiddenParts()
        """The blocks of the files that only the owner may read."""
        self._scanning = threading.Lock()
        self._table: frozenset[tuple[str, str]] = frozenset()
        """Routes whose files are in `_keys`, as ranges of names."""
        self._everything = False
        """Whether all projects are private, because the default source is not the public index."""
        self._load()

    def _load(self) -> None:
        self.add(self._reader_files)
        self.add(self._state.uploaded_hashes())

    @staticmethod
    def of(databases: Databases, archives: Archives) -> PrivateFiles:
        """Return the private files of a home for a command, by its present routes and uploads."""
        return _LookedUpFiles(databases, archives)

    def __bool__(self) -> bool:
        """Return whether there may be private files."""
        return bool(self._keys or self.owner_files) or self._everything

    def add(self, keys: Iterable[str]) -> None:
        """Add private files by key or SHA-256."""
        new = [key for key in keys if key not in self._keys]
        self._keys.update(new)
        self._unscanned.extend(new)

    def add_page(self, files: Iterable[FileRecord]) -> None:
        """Add the files of a private project's page. Must be called before the page is served."""
        self.add(key for file in files for key in (file.key, file.sha256) if key)

    async def mark(self, hashes: Collection[str]) -> None:
        """Add archives durably, before they are stored. Raises DiskFull and HomeNotWritable."""

        def write() -> None:
            for sha256 in hashes:
                self._reader_files.add(sha256)
            self._reader_files.sync()

        self.add(hashes)
        await asyncio.to_thread(write)

    def before_download(self, file: FileRecord) -> None:
        """Mark a file for the owner alone, so that nobody else can join or resume its download."""
        if file.sha256 is not None and not self._is_shared(file):
            self._mark_for_owner(file.sha256)

    async def before_storing(self, file: FileRecord, sha256: str) -> None:
        """Give a verified file the marks of its audience. Raises DiskFull and HomeNotWritable."""
        if not self._is_shared(file):
            self._mark_for_owner(sha256)
            await asyncio.to_thread(self.owner_files.sync)
            return
        # The page of a private project may not have had the hash. But whatever its name is here, a
        # file at a public URL is not that of a private project.
        if file.index_url != PUBLIC_URLS and self._is_private_project(file.project):
            await self.mark([sha256])
        self.owner_files.discard(sha256)

    def _is_shared(self, file: FileRecord) -> bool:
        return file.is_shareable or self._is_public_index(file.index_url)

    def _mark_for_owner(self, sha256: str) -> None:
        # What is stored already keeps its audience.
        if not self._catalog.is_stored(sha256):
            self.owner_files.add(sha256)

    def restore_marks(self) -> None:
        """Write deleted marks again. Raises DiskFull and HomeNotWritable."""
        self.owner_files.restore()
        self._reader_files.restore()

    def add_routes(self, routes: Routes) -> None:
        """Add the files of all projects that a routing table makes private.

        Costs one query per new route, independent of the size of the catalog.
        """
        # If the default source is private too, every file is a candidate without being listed.
        self._everything = routes.default != DEFAULT_SOURCE
        private = _private_routes(routes)
        names, stems = private.names, private.prefixes
        # A route for one name is (name, name). One for "acme-*" is ("acme", _END), which stands for
        # the names from "acme" to "acme-~".
        table = frozenset({*((name, name) for name in names), *((stem, _END) for stem in stems)})
        # Keys are never removed: the files of a route stay private after the route is gone.
        for first, last in table - self._table:
            until = last if last == first else first + _END
            self.add(self._catalog.file_keys(first, until))
            self.add(self._catalog.for_index(FOUND_ON_DISK).file_keys(first, until))
        self._table = table

    def is_private(self, key: str) -> bool:
        """Return whether the file with this key or SHA-256 is private."""
        is_candidate = self._has_key(key) or self._everything
        return key in self.owner_files or (is_candidate and not self._is_public(key))

    def restrictions(self, key: str) -> list[Restriction]:
        """Return the restriction of the file with this key or SHA-256, if it has one."""
        if not self.is_private(key):
            return []
        return [Restriction.OWNER_ONLY if key in self.owner_files else Restriction.PRIVATE]

    def hashes(self) -> set[str]:
        """Return the keys and hashes of all files that may be private."""
        return {*self._keys, *self.owner_files}

    def _has_key(self, key: str) -> bool:
        return key in self._keys or key in self._reader_files

    def blocks_for_indexes(self, archives: Archives) -> RestrictedBlockstore:
        """Return the store for others' indexes. They can link to any CID, and so publish it."""
        return _BlocksForIndexes(archives, self)

    def is_whole_file(self, cid: CID) -> bool:
        """Return whether a block is all of a private file, so that lock files have its hash."""
        key = cid.multihash.removeprefix(_SHA256).hex()
        return (self._has_key(key) or key in self.owner_files) and self.is_private(key)

    def is_owner_block(self, cid: CID) -> bool:
        """Return whether a block belongs only to files that only the owner may read."""
        return bool(self.owner_files) and (cid in self.owner_parts or self._is_owner_root(cid))

    def _is_owner_root(self, cid: CID) -> bool:
        # A small file is a single block.
        sha256 = self._file_at(cid) or cid.multihash.removeprefix(_SHA256).hex()
        return sha256 in self.owner_files

    def _file_at(self, cid: CID) -> str | None:
        """Return the SHA-256 of the candidate or the stored archive that has a block as a root."""
        if (sha256 := self._roots.get(cid.multihash)) is not None:
            return sha256
        # A small file is a single block.
        if (sha256 := cid.multihash.removeprefix(_SHA256).hex()) in self._keys:
            return sha256
        # `_roots` lacks aliases, which an archive can get at any time. And the store finds a block
        # by its hash, so a client can ask for a node as if it were raw.
        for codec in (DAG_PB, RAW):
            if archive := self._archives.published_as(CID.v1(codec, cid.multihash)):
                return archive.sha256
        return None

    def is_private_block(self, cid: CID) -> bool:
        """Return whether a block is known to belong only to private files."""
        if self.owner_files and self._is_owner_root(cid):
            return True
        sha256 = self._file_at(cid) if self else None
        if sha256 is not None:
            return self.is_private(sha256)
        # It is no root, but it may be a chunk. Public and private files can share those.
        return cid in self.parts

    def scan_blocks(self) -> None:
        """Find the blocks of private files that were added to the block store.

        After the first call, it looks only at new archives and at new private files, and reads the
        tree of each. Raises StoreDamaged if a tree is damaged.
        """
        with self._scanning:
            try:
                self._scan()
            except ContentMismatch as error:
                # Skipping the block would make the chunks below it public. Anybody may see this
                # message, so it does not give the CID.
                raise StoreDamaged("a block in the store is damaged") from error

    def _scan(self) -> None:
        added = self._archives.added_after(self._last_scanned)
        keys, owner_files = self._unscanned[:], set(self.owner_files)
        if added.rows is None:
            hashes = [*self._keys, *owner_files]
        else:
            # A file has no blocks until maintenance adds it.
            hashes = [x for _, x, _ in added.rows if x in self._keys or x in owner_files]
            hashes += [*keys, *(owner_files - self._scanned_owner_files)]
        for archive in self._archives.find_all(hashes):
            self._add_blocks_of(archive)
        # Last, so that the next scan tries again if a tree could not be read.
        del self._unscanned[: len(keys)]
        self._last_scanned, self._scanned_owner_files = added.last, owner_files

    def _add_blocks_of(self, archive: Archive) -> None:
        sha256 = archive.sha256
        for root in filter(None, (archive.root, archive.profile, archive.recipe)):
            if root.multihash != _SHA256 + bytes.fromhex(sha256):
                self._roots[root.multihash] = sha256
        if archive.recipe is not None:
            self.parts.add_below(self._archives.store, archive.recipe)
            if sha256 in self.owner_files:
                self.owner_parts.add_below(self._archives.store, archive.recipe)

    def public_listing(self, key: str) -> FileRecord | None:
        """Return a file as a public page lists it, or None."""
        # Only a page counts. The record of a file may be from a former route, or from the pin of
        # another server, and then has the URL of a company's index, which would send the file.
        files = self._catalog.listed_with_key(key)
        return next(filter(self._is_on_public_page, files), None)

    def _is_on_public_page(self, file: FileRecord) -> bool:
        # A name that was private until lately still has the page of its former source.
        page = self._catalog.page_record(file.project)
        is_listed = self._catalog.tombstone(file) is None
        is_of_upstream = page is not None and page.source == DEFAULT_SOURCE
        return is_listed and is_of_upstream and not self._is_private_project(file.project)

    def any_listing(self, key: str) -> FileRecord | None:
        """Return a file as a page of the node's own index lists it, or None."""
        return self.public_listing(key) or next(iter(self._catalog.files_with_key(key)), None)

    async def mark_public(self, key: str) -> None:
        """Remember that a public index has the content of a file."""
        await asyncio.wrap_future(self._catalog.set_mark(_PUBLIC + key, ""))

    def _is_public(self, key: str) -> bool:
        """Return whether a candidate is public after all."""
        files = self._catalog.files_with_key(key)
        public = [not self._is_private_project(file.project) for file in files]
        # It is a candidate only because the default source is private, and its project is one of
        # the exceptions that are routed to the public index.
        if public and all(public) and not self._has_key(key):
            return True
        # A public page may list any hash. That counts only once `PublicCopies` has downloaded the
        # file from there.
        return any(public) and self._catalog.get_mark(_PUBLIC + key) is not None


def _private_routes(routes: Routes) -> Routes:
    """Return the routes whose files are candidates, also those of a public name below a prefix.

    Such a name may have been private until lately, and still have the page of its former source.
    """
    names = {name: source for name, source in routes.names.items() if source != DEFAULT_SOURCE}
    stems = {stem: source for stem, source in routes.prefixes.items() if source != DEFAULT_SOURCE}
    return Routes(names, stems)


class _LookedUpFiles(PrivateFiles):
    """Looks each key up, until somebody needs them all. The answers are the same either way."""

    def __init__(self, databases: Databases, archives: Archives) -> None:
        routes = self._routes = databases.routes()
        owner_files = OwnerFiles(databases.home.root)
        super().__init__(
            databases, archives, lambda name: routes.source_of(name) != DEFAULT_SOURCE, owner_files
        )
        self._everything = routes.default != DEFAULT_SOURCE
        self._private_routes = _private_routes(routes)
        self._is_loaded = False

    def _load(self) -> None:
        """Leave it to `_load_all`."""

    def _load_all(self) -> None:
        if not self._is_loaded:
            super()._load()
            self.add_routes(self._routes)
            self._is_loaded = True

    def __bool__(self) -> bool:
        self._load_all()
        return super().__bool__()

    def hashes(self) -> set[str]:
        self._load_all()
        return super().hashes()

    def _scan(self) -> None:
        self._load_all()
        super()._scan()

    def _file_at(self, cid: CID) -> str | None:
        self._load_all()
        return super()._file_at(cid)

    def _has_key(self, key: str) -> bool:
        return super()._has_key(key) or (not self._is_loaded and self._look_up(key))

    def _look_up(self, key: str) -> bool:
        catalogs = self._catalog, self._catalog.for_index(FOUND_ON_DISK)
        files = (file for catalog in catalogs for file in catalog.files_with_hash(key))
        return self._state.was_uploaded(key) or any(
            self._private_routes.source_of(file.project) != DEFAULT_SOURCE for file in files
        )


class _Blocks(RestrictedBlockstore):
    _recipient: Recipient

    def __init__(self, archives: Archives, files: PrivateFiles) -> None:
        super().__init__(archives)
        self._private_files = files

    def hides_archive(self, sha256: str) -> bool:
        return not may_leave(self._recipient, self._private_files.restrictions(sha256))

    def _is_own_root(self, cid: CID) -> bool:
        """Return whether a node is a recipe that this home has made, or its owner has pinned."""
        if self.archives.with_recipe(cid) is not None:
            return True
        return any(not is_foreign_pin(name) for name in self.archives.pins.names_of(cid))


class PublicBlocks(_Blocks):
    """The blocks that everybody may read."""

    _recipient = Recipient.STRANGER

    def hides_block(self, cid: CID) -> bool:
        """Return whether only private files are known to have a block."""
        return self._private_files.is_private_block(cid)

    def note_served(self, cid: CID, data: bytes) -> None:
        """Release the chunks that a public block links to."""
        self._private_files.parts.note_served(cid, data, self._is_own_root)


class ReaderBlocks(_Blocks):
    """All blocks but those of the files that only the owner may read."""

    _recipient = Recipient.READER

    def hides_block(self, cid: CID) -> bool:
        """Return whether only such files are known to have a block."""
        return self._private_files.is_owner_block(cid)

    def note_served(self, cid: CID, data: bytes) -> None:
        """Release the chunks that a block for readers links to."""
        self._private_files.owner_parts.note_served(cid, data, self._is_own_root)


class _BlocksForIndexes(_Blocks):
    _recipient = Recipient.CARRIER

    def hides_block(self, cid: CID) -> bool:
        return self._private_files.is_whole_file(cid)


class PublicCopies:
    """Checks whether a private file is also on a public index, by downloading it from there.

    Any index can list any hash, and lock files contain the hashes of private files. So a private
    file only becomes public if it can be downloaded from the public index that lists it.

    Files larger than the setting `max_file_size` stay private.
    """

    def __init__(self, files: PrivateFiles, fetcher_of: FetcherOf, settings: Settings) -> None:
        self._private_files = files
        self._fetcher_of = fetcher_of
        self._settings = settings
        self._downloads: dict[str, asyncio.Task[None]] = {}

    async def is_public(self, key: str) -> bool:
        """Return whether a private file is also public. Raises the errors of the download."""
        if not await self._has_copy(key, self._private_files.public_listing(key)):
            return False
        await self._private_files.mark_public(key)
        return True

    async def release(self, key: str) -> bool:
        """Return whether the node's own index has a file of the owner too, and unmark it if so."""
        return await self._has_copy(key, self._private_files.any_listing(key))

    async def _has_copy(self, key: str, record: FileRecord | None) -> bool:
        # Files of a subscribed IPFS index may come from our own blocks, which proves nothing.
        is_remote = record is not None and record.url.startswith(("https://", "http://"))
        if record is None or not is_remote or self._settings.offline or not is_sha256(key):
            return False
        download = self._downloads.get(key)
        if download is None:
            download = self._downloads[key] = asyncio.create_task(self._download(record))
            download.add_done_callback(lambda _: self._downloads.pop(key))
        # Requests share the download, so one that is cancelled must not cancel it.
        await asyncio.shield(download)
        return True

    async def _download(self, record: FileRecord) -> None:
        digest, size = hashlib.sha256(), 0
        async with self._fetcher_of(record.project).open_file(record.url) as stream:
            async for chunk in stream.chunks:
                digest.update(chunk)
                size += len(chunk)
                if size > self._settings.max_file_size:
                    raise file_too_large(record.filename, self._settings.max_file_size)
        if digest.hexdigest() != record.key:
            raise UpstreamInvalid(f"{record.filename}: the SHA-256 differs from the index")
        # A source of the node's own index has sent the bytes, so they are not the owner's alone.
        self._private_files.owner_files.discard(record.key)
