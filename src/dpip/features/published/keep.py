"""What a follower keeps of an index, so that others can install from it when the publisher is gone.

A follower stores the way to each project that it uses: the directories from the root down, its
pages, and the metadata files. The archives are in the store anyway, and have the same CID in every
home. So the follower's gateway serves the publisher's own root, under the publisher's signature.

The root has a partial pin, `followed NAME`, which keeps these blocks but no archive: the size limit
applies to archives as before. There is no list of the projects in use. They are those whose
directory is stored below a pinned root. When a new head arrives, they are fetched below its root,
and only then is the old one released.

`dpip index use --keep` stores everything, under an ordinary pin, `kept NAME`.
"""

from __future__ import annotations

import contextlib
import logging
import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.files.archive_metadata import NotAWheel, read_wheel_metadata
from dpip.features.published.indexes import Subscription
from dpip.features.published.project_page import find_project, read_page, resolve_url
from dpip.features.published.tree import FILE_LIST, JSON_PAGE, MAX_PAGE, PAGE, SEED_LIST, put_file
from dpip.ipfs import (
    CID,
    DAG_PB,
    Block,
    BudgetedBlockstore,
    MemoryBlockstore,
    ObservedBlockstore,
    inline,
    unixfs,
)
from dpip.ipfs.disk import PARTIAL, Batch
from dpip.ipfs.errors import (
    InvalidPath,
    IpfsError,
    LimitExceeded,
    NoLink,
    OutOfSpace,
    Unavailable,
    Unwritable,
)
from dpip.ipfs.unixfs import Kind, named_links
from dpip.store.archives.pin_names import IMPORTED, WHOLE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import ArchiveBlockstore, Archives
    from dpip.simple.model import File

log = logging.getLogger(__name__)
AT_ONCE = 8
"""Blocks that are fetched in parallel."""
SPARE = 256 * 2**20
"""Free bytes on the disk below which no more is fetched: an index can be of any size."""


class Replicator:
    """Keeps one followed index. Thread-safe. Methods raise IpfsError.

    `source` reads from the home, else from the `network`, which is None when offline. With
    `add_archives`, a stored archive gets its blocks at once; otherwise from the next maintenance,
    which also splits it into chunks.
    """

    def __init__(
        self,
        label: str,
        local: ArchiveBlockstore,
        source: Blockstore,
        network: Blockstore | None,
        *,
        add_archives: bool,
    ) -> None:
        self._label = label
        self._local = local
        self._archives = local.archives
        self._pins = local.archives.pins
        self._network = network
        self._add_archives = add_archives
        self.blocks: Blockstore = ObservedBlockstore(source, self._store)
        """Like `source`, but what is read is stored. Not for the content of archives."""

    def keep_way(self, root: CID, name: str) -> CID:
        """Store the way to a project's directory, and return that. Raises NoLink without one."""
        # First the pin, or garbage collection could delete the blocks as they are stored.
        self._hold(root)
        return find_project(self.blocks, root, name)

    def keep_pages(self, root: CID, name: str) -> None:
        """Store the way to a project, and its pages. Raises NoLink if there is no such project."""
        folder = self.keep_way(root, name)
        has_json = self._keep_file(folder, JSON_PAGE)
        # Beside a JSON page, only plain pip needs this one, so the node does without it.
        with contextlib.suppress(IpfsError) if has_json else contextlib.nullcontext():
            self._keep_file(folder, PAGE)

    def keep_files(self, root: CID, name: str) -> None:
        """Make a project's stored archives available by their CIDs, with their metadata files."""
        # A new root may lack the project or have an invalid page. Then there is nothing to keep.
        with contextlib.suppress(NoLink, InvalidPath, DpipError):
            for file in read_page(self.blocks, root, name).files:
                with contextlib.suppress(NoLink):
                    self._keep_archive(file)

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
        self._hold(root)
        # Only a snapshot has these lists.
        self._keep_file(root, FILE_LIST)
        self._keep_file(root, SEED_LIST)
        done: set[str] = set()
        # Clients may begin to use further projects while this runs.
        while names := self.projects() - done:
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
            self._hold(root)
            base = next(iter(before), None)
            if fetch_dag(self._archives, self._network, root, base, stop=stop, progress=progress):
                self._pins.replace(WHOLE + self._label, root)

    def roots(self) -> list[CID]:
        """Return the roots below which something is kept."""
        return self._pins.named(PARTIAL + self._label)

    def projects(self) -> set[str]:
        """Return the projects in use."""
        store = self._archives.store
        names = {name for root in self.roots() for name in _stored_entries(store, root)}
        # These are in the root directory beside the projects.
        return names - {PAGE, FILE_LIST, SEED_LIST}

    def _store(self, block: Block) -> None:
        """Store a block that was read. A full disk is no error for the reader."""
        with _unless_unwritable():
            if not self._local.has(block.cid):
                self._local.put([block])

    def _hold(self, root: CID) -> None:
        """Give a root a partial pin, which keeps the blocks below it that are stored."""
        with _unless_unwritable():
            if root not in self.roots():
                self._pins.add(root, PARTIAL + self._label)

    def _keep_file(self, folder: CID, filename: str) -> bytes:
        """Store and return a small file; nothing if there is none, or if it is too large."""
        with contextlib.suppress(NoLink):
            return self._keep_content(unixfs.resolve(self.blocks, folder, [filename]).cid)
        return b""

    def _keep_content(self, cid: CID) -> bytes:
        is_small = unixfs.size(self.blocks, cid) <= MAX_PAGE
        return b"".join(unixfs.read(self.blocks, cid)) if is_small else b""

    def _keep_archive(self, file: File) -> None:
        """If the home has an archive, store what others need to get it from this node's gateway."""
        archives, sha256 = self._archives, file.sha256 or ""
        whole = archives.files.find(sha256, file.filename) if sha256 else None
        if archives.find(sha256) is None:
            if whole is None:
                # Nobody here has used this file, and archives are not fetched just to keep them.
                return
            if self._add_archives:
                archives.add(sha256, split=False)
        # Reading through `self.blocks` stores the way to the file.
        resolve_url(self.blocks, file.url)
        if file.core_metadata is None:
            return
        wanted = resolve_url(self.blocks, f"{file.url}.metadata")
        if whole is not None and not archives.store.has(wanted):
            # The publisher may be gone by now, and the wheel has the same bytes.
            with contextlib.suppress(NotAWheel, OSError):
                data = read_wheel_metadata(file.filename, whole)
                if put_file(MemoryBlockstore(), data).cid == wanted:
                    put_file(archives.store, data)
        self._keep_content(wanted)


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
            names += [] if keeps_imports else [IMPORTED + one.label]
        elif one.keep and not now[one.label].keep:
            names.append(WHOLE + one.label)
    for name in names:
        archives.pins.clear(name)
    return bool(names)


def fetch_dag(
    archives: Archives,
    network: Blockstore | None,
    root: CID,
    base: CID | None = None,
    *,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[int, int], object] = lambda _, __: None,
) -> bool:
    """Store all blocks below `root` that the home lacks; return False if `stop` ended that.

    `base` is an earlier version that is stored completely: what it shares with `root` is skipped.
    `progress` gets the total bytes as the root states them, and those seen so far. What was fetched
    before an error stays, for the next try. Raises IpfsError.
    """
    store, seen, total, done = archives.store, set[CID](), 0, 0
    stack: list[tuple[CID, CID | None]] = [(root, base)]
    # Each new block is read once, but many of them may have the same large counterpart in `base`.
    old_blocks = BudgetedBlockstore(store)

    def read(cid: CID) -> tuple[bytes, bool]:
        # Leaves inside other archives do not count: those may be removed later, or be private.
        is_stored = inline(cid) is not None or store.has(cid)
        return unixfs.get(store if is_stored or network is None else network, cid), is_stored

    with ThreadPoolExecutor(AT_ONCE, "fetch") as threads, contextlib.ExitStack() as ending:
        batch = Batch(store)
        # Also after an error, so that the next try does not fetch the same blocks again.
        ending.callback(batch.flush)
        while stack and not stop():
            # The next blocks to read in parallel, each with its counterpart in `base`.
            step: dict[CID, CID | None] = {}
            while stack and len(step) < 2 * AT_ONCE:
                cid, old = stack.pop()
                if archive := archives.published_as(cid):
                    # The home has this archive, which has the same CID everywhere.
                    done += archive.size
                elif cid not in seen and cid != old:
                    # With the same CID as in `base`, all below it would be stored already.
                    seen.add(cid)
                    step[cid] = old
            for cid, (data, is_stored) in zip(step, threads.map(read, step), strict=True):
                if not is_stored:
                    _check_space(archives)
                    batch.add(Block(cid, data))
                # Also below a block that was stored: an earlier try may have ended there.
                old_blocks.budget.earn(len(data))
                stack += _pairs(old_blocks, cid, data, step[cid])
                # The first block is the root, whose links state the size of all the rest.
                total = total or _stated_size(cid, data)
                done += len(data)
            progress(total, min(done, total))
    return not stack


def _check_space(archives: Archives) -> None:
    space = shutil.disk_usage(archives.store.folder)
    # A small disk may never have SPARE bytes free, so there a tenth is enough.
    if space.free < min(SPARE, space.total // 10):
        raise OutOfSpace(f"the disk is nearly full: {space.free / 2**20:,.0f} MiB are free")


def _stated_size(cid: CID, data: bytes) -> int:
    links = named_links(data) if cid.codec == DAG_PB else ()
    return len(data) + sum(link.tsize for link in links)


def _pairs(
    store: Blockstore, cid: CID, data: bytes, old: CID | None
) -> Iterable[tuple[CID, CID | None]]:
    """Return the children of a block, each with the child of the same name in its old version."""
    # Only the links of dag-pb blocks have names by which they can be matched.
    if old is not None and cid.codec == old.codec == DAG_PB and store.has(old):
        # Without the old version, the walk only takes longer.
        with contextlib.suppress(LimitExceeded):
            before = {link.name: link.cid for link in named_links(store.get(old))}
            return [(link.cid, before.get(link.name)) for link in named_links(data)]
    return [(child, None) for child in unixfs.children(cid, data)]


def _stored_entries(store: Blockstore, root: CID) -> Iterator[str]:
    """Yield the names in a directory whose first block is stored, reading only stored shards."""
    stack, seen = [root], set[CID]()
    while stack:
        cid = stack.pop()
        if cid in seen:
            continue
        seen.add(cid)
        with contextlib.suppress(IpfsError):
            entry = unixfs.load(store, cid)
            # A large directory is a tree of shards (HAMT). There, the name of each link begins
            # with the number of a slot: "3Fflask" is an entry, and "3F" alone a further shard.
            prefix = unixfs.prefix_length(entry) if entry.kind is Kind.HAMT else 0
            for link in entry.links:
                name = link.name[prefix:]
                if name and store.has(link.cid):
                    yield name
                elif prefix and not name:
                    stack.append(link.cid)


@contextlib.contextmanager
def _unless_unwritable() -> Iterator[None]:
    """Only log that the store is full or busy: keeping is for others, and must fail no install."""
    try:
        yield
    except (Unwritable, Unavailable) as error:
        log.warning("cannot keep a followed index: %s", error, extra={"cause": "keeping an index"})
