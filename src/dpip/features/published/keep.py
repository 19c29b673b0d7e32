"""What a follower keeps of an index, so that others can install from it when the publisher is gone.

A follower stores the way to each project that it uses: the directories from the root down, its
pages, and the metadata files. The archives are in the store anyway. One that the publisher has cut
into other blocks, as `ipfs add -r` does by default, gets that CID as an alias. So the follower's
gateway serves the publisher's own root, under the publisher's signature.

The root has a partial pin, `followed NAME`, which keeps these blocks but no archive: the size limit
applies to archives as before. There is no list of the projects in use. They are those whose
directory is stored below a pinned root. When a new head arrives, those that differ are fetched
below its root, and only then is the old one released. Equal CIDs say which parts of the two roots
need no visit, so an update costs what has changed.

`dpip index use --keep` stores everything, under an ordinary pin, `kept NAME`.
"""

from __future__ import annotations

import contextlib
import logging
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.files.archive_metadata import NotAWheel, read_wheel_metadata
from dpip.features.published.fetch_dag import fetch_dag
from dpip.features.published.indexes import Subscription
from dpip.features.published.project_page import find_project, read_page, resolve_url
from dpip.features.published.tree import (
    CONFIDENTIAL,
    FILE_LIST,
    JSON_PAGE,
    MAX_PAGE,
    PAGE,
    SEED_LIST,
    put_file,
)
from dpip.ipfs import MemoryBlockstore, ObservedBlockstore, unixfs
from dpip.ipfs.disk import PARTIAL
from dpip.ipfs.errors import (
    InvalidBlock,
    InvalidPath,
    IpfsError,
    LimitExceeded,
    NoLink,
    OtherContent,
    Unavailable,
    Unwritable,
)
from dpip.ipfs.remote import in_thread
from dpip.ipfs.unixfs import Kind
from dpip.store.archives.pin_names import WHOLE, is_import_pin

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.ipfs import CID, Block, Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.ipfs.remote import FetchingBlockstore
    from dpip.simple.model import File

log = logging.getLogger(__name__)
_KEEPING = {"cause": "keeping an index"}


class Replicator:
    """Keeps one followed index. Thread-safe. Methods raise IpfsError.

    `source` reads from the home's `archives`, else from the network. With `split`, an archive that
    gets its CID here is also split into chunks, as maintenance would do. `public_hash` gets the
    name of a project and a file on its page, and returns the file's SHA-256; None if that is not
    known, or if the file is private here.
    """

    def __init__(
        self,
        label: str,
        archives: Archives,
        source: FetchingBlockstore,
        *,
        split: bool = False,
        public_hash: Callable[[str, File], str | None] = lambda _, file: file.sha256,
    ) -> None:
        self._label = label
        self._archives = archives
        self._pins = archives.pins
        self._source = source
        self._split = split
        self._public_hash = public_hash
        self.blocks: Blockstore = ObservedBlockstore(source, self._store)
        """Like `source`, but what is read is stored. Not for the content of archives."""
        self.newly_used: set[str] = set()
        """Projects whose pages were read since the last `keep_files` of them."""

    def keep_way(self, root: CID, name: str) -> CID:
        """Store the way to a project's directory, and return that. Raises NoLink without one."""
        # First the pin, or garbage collection could delete the blocks as they are stored.
        self.hold(root)
        return find_project(self.blocks, root, name)

    def keep_pages(self, root: CID, name: str) -> None:
        """Store the way to a project, and its pages. Raises NoLink if there is no such project."""
        folder = self.keep_way(root, name)
        html = in_thread(partial(self._keep_file, folder, PAGE))
        has_json = self._keep_file(folder, JSON_PAGE)
        # Beside a JSON page, only plain pip needs this one, so the node does without it.
        with contextlib.suppress(IpfsError) if has_json else contextlib.nullcontext():
            html.result()
        self.newly_used.add(name)

    def keep_files(self, root: CID, name: str) -> None:
        """Make a project's stored archives available by their CIDs, with their metadata files."""
        self.newly_used.discard(name)
        # A new root may lack the project or have an invalid page. Then there is nothing to keep.
        with contextlib.suppress(NoLink, InvalidPath, DpipError):
            # Each archive once: a page can list it any number of times, each with other metadata.
            listed = read_page(self.blocks, root, name).files
            for sha256, file in {self._public_hash(name, file): file for file in listed}.items():
                if sha256:
                    with contextlib.suppress(NoLink):
                        self._keep_archive(file, sha256)

    def missing_file(self, root: CID, name: str) -> CID | None:
        """Return one of a project's archives that the home has in no form, or None."""
        archives = self._archives
        for file in reversed(read_page(self.blocks, root, name).files):
            if not (file.sha256 and archives.files.find(file.sha256, file.filename)):
                with contextlib.suppress(NoLink):
                    cid = resolve_url(self.blocks, file.url)
                    # Without the whole file, its blocks may still be here, as after `--keep`.
                    if not archives.store.has(cid):
                        return cid
        return None

    def follow(self, root: CID, stop: Callable[[], bool]) -> None:
        """Store all projects in use below `root`, and then release earlier roots."""
        self.hold(root)
        # Only a snapshot has these lists.
        self._keep_file(root, FILE_LIST)
        self._keep_file(root, SEED_LIST)
        done: set[str] = set()
        # Clients may begin to use further projects while this runs.
        while names := self._changed_projects(root) - done:
            for name in names:
                # The earlier roots stay pinned, so the next call still knows the projects.
                if stop():
                    return
                with contextlib.suppress(NoLink, InvalidPath):
                    self.keep_pages(root, name)
                self.keep_files(root, name)
            done |= names
        if self.roots() != [root]:
            self._pins.replace(PARTIAL + self._label, root)

    def keep_all(
        self,
        root: CID,
        stop: Callable[[], bool] = lambda: False,
        progress: Callable[[int, int], object] = lambda _, __: None,
    ) -> None:
        """Store the whole index at `root`, pin it, and release the state that was kept before."""
        before = self._pins.named(WHOLE + self._label)
        if before != [root]:
            # A partial pin protects what is fetched until all of it is here, also over a restart.
            self.hold(root)
            base = next(iter(before), None)
            if fetch_dag(
                self._archives, self._source.network, root, base, stop=stop, progress=progress
            ):
                self._pins.replace(WHOLE + self._label, root)

    def roots(self) -> list[CID]:
        """Return the roots below which something is kept."""
        return self._pins.named(PARTIAL + self._label)

    def is_in_use(self, root: CID, name: str) -> bool:
        """Return whether a project's directory is stored below a root. Asks no gateway."""
        store = self._archives.store
        with contextlib.suppress(IpfsError, DpipError):
            return store.has(find_project(store, root, name))
        return False

    def _changed_projects(self, root: CID) -> set[str]:
        """Return the projects in use below earlier roots that `root` may have in another state."""
        names: set[str] = set()
        for old in self.roots():
            names.update(_changed_entries(self._archives.store, old, self.blocks, root))
        # These are in the root directory beside the projects.
        return names - {PAGE, FILE_LIST, SEED_LIST, CONFIDENTIAL}

    def _store(self, block: Block) -> None:
        """Store a block that was read. A full disk is no error for the reader."""
        with _unless_unwritable():
            if not self._source.local.has(block.cid):
                self._archives.store.put([block])

    def hold(self, root: CID) -> None:
        """Give a root a partial pin, which keeps the blocks below it that are stored."""
        with _unless_unwritable():
            if root not in self.roots():
                self._pins.add(root, PARTIAL + self._label)

    def _keep_file(self, folder: CID, filename: str) -> bytes:
        """Store and return a small file; nothing if there is none, or if it is too large."""
        with contextlib.suppress(NoLink):
            return self.keep_content(unixfs.resolve(self.blocks, folder, [filename]).cid)
        return b""

    def keep_content(self, cid: CID) -> bytes:
        """Store and return a small file; nothing if it is too large."""
        is_small = unixfs.size(self.blocks, cid) <= MAX_PAGE
        return b"".join(self._source.read_file(cid, sink=self._store)) if is_small else b""

    def _keep_archive(self, file: File, sha256: str) -> None:
        """If the home has an archive, store what others need to get it from this node's gateway."""
        archives = self._archives
        whole = archives.files.find(sha256, file.filename)
        archive = archives.find(sha256)
        if archive is None:
            if whole is None:
                # Nobody here has used this file, and archives are not fetched just to keep them.
                return
            archive = archives.add(sha256, split=self._split)
        # Reading through `self.blocks` stores the way to the file.
        cid = resolve_url(self.blocks, file.url)
        try:
            archives.add_alias(archive, cid, self._source)
        except (OtherContent, InvalidBlock, InvalidPath, LimitExceeded) as error:
            # Asking again would give the same, and the other files are still worth keeping.
            log.warning("cannot pass on %s: %s", file.filename, error, extra=_KEEPING)
        if file.core_metadata is None:
            return
        wanted = resolve_url(self.blocks, f"{file.url}.metadata")
        if whole is not None and not archives.store.has(wanted):
            # The publisher may be gone by now, and the wheel has the same bytes.
            with contextlib.suppress(NotAWheel, OSError):
                data = read_wheel_metadata(file.filename, whole)
                if put_file(MemoryBlockstore(), data).cid == wanted:
                    put_file(archives.store, data)
        self.keep_content(wanted)


def release_ended(
    archives: Archives, before: Iterable[str], after: Iterable[str], *, keeps_imports: bool = False
) -> bool:
    """Leave to garbage collection what a change of the setting `followed_indexes` has given up.

    Returns whether there was anything.
    """
    now = {one.label: one for one in map(Subscription.parse, after)}
    names = []
    for one in map(Subscription.parse, before):
        if one.label not in now:
            names += [WHOLE + one.label, PARTIAL + one.label]
            if one.root and not keeps_imports:
                imports = filter(is_import_pin, archives.pins.except_automatic())
                names += [pin.name for pin in imports if str(pin.cid) == one.root]
        elif one.keep and not now[one.label].keep:
            names.append(WHOLE + one.label)
    for name in names:
        archives.pins.clear(name)
    return bool(names)


def _changed_entries(store: Blockstore, old: CID, source: Blockstore, new: CID) -> Iterator[str]:
    """Yield the names in the directory `old` whose first block is stored, unless `new` has it too.

    Of `old` only stored shards are read. Their counterparts in `new` are read from `source`.
    """
    stack: list[tuple[CID, CID | None]] = [(old, new)]
    seen = set()
    while stack:
        cid, other = stack.pop()
        if cid in seen or cid == other:
            continue
        seen.add(cid)
        try:
            entry = unixfs.load(store, cid)
        except IpfsError:
            continue
        counterpart = None if other is None else unixfs.load(source, other)
        is_alike = counterpart is not None and counterpart.kind is entry.kind
        now = (
            {link.name: link.cid for link in counterpart.links} if counterpart and is_alike else {}
        )
        # A large directory is a tree of shards (HAMT). There, the name of each link begins with
        # the number of a slot: "3Fflask" is an entry, and "3F" alone a further shard.
        prefix = unixfs.prefix_length(entry) if entry.kind is Kind.HAMT else 0
        for link in entry.links:
            if now.get(link.name) == link.cid:
                continue
            if (name := link.name[prefix:]) and store.has(link.cid):
                yield name
            elif prefix and not name:
                stack.append((link.cid, now.get(link.name)))


@contextlib.contextmanager
def _unless_unwritable() -> Iterator[None]:
    """Only log that the store is full or busy: keeping is for others, and must fail no install."""
    try:
        yield
    except (Unwritable, Unavailable) as error:
        log.warning("cannot keep a followed index: %s", error, extra=_KEEPING)
