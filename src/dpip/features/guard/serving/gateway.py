"""Applies the guard to the archives that leave a node as IPFS blocks, through its gateway.

"Block" has two meanings: a rule against a package, and a piece of content in IPFS. Here, the second
is called a *CID*, or a *chunk* if it is below the root of an archive.

A request for a CID names no package, so the CIDs of blocked archives are worked out beforehand:

1. `_ArchiveFinder` lists the blocked archives that the node may have, also those below a pin.
   Only projects that have changed are searched again: see `suspects.py`.
2. `_ArchiveRoots` looks up their roots. Only those that may have changed are looked up again.
3. `_HiddenCids` has these roots and all chunks below them.
4. `BlockedContent` repeats all this before a request, and `GuardedBlockstore` asks it for each CID.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.guard.rules import ContentBlocked, NoticeKind
from dpip.features.guard.serving.linked_files import LinkedFiles
from dpip.features.guard.serving.suspects import NamedProjects, Suspect, SuspectsByName
from dpip.ipfs import CID, DAG_PB, RAW
from dpip.ipfs.disk import PARTIAL, ArchiveBlockstore
from dpip.ipfs.errors import InvalidBlock, InvalidCid, NotFound
from dpip.ipfs.unixfs import children, get
from dpip.store.archives.pin_names import PUBLISHED

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Set

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.base.system.added_rows import Row
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import RuleEntry
    from dpip.features.guard.serving.linked_files import LinkedFile
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.store.catalog.catalog import Catalog

_SHA256 = bytes.fromhex("1220")
"""Prefix of a SHA-256 in a multihash: the code of the function, and the length."""
_CIDS_IN_CATALOG = """
SELECT sha256, cid FROM archives WHERE sha256 IN (SELECT value FROM json_each(?)) AND cid NOTNULL
"""


class _Blocked(NamedTuple):
    """The blocked archives, by their SHA-256, or by their CID if that is unknown."""

    reasons: dict[str, str]
    linked: dict[str, set[CID]]
    """The CIDs under which pinned directories have some of them."""


class _ArchiveFinder:
    """Finds the blocked archives. Its methods block."""

    def __init__(self, guard: Guard, archives: Archives, routes: Callable[[], object]) -> None:
        self._guard = guard
        self._archives = archives
        self._routes = routes
        self._by_name = SuspectsByName(guard, routes)
        self._by_hash: Mapping[str, RuleEntry] = {}
        self._hash_reasons: dict[str, str] = {}
        """The results for the blocks in `_by_hash`."""
        self._searched: dict[CID, object] = {}
        """The state of the rules at the last search below each pinned root."""
        self._linked: set[LinkedFile] = set()
        """What these searches have found. Its blocks outlast a pin, until garbage is collected."""

    def version(self) -> tuple[object, ...]:
        """Return a value that changes whenever the result of `blocked` may."""
        guard = self._guard
        # A pin ends the refusal of a young deleted file, and changes no version.
        rules = guard.policy.version, self._routes(), guard.young_deletions.withheld()
        return *rules, guard.catalog.last_change(), self._archives.newest(), self._pinned_roots()

    def blocked(self) -> _Blocked:
        """Return the blocked archives that the node may have."""
        self._by_name.update()
        blocked = _Blocked(self._blocked_hashes() | self._by_name.certain, {})
        young = (Suspect(*file) for file in self._guard.young_deletions.withheld())
        for sha256, filename, _ in (*young, *self._by_name.uncertain):
            if sha256 not in blocked.reasons and (reason := self.reason(sha256, filename)):
                blocked.reasons[sha256] = reason
        for file in self._pinned_suspects():
            key = file.sha256 or str(file.cid)
            if reason := blocked.reasons.get(key) or self.reason(key, file.filename):
                blocked.reasons[key] = reason
                blocked.linked.setdefault(key, set()).add(file.cid)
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
        return LinkedFiles(store, self._archives, NamedProjects(policy), frozenset(policy.by_hash))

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

    def _blocked_hashes(self) -> dict[str, str]:
        """Return the reasons of the blocks by hash, which hold whatever the catalog says."""
        by_hash, known = self._guard.policy.by_hash, self._hash_reasons
        if by_hash is not self._by_hash:
            same = {x: known[x] for x in known if by_hash.get(x) == self._by_hash[x]}
            new = {
                x: reason for x in by_hash.keys() - same.keys() if (reason := self.reason(x, ""))
            }
            self._by_hash, self._hash_reasons = by_hash, same | new
        return self._hash_reasons


class _ArchiveRoots:
    """Looks up the roots of archives, and remembers those that the block store has."""

    def __init__(self, archives: Archives, catalog: Catalog) -> None:
        self._archives, self._catalog = archives, catalog
        self._stored: dict[str, Set[CID]] = {}
        self._last_added: Row | None = None
        self._newest = 0

    def of(self, hashes: Set[str]) -> dict[str, Set[CID]]:
        """Return the roots of those archives that have any. Blocks."""
        newest, added = self._archives.newest(), self._archives.added_after(self._last_added)
        # Any other change is a recipe or an alias, which an old archive may have got.
        are_only_added = added.rows is not None and newest == self._newest + len(added.rows)
        stored = self._stored.copy() if are_only_added else {}
        for sha256 in (*(stored.keys() - hashes), *(row[1] for row in added.rows or ())):
            stored.pop(sha256, None)
        stored |= self._in_store(hashes - stored.keys())
        self._stored, self._last_added, self._newest = stored, added.last, newest
        # Maintenance has not added these yet, but the node has computed their CIDs.
        rows = self._catalog.read(_CIDS_IN_CATALOG, json.dumps(list(hashes - stored.keys())))
        return stored | {sha256: {CID.parse(cid)} for sha256, cid in rows}

    def _in_store(self, hashes: Iterable[str]) -> dict[str, set[CID]]:
        found = {archive.id: archive for archive in self._archives.find_all(hashes)}
        roots = {x.sha256: {x.root, x.profile, x.recipe or x.root} for x in found.values()}
        for number, alias in self._archives.aliases_of(found.values()):
            roots[found[number].sha256].add(alias)
        return roots


class _HiddenCids:
    """The CIDs of some blocked archives, by their multihash, each with the key of its archive.

    A bad release shares most chunks with good ones. So a chunk is *released* once served content
    links to it, which is how clients reach the chunks of a good release. Roots never are, nor
    leaves that only blocked archives have: the nodes of a followed index can link to anything.
    """

    def __init__(
        self,
        reasons: Mapping[str, str],
        roots: Mapping[str, Set[CID]],
        archives: Archives,
        earlier: _HiddenCids | None,
    ) -> None:
        self.reasons, self.roots_by_key = reasons, roots
        self._archives = archives
        self._roots: dict[bytes, str] = {}
        self._chunks: dict[bytes, str] = {}
        """Those that have not been released."""
        self._missing: set[CID] = set()
        """The nodes whose links are unknown, because the store has lacked them."""
        known: Mapping[str, Set[CID]] = {}
        # If archives have only been added, the trees of the others are not read again.
        if earlier and earlier.roots_by_key.items() <= roots.items() and not earlier.is_outdated():
            known = earlier.roots_by_key
            self._take_over(earlier)
        for key in roots.keys() - known.keys():
            for root in roots[key]:
                self._roots[root.multihash] = key
                self._chunks |= dict.fromkeys(self._below(root), key)

    def _take_over(self, earlier: _HiddenCids) -> None:
        self._roots, self._chunks = earlier._roots.copy(), earlier._chunks.copy()
        self._missing = earlier._missing.copy()

    def _below(self, root: CID) -> set[bytes]:
        """Return the multihashes of all that a root links to, directly or not."""
        multihashes, pending = set(), [root]
        while pending:
            if (cid := pending.pop()).codec != RAW:
                try:
                    links = children(cid, get(self._archives.store, cid))
                except NotFound:
                    self._missing.add(cid)
                    continue
                pending += [link for link in links if link.multihash not in multihashes]
                multihashes |= {link.multihash for link in links}
        return multihashes

    def is_outdated(self) -> bool:
        """Return whether the store has got a node that was missing when its tree was read."""
        return any(map(self._archives.store.has, self._missing))

    def key_of(self, cid: CID) -> str | None:
        """Return the key of a blocked archive that hides a CID, or None."""
        # A small file is a single block, which may be stored without an archive.
        if (sha256 := cid.multihash.removeprefix(_SHA256).hex()) in self.reasons:
            return sha256
        return self._roots.get(cid.multihash) or self._chunks.get(cid.multihash)

    def release_children(self, cid: CID, data: bytes) -> None:
        if self._chunks and cid.codec == DAG_PB:
            with contextlib.suppress(InvalidBlock):
                for child in children(cid, data):
                    if child.multihash in self._chunks and not self._is_blocked_leaf(child):
                        self._chunks.pop(child.multihash, None)

    def _is_blocked_leaf(self, cid: CID) -> bool:
        with_it = self._archives.with_leaf(cid)
        return bool(with_it) and with_it <= self.reasons.keys()


class BlockedContent:
    """Knows which CIDs belong to blocked archives.

    `is_private` returns whether a file is private; the reason for its block is then not given.
    `routes` returns the routing table, if that can change.
    """

    def __init__(
        self,
        guard: Guard,
        archives: Archives,
        is_private: Callable[[str], bool],
        routes: Callable[[], object] = tuple,
    ) -> None:
        self._policy = guard.policy
        self._archives = archives
        self._is_private = is_private
        self._finder = _ArchiveFinder(guard, archives, routes)
        self._roots = _ArchiveRoots(archives, guard.catalog)
        self._hidden: _HiddenCids | None = None
        """None until the first request. It is replaced as a whole, since threads read it."""
        self._refreshing = asyncio.Lock()
        self._refreshed_in: tuple[int, float] | None = None
        self._found_at: tuple[object, ...] = ()

    def reason(self, cid: CID) -> str | None:
        """Return why a CID is not served, which may be empty; None if it is served."""
        hidden = self._hidden
        if hidden is None or (key := hidden.key_of(cid)) is None:
            return None
        return "" if self._is_private(key) else hidden.reasons[key]

    def find_hashes(self) -> Collection[str]:
        """Return the SHA-256 of each blocked archive, without working out any CID. Blocks."""
        return self._finder.blocked().reasons.keys()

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
        if (version := self._finder.version()) == self._found_at:
            return
        reasons, linked = self._finder.blocked()
        roots, hidden = self._roots.of(reasons.keys()), self._hidden
        for key, cids in linked.items():
            roots[key] = cids.union(roots.get(key, ()))
        # Only after a change, because released chunks may then be hidden again.
        is_same = hidden and (reasons, roots) == (hidden.reasons, hidden.roots_by_key)
        if hidden is None or not is_same or hidden.is_outdated():
            self._hidden = _HiddenCids(reasons, roots, self._archives, hidden)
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
