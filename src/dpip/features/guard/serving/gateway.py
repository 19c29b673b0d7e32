"""Applies the guard to the archives that leave a node as IPFS blocks, through its gateway.

"Block" has two meanings: a rule against a package, and a piece of content in IPFS. Here, the second
is called a *CID*, or a *chunk* if it is below the root of an archive.

A request for a CID names no package, so the CIDs of blocked archives are worked out beforehand:

1. `_ArchiveFinder` lists the blocked archives that the node may have, also those below a pin.
   Only projects that have changed are searched again: see `suspects.py`.
2. `_HiddenCids` has their roots and all chunks below these. It is made anew if that list changes.
3. `BlockedContent` repeats both before a request, and `GuardedBlockstore` asks it for each CID.
"""

from __future__ import annotations

import asyncio
import contextlib
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.packages.hashes import is_sha256
from dpip.features.guard.rules import ContentBlocked, NoticeKind
from dpip.features.guard.serving.linked_files import LinkedFiles
from dpip.features.guard.serving.suspects import Suspect, suspects_of
from dpip.ipfs import CID, DAG_PB, RAW
from dpip.ipfs.disk import PARTIAL, ArchiveBlockstore
from dpip.ipfs.errors import InvalidBlock, InvalidCid, NotFound
from dpip.ipfs.unixfs import children, get
from dpip.store.archives.pin_names import PUBLISHED

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import RuleEntry
    from dpip.features.guard.serving.linked_files import LinkedFile
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives


class _BlockedArchive(NamedTuple):
    reason: str
    """Empty if the file is private."""
    roots: frozenset[CID]


class _MalwareProjects:
    """The projects that a malware feed lists, and of which the node may have a file.

    A mirror has too many projects to look them all up each time. That is done only for new feeds,
    and otherwise for the projects that have changed in the catalog.
    """

    def __init__(self, guard: Guard) -> None:
        self._policy, self._catalog = guard.policy, guard.catalog
        self._feeds_version: object = None
        self._last_change = 0
        self._names: set[str] = set()

    def current(self) -> set[str]:
        listed = self._policy.with_malware()
        if self._feeds_version != self._policy.malware_version:
            self._feeds_version, self._last_change = self._policy.malware_version, 0
            # After the loss of a catalog, there are archives whose page has not come again.
            self._names = self._catalog.with_downloads(listed)
        while listed and (changes := self._catalog.changed_since(self._last_change, 5000)):
            self._names |= listed.intersection(name for _, name in changes)
            self._last_change, _ = changes[-1]
        return self._names


class _ArchiveFinder:
    """Finds the blocked archives. Its methods block."""

    def __init__(self, guard: Guard, archives: Archives, is_private: Callable[[str], bool]) -> None:
        self._guard = guard
        self._archives = archives
        self._is_private = is_private
        self._with_malware = _MalwareProjects(guard)
        self._by_hash: dict[str, tuple[RuleEntry, Suspect]] = {}
        """The blocks by hash at the last search, each with its result."""
        self._searched: dict[CID, object] = {}
        """The state of the rules at the last search below each pinned root."""
        self._linked: set[LinkedFile] = set()
        """What these searches have found. Its blocks outlast a pin, until garbage is collected."""

    def version(self) -> tuple[object, ...]:
        """Return a value that changes whenever the result of `blocked` may."""
        guard = self._guard
        pins = self._pinned_roots()
        return guard.policy.version, guard.catalog.last_change(), self._archives.newest(), pins

    def blocked(self) -> dict[str, _BlockedArchive]:
        """Return them by their SHA-256, or by their CID if that is unknown."""
        suspects: dict[Suspect, list[CID]] = {each: [] for each in self._suspects()}
        for file in self._pinned_suspects():
            suspect = Suspect(file.sha256 or str(file.cid), file.filename)
            suspects.setdefault(suspect, []).append(file.cid)
        blocked: dict[str, _BlockedArchive] = {}
        for (key, filename, certain), linked in suspects.items():
            if reason := certain or self.reason(key, filename):
                known = blocked[key].roots if key in blocked else self._roots_of(key)
                reason = "" if self._is_private(key) else reason
                blocked[key] = _BlockedArchive(reason, frozenset((*known, *linked)))
        return blocked

    def reason(self, sha256: str, filename: str) -> str | None:
        """Return why a file is blocked. Its name counts unless upstream has another for it."""
        files = self._guard.catalog.files_with_hash(sha256)
        is_named = any(not file.is_from_ipfs for file in files)
        notice = self._guard.about_file(sha256, "" if is_named else filename)
        return notice.message if notice and notice.kind is NoticeKind.BLOCKED else None

    def search_in(self, store: Blockstore) -> LinkedFiles:
        """Return the search for the files below a root that may be blocked."""
        policy = self._guard.policy
        quarantined = (each.project for each in policy.quarantines.in_force)
        projects = {*policy.by_name, *self._denied(), *policy.with_malware(), *quarantined}
        return LinkedFiles(store, self._archives, projects, frozenset(policy.by_hash))

    def _denied(self) -> list[str]:
        """Return the stored projects that a block by a pattern covers."""
        patterns = [entry.subject.name for entry in self._guard.policy.by_pattern]
        pages = self._guard.catalog.page_names() if patterns else ()
        return [name for name, *_ in pages if any(fnmatchcase(name, x) for x in patterns)]

    def _pinned_roots(self) -> dict[CID, object]:
        """Return the roots to search, each with a value that changes if its result may."""
        archives, policy = self._archives, self._guard.policy
        pins = archives.pins.except_automatic() if policy.has_blocks else []
        # The catalog has all files of a publication.
        roots = {pin.cid for pin in pins if not pin.name.startswith(PUBLISHED)}
        whole = {pin.cid for pin in pins if not pin.name.startswith(PARTIAL)}
        # Below a partial pin, more blocks can arrive at any time.
        blocks = archives.store.version() if roots - whole else None
        return {root: (policy.version, root in whole or blocks) for root in roots}

    def _pinned_suspects(self) -> set[LinkedFile]:
        roots = self._pinned_roots()
        if changed := [root for root in roots if roots[root] != self._searched.get(root)]:
            search = self.search_in(ArchiveBlockstore(self._archives))
            self._linked.update(file for root in changed for file in search.below(root))
        self._searched = roots
        return self._linked

    def _suspects(self) -> Iterator[Suspect]:
        policy = self._guard.policy
        yield from self._hash_suspects()
        yield from (Suspect(*file) for file in self._guard.young_deletions.withheld())
        quarantined = (each.project for each in policy.quarantines.in_force)
        names = {*policy.by_name, *self._denied(), *self._with_malware.current(), *quarantined}
        yield from suspects_of(self._guard, names)

    def _hash_suspects(self) -> list[Suspect]:
        """Return the files that are blocked by hash, which holds whatever the catalog says."""
        kept = {}
        for sha256, entry in self._guard.policy.by_hash.items():
            known = self._by_hash.get(sha256)
            if known is None or known[0] != entry:
                known = entry, Suspect(sha256, "", self.reason(sha256, ""))
            kept[sha256] = known
        self._by_hash = kept
        return [suspect for _, suspect in kept.values()]

    def _roots_of(self, sha256: str) -> tuple[CID, ...]:
        if not is_sha256(sha256):
            return ()
        # A small file is a single raw block. This is its CID in hexadecimal (f): version 1 (01),
        # raw (55), SHA-256 (12) of 32 bytes (20).
        roots = [CID.parse(f"f01551220{sha256}")]
        if archive := self._archives.find(sha256):
            roots += filter(None, (*self._archives.cids(archive), archive.profile, archive.recipe))
        elif (record := self._guard.catalog.archive(sha256)) and record.cid:
            # Maintenance has not added it yet, but the node has computed its CID.
            roots.append(CID.parse(record.cid))
        return tuple(roots)


class _HiddenCids:
    """The CIDs of some blocked archives, by their multihash, each with the reason.

    A bad release shares most chunks with good ones. So a chunk is *released* once served content
    links to it, which is how clients reach the chunks of a good release. Roots never are, nor
    leaves that only blocked archives have: the nodes of a followed index can link to anything.
    """

    def __init__(self, blocked: Mapping[str, _BlockedArchive], archives: Archives) -> None:
        self.blocked = blocked
        self._archives = archives
        self._roots: dict[bytes, str] = {}
        self._chunks: dict[bytes, str] = {}
        """Those that have not been released."""
        for reason, roots in blocked.values():
            for root in roots:
                self._roots[root.multihash] = reason
                self._chunks |= dict.fromkeys(_below(root, archives.store), reason)

    def reason(self, cid: CID) -> str | None:
        return self._roots.get(cid.multihash, self._chunks.get(cid.multihash))

    def release_children(self, cid: CID, data: bytes) -> None:
        if self._chunks and cid.codec == DAG_PB:
            with contextlib.suppress(InvalidBlock):
                for child in children(cid, data):
                    if child.multihash in self._chunks and not self._is_blocked_leaf(child):
                        self._chunks.pop(child.multihash, None)

    def _is_blocked_leaf(self, cid: CID) -> bool:
        with_it = self._archives.with_leaf(cid)
        return bool(with_it) and with_it <= self.blocked.keys()


def _below(root: CID, store: Blockstore) -> set[bytes]:
    """Return the multihashes of all that a root links to, directly or not."""
    multihashes, pending = set(), [root]
    while pending:
        if (cid := pending.pop()).codec != RAW:
            with contextlib.suppress(NotFound):
                links = children(cid, get(store, cid))
                pending += [link for link in links if link.multihash not in multihashes]
                multihashes |= {link.multihash for link in links}
    return multihashes


class BlockedContent:
    """Knows which CIDs belong to blocked archives.

    `is_private` returns whether a file is private; the reason for its block is then not given.
    """

    def __init__(self, guard: Guard, archives: Archives, is_private: Callable[[str], bool]) -> None:
        self._policy = guard.policy
        self._archives = archives
        self._finder = _ArchiveFinder(guard, archives, is_private)
        self._hidden: _HiddenCids | None = None
        """None until the first request. It is replaced as a whole, since threads read it."""
        self._refreshing = asyncio.Lock()
        self._refreshed_in: tuple[int, float] | None = None
        self._found_at: tuple[object, ...] = ()
        self._young = guard.young_deletions

    def reason(self, cid: CID) -> str | None:
        """Return why a CID is not served, which may be empty; None if it is served."""
        return self._hidden.reason(cid) if self._hidden else None

    @property
    def hashes(self) -> Collection[str]:
        """The SHA-256 of each blocked archive."""
        return self._hidden.blocked.keys() if self._hidden else ()

    def reason_below(self, store: Blockstore, root: CID, name: str = "") -> str | None:
        """Return why a package at or below a root in any store is blocked, or None. Blocks."""
        files = self._finder.search_in(store).below(root, name) if self._policy.has_blocks else ()
        reasons = (self._finder.reason(x.sha256 or str(x.cid), x.filename) for x in files)
        return next(filter(None, reasons), None)

    def note_links(self, cid: CID, data: bytes) -> None:
        """Release the chunks that served content links to."""
        if self._hidden:
            self._hidden.release_children(cid, data)

    def wrap(self, serve: Handler) -> Handler:
        """Guard a handler that reads a GuardedBlockstore."""

        async def guarded(request: Request) -> Response:
            await self._refresh()
            # The blockstore would only say "not found". A request for the CID itself gets 410 with
            # the reason, unless the file is private and the reason therefore empty.
            if (path := request["path"]).startswith("/ipfs/"):
                with contextlib.suppress(InvalidCid):
                    if reason := self.reason(CID.parse(path.split("/")[2])):
                        raise ContentBlocked(reason)
            return await serve(request)

        return guarded

    async def _refresh(self) -> None:
        await self._policy.wait_for_feeds()
        # A new rule starts a new period, and so applies at once. A new page or archive can add
        # blocked content too, which is noticed in the next one.
        period = self._policy.period()
        async with self._refreshing:
            if period != self._refreshed_in:
                await asyncio.to_thread(self.find_hidden)
            self._refreshed_in = period

    def find_hidden(self) -> None:
        """Work out the CIDs under the present rules. Blocks."""
        # A pin ends the refusal of a young deleted file, and changes no version.
        version = (*self._finder.version(), self._young.withheld())
        if version == self._found_at:
            return
        blocked = self._finder.blocked()
        # Only after a change, because the released chunks are then hidden again.
        if self._hidden is None or blocked != self._hidden.blocked:
            self._hidden = _HiddenCids(blocked, self._archives)
        self._found_at = version


class GuardedBlockstore:
    """A Blockstore without the blocks of blocked archives."""

    def __init__(self, blocks: Blockstore, blocked: BlockedContent) -> None:
        self._blocks = blocks
        self._blocked = blocked

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound."""
        self._check(cid)
        data = self._blocks.get(cid)
        self._blocked.note_links(cid, data)
        return data

    def has(self, cid: CID) -> bool:
        """Return whether the store has the block and it is not blocked."""
        return self._blocked.reason(cid) is None and self._blocks.has(cid)

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        self._check(cid)
        return self._blocks.size(cid)

    def _check(self, cid: CID) -> None:
        if (reason := self._blocked.reason(cid)) is not None:
            raise NotFound(reason or f"no block {cid}")
