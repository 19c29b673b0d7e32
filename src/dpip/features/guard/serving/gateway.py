"""Applies the guard to the archives that leave a node as IPFS blocks, through its gateway.

"Block" has two meanings: a rule against a package, and a piece of content in IPFS. Here, the second
is called a *CID*, or a *chunk* if it is below the root of an archive.

A request for a CID names no package, so the CIDs of blocked archives are worked out beforehand:

1. `_ArchiveFinder` lists the blocked archives that the node may have.
2. `_HiddenCids` has their roots and all chunks below these. It is made anew if that list changes.
3. `BlockedContent` repeats both before a request, and `GuardedBlockstore` asks it for each CID.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.guard.rules import ContentBlocked, NoticeKind
from dpip.ipfs import CID, DAG_PB, RAW
from dpip.ipfs.errors import InvalidBlock, InvalidCid, NotFound
from dpip.ipfs.unixfs import children, get
from dpip.simple.names import version_in

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.guard.policy.policy import Guard
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives


class _BlockedArchive(NamedTuple):
    reason: str
    """Empty if the file is private."""
    roots: tuple[CID, ...]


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

    def version(self) -> tuple[object, ...]:
        """Return a value that changes whenever the result of `blocked` may."""
        guard = self._guard
        return guard.policy.version, guard.catalog.last_change(), self._archives.newest()

    def blocked(self) -> dict[str, _BlockedArchive]:
        """Return them by their SHA-256."""
        blocked = {}
        for sha256, filename in self._suspects():
            notice = self._guard.about_file(sha256, filename)
            if notice and notice.kind is NoticeKind.BLOCKED:
                reason = "" if self._is_private(sha256) else notice.message
                blocked[sha256] = _BlockedArchive(reason, self._roots_of(sha256))
        return blocked

    def _suspects(self) -> Iterator[tuple[str, str]]:
        """Yield the SHA-256 of each file that may be blocked, and its name if that is known."""
        catalog, policy = self._guard.catalog, self._guard.policy
        yield from ((sha256, "") for sha256 in policy.by_hash)
        quarantined = {each.project for each in policy.quarantines.in_force}
        for name in {*policy.by_name, *self._with_malware.current(), *quarantined}:
            rules = self._guard.rules(name)
            # The store is shared, so files of this name from other indexes have chunks in it too.
            for file in catalog.files_of_all_indexes(name):
                is_suspect = name in quarantined or rules.block(version_in(file.filename, name))
                # A file whose hash is unknown has never been downloaded.
                if is_suspect and file.sha256:
                    yield file.sha256, file.filename

    def _roots_of(self, sha256: str) -> tuple[CID, ...]:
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

    def reason(self, cid: CID) -> str | None:
        """Return why a CID is not served, which may be empty; None if it is served."""
        return self._hidden.reason(cid) if self._hidden else None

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
                await asyncio.to_thread(self._find_hidden)
            self._refreshed_in = period

    def _find_hidden(self) -> None:
        if (version := self._finder.version()) == self._found_at:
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
