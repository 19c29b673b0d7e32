"""Synchronisation with a provider: fetches missed objects, and forgets deleted ones.

A provider of this library has a journal (`journal.py`). If this node has read it before, it only
requests the changes since then. Otherwise, the provider's manifests are compared with the cache.
Unknown and newer objects are fetched in batches of 100; objects that the provider introduced and
no longer holds are treated as a FORGET from it. Objects of unsigned responses have no known
source, so only a journal shows that they were deleted.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, NamedTuple

from ..bundle import Manifest
from ..errors import KoiError, UnusableAnswer
from ..journal import NO_CURSOR, JournalRid, Page
from ..knowledge import KnowledgeObject, KnowledgeSource
from ..protocol.api_models import BundlesPayload, FetchBundles, FetchManifests, ManifestsPayload
from ..protocol.consts import FETCH_BUNDLES_PATH, FETCH_MANIFESTS_PATH
from ..protocol.errors import ErrorType
from ..protocol.event import EventType
from .backoff import next_delay

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from ..cache import Record, Records, Tombstones
    from ..journal import Cursors, Forgotten
    from ..rid import RID, KoiNetNode, RIDType
    from .caller import Caller, Endpoint

logger = logging.getLogger(__name__)

BATCH_SIZE = 100
FIRST_BACKOFF = 0.5
MAX_BACKOFF = 300.0
MAX_PAGES = 100_000


class _Answered(NamedTuple):
    """A page of a journal, and the node that has signed it, if any."""

    page: Page
    sender: KoiNetNode | None


class CatchUp:
    """Queues the objects that a provider holds and the cache lacks.

    `cursors` are the positions in the providers' journals.
    For the types in `undated`, times do not show which of two objects is newer, so hashes are
    compared. If `is_successor` returns True, the whole journal is read after a comparison,
    because that does not show which objects of its predecessor the provider has forgotten.
    """

    def __init__(
        self,
        records: Records,
        caller: Caller,
        accept: Callable[[list[KnowledgeObject]], None],
        *,
        cursors: Cursors,
        tombstones: Tombstones,
        is_successor: Callable[[KoiNetNode], bool],
        undated: Collection[RIDType] = (),
    ) -> None:
        self._records = records
        self._caller = caller
        self._accept = accept
        self._cursors = cursors
        self._undated = undated
        self._tombstones = tombstones
        self._is_successor = is_successor

    async def run(self, node: KoiNetNode, wanted: set[RIDType]) -> None:
        """Synchronise with one node until no types are wanted; others may add some meanwhile.

        Failed attempts are repeated, with exponential back-off, until the node is forgotten.
        """
        backoff = FIRST_BACKOFF
        while wanted:
            types = sorted(wanted, key=str)
            wanted.clear()
            try:
                if not await self._catch_up(node, types):
                    wanted.update(types)
            except KoiError as error:
                logger.info("cannot catch up with %s: %s", node, error)
                await self._caller.back_off(node, backoff)
                backoff = next_delay(backoff, MAX_BACKOFF)
                if self._caller.graph.get_node_profile(node) is not None:
                    wanted.update(types)

    async def _catch_up(self, node: KoiNetNode, rid_types: Sequence[RIDType]) -> bool:
        """Synchronise once; return False if cursors were reset meanwhile, so it must start over."""
        peer = await self._caller.peer(node, None)
        resets = self._cursors.resets
        answer = await self._page(peer, self._cursors.get(node, rid_types))
        if answer is None or not answer.page.known:
            await self._compare(peer, node, rid_types)
            if answer is not None and self._is_successor(node):
                answer = await self._page(peer, answer.page.first_cursor)
        for _ in range(MAX_PAGES):
            if answer is None:
                break
            await self._read(peer, node, rid_types, answer)
            # The objects must be queued durably before the cursor moves past them.
            if not self._cursors.advance(node, rid_types, answer.page.cursor, resets):
                return False
            answer = await self._page(peer, answer.page.cursor) if answer.page.more else None
        return True

    async def _page(self, peer: Endpoint, cursor: str) -> _Answered | None:
        """Return a page of a provider's journal, or None if it has no journal."""
        rid = JournalRid(cursor or NO_CURSOR)
        try:
            answer = await self._caller.ask(
                peer, FETCH_BUNDLES_PATH, FetchBundles([rid]), BundlesPayload
            )
            for bundle in answer.payload.bundles:
                if bundle.rid == rid:
                    return _Answered(Page.read(bundle.contents), answer.sender)
        except (UnusableAnswer, ValueError) as error:
            if isinstance(error, UnusableAnswer) and _is_passing(error, cursor):
                raise
            logger.debug("%s has no journal: %s", peer.url, error)
        return None

    async def _read(
        self, peer: Endpoint, node: KoiNetNode, rid_types: Sequence[RIDType], answer: _Answered
    ) -> None:
        page, sender = answer
        changed = [manifest for manifest in page.changed if type(manifest.rid) in rid_types]
        await self._fetch(peer, self._wanted(node, changed))
        gone = [one for one in page.forgotten if type(one.rid) in rid_types]
        self._accept([event for one in gone for event in self._forget_event(sender, one)])

    def _forget_event(self, sender: KoiNetNode | None, gone: Forgotten) -> list[KnowledgeObject]:
        """Return a FORGET for an object, unless the cache holds a newer version of it.

        An object that is not in the cache may still be in the queue, before this FORGET.
        """
        cached = self._cached(gone.rid)
        if cached is not None and cached.timestamp > gone.timestamp:
            return []
        if cached is None:
            stamp = self._tombstones.stamp(gone.rid, sender)
            if stamp is not None and stamp >= gone.timestamp:
                return []
        # With the time, a version that arrives in the meantime is compared correctly.
        return [_forget(sender, gone.rid, Manifest(gone.rid, gone.timestamp, ""))]

    async def _compare(
        self, peer: Endpoint, node: KoiNetNode, rid_types: Sequence[RIDType]
    ) -> None:
        # Listed before the request: objects that arrive during it must not be forgotten.
        before = self._records.introduced_by(node, rid_types)
        request = FetchManifests(rid_types=list(rid_types))
        answer = await self._caller.ask(peer, FETCH_MANIFESTS_PATH, request, ManifestsPayload)
        state = answer.payload
        await self._fetch(peer, self._wanted(node, state.manifests))
        # koi-net lists an object as not found while it is writing the object's file.
        listed = {*(manifest.rid for manifest in state.manifests), *state.not_found}
        self._accept([_forget(answer.sender, rid) for rid in before if rid not in listed])

    def _wanted(self, node: KoiNetNode, manifests: Iterable[Manifest]) -> list[RID]:
        wanted = []
        for manifest in manifests:
            mine = self._records.record(manifest.rid)
            # A forwarded copy of the provider's own profile may be made up, whatever its time.
            needs_proof = manifest.rid == node and not self._caller.graph.is_first_hand(node)
            if manifest.rid != self._caller.identity.rid and (
                mine is None or needs_proof or self._replaces(manifest, mine)
            ):
                wanted.append(manifest.rid)
        return wanted

    def _cached(self, rid: RID) -> Manifest | None:
        record = self._records.record(rid)
        return None if record is None else record.manifest

    def _replaces(self, theirs: Manifest, mine: Record) -> bool:
        is_same = theirs.sha256_hash == mine.manifest.sha256_hash
        if is_same and not mine.verified:
            return True
        if type(theirs.rid) in self._undated:
            return not is_same
        return mine.manifest.timestamp < theirs.timestamp

    async def _fetch(self, peer: Endpoint, rids: list[RID]) -> None:
        for start in range(0, len(rids), BATCH_SIZE):
            request = FetchBundles(rids[start : start + BATCH_SIZE])
            answer = await self._caller.ask(peer, FETCH_BUNDLES_PATH, request, BundlesPayload)
            asked = set(request.rids)
            self._accept(
                [
                    KnowledgeObject(
                        bundle.rid,
                        bundle.manifest,
                        bundle.contents,
                        source=KnowledgeSource.External,
                        sender=answer.sender,
                    )
                    for bundle in answer.payload.bundles
                    if bundle.rid in asked
                ]
            )


def _is_passing(error: UnusableAnswer, cursor: str) -> bool:
    """Return whether a failed request for a journal says nothing about the node having one."""
    if error.status == 500:
        # The store of another library may fail at a RID type that it does not know.
        return cursor != NO_CURSOR
    return error.status in {429, 502, 503, 504} or error.code == ErrorType.UnknownNode


def _forget(
    sender: KoiNetNode | None, rid: RID, manifest: Manifest | None = None
) -> KnowledgeObject:
    """Return an object for a FORGET event that was missed."""
    return KnowledgeObject(
        rid,
        manifest,
        event_type=EventType.FORGET,
        source=KnowledgeSource.External,
        sender=sender,
    )
