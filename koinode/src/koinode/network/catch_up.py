"""Synchronisation with a provider: fetches missed objects, and forgets deleted ones.

A provider of this library has a journal (`journal.py`), which is read in pages: from the beginning
at the first contact, and later from where the last read has ended. So no response grows with the
number of objects, and an interrupted read continues. Other providers have no pages. They are asked
for all manifests of one type at a time.

Either way, unknown and newer objects are fetched in batches of 100; objects that the provider
introduced and no longer holds are treated as a FORGET from it. Objects of unsigned responses have
no known source, so only a journal shows that they were deleted.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from ..bundle import Manifest
from ..errors import AnswerTooLarge, KoiError, PeerTooSlow, UnusableAnswer
from ..journal import NO_CURSOR, Forgotten, JournalRid, Page, number_of
from ..knowledge import KnowledgeObject, KnowledgeSource
from ..protocol.api_models import BundlesPayload, FetchBundles, FetchManifests, ManifestsPayload
from ..protocol.consts import FETCH_BUNDLES_PATH, FETCH_MANIFESTS_PATH
from ..protocol.errors import ErrorType
from ..protocol.event import EventType
from .backoff import next_delay

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from ..cache import Record, Records, Tombstones
    from ..journal import Cursors
    from ..rid import RID, KoiNetNode, RIDType
    from .caller import Caller, Endpoint

logger = logging.getLogger(__name__)

BATCH_SIZE = 100
FIRST_BACKOFF = 0.5
MAX_BACKOFF = 300.0
MAX_PAGES = 100_000
LASTING_FAILURES = 5
"""After so many failures in a row, a catch-up is reported. They take longer than a restart."""
EMPTY_PAGE_PAUSE = 0.05
MAX_EMPTY_PAGE_PAUSE = 1.0
"""Seconds. The pause grows with each empty page, but stays short: a provider that hides objects
from this node sends such pages too, and they must be read to the end."""
MANY_EMPTY_PAGES = 25
"""After so many in a row, a catch-up is reported."""
MAX_SLOW_LISTINGS = 3
"""After so many time-outs in a row, a listing is given up."""
LISTING_TIMEOUT = 120.0
"""Seconds of silence before a listing: koi-net reads a file for each object before it responds."""
MAX_BACKLOG = 1000
"""With so many of a provider's objects queued, no more are added: its new events wait for them."""
BACKLOG_INTERVAL = 0.05
MAX_PROBLEM_LENGTH = 300


class _Answered(NamedTuple):
    """A page of a journal, and the node that has signed it, if any."""

    page: Page
    sender: KoiNetNode | None


class CatchUp:
    """Queues the objects that one provider holds and the cache lacks.

    `backlog` returns the number of the provider's objects that `accept` has queued, and that are
    not processed yet. `cursors` are the positions in the providers' journals.
    For the types in `undated`, times do not show which of two objects is newer, so hashes are
    compared. `urgent` are groups of types that are read one after the other, before all others.
    """

    def __init__(
        self,
        node: KoiNetNode,
        records: Records,
        caller: Caller,
        accept: Callable[[list[KnowledgeObject]], None],
        *,
        backlog: Callable[[KoiNetNode], int],
        cursors: Cursors,
        tombstones: Tombstones,
        undated: Collection[RIDType] = (),
        urgent: Sequence[Collection[RIDType]] = (),
    ) -> None:
        self._node = node
        self._records = records
        self._caller = caller
        self._accept = accept
        self._backlog = backlog
        self._cursors = cursors
        self._undated = undated
        self._urgent = urgent
        self._tombstones = tombstones
        self.wanted: set[RIDType] = set()
        """The types that are still to be synchronised. More may be added during `run`."""
        self._unfinished: set[RIDType] = set()
        """The types that the present attempt has not got through yet."""
        self._listings: dict[RIDType, Sequence[Manifest]] = {}
        """The listings whose objects have not all arrived."""
        self._failures = 0
        self._empty_pages = 0
        self._backoff = FIRST_BACKOFF

    async def run(self) -> None:
        """Synchronise until no types are wanted.

        Failed attempts are repeated, with exponential back-off, until the node is forgotten.
        """
        while self.wanted:
            self._unfinished = set(self.wanted)
            self.wanted.clear()
            try:
                if await self._catch_up(sorted(self._unfinished, key=str)):
                    self._note_progress()
                    continue
            except Exception as error:  # noqa: BLE001 (a full disk must not end the attempts)
                self._note_failure(error)
                await self._caller.back_off(self._node, self._backoff)
                self._backoff = next_delay(self._backoff, MAX_BACKOFF)
            if not self._is_forgotten():
                self.wanted.update(self._unfinished)

    def _is_forgotten(self) -> bool:
        return self._caller.graph.get_node_profile(self._node) is None

    def _note_progress(self) -> None:
        self._failures, self._empty_pages, self._backoff = 0, 0, FIRST_BACKOFF
        peer = self._caller.peers.record(self._node)
        peer.catch_up_problem = next(iter(peer.abandoned_listings.values()), "")

    async def _pause_after_empty_page(self) -> None:
        """Slow down: a higher cursor alone is no progress, and a provider can make up any."""
        self._empty_pages += 1
        if self._empty_pages >= MANY_EMPTY_PAGES:
            problem = f"its journal has had {self._empty_pages} empty pages in a row"
            self._caller.peers.record(self._node).catch_up_problem = problem
        pause = min(self._empty_pages * EMPTY_PAGE_PAUSE, MAX_EMPTY_PAGE_PAUSE)
        await self._caller.runner.sleep(pause)

    def _note_failure(self, error: Exception) -> None:
        self._failures += 1
        level = logging.WARNING if self._failures == LASTING_FAILURES else logging.INFO
        fault = None if isinstance(error, KoiError) else error
        logger.log(
            level, "cannot catch up with %s: %s", self._node, one_line(error), exc_info=fault
        )
        if self._failures >= LASTING_FAILURES:
            self._caller.peers.record(self._node).catch_up_problem = one_line(error)

    async def _catch_up(self, rid_types: Sequence[RIDType]) -> bool:
        """Synchronise once; return False if it has stopped early, and must be called again."""
        peer = await self._caller.peer(self._node, None)
        resets = self._cursors.resets
        for cursor, types in self._groups(rid_types):
            answer = await self._page(peer, cursor, types)
            if answer is None:
                for kind in types:
                    await self._compare(peer, kind)
                    self._unfinished.remove(kind)
                continue
            if not answer.page.known:
                # If the old cursor were accepted again, its last page would delete all objects.
                self._cursors.put(self._node, types, NO_CURSOR)
                # Noted before the request: objects that arrive during it must not be forgotten.
                self._cursors.add_unlisted(self._node, self._introduced(types))
                answer = await self._next_page(peer, answer.page.first_cursor, types)
            if not await self._read_journal(peer, types, answer, resets):
                return False
        return True

    def _groups(self, rid_types: Sequence[RIDType]) -> list[tuple[str, list[RIDType]]]:
        """Return the types that can be read together, with their cursor; the urgent ones first."""
        groups: dict[tuple[int, str], list[RIDType]] = {}
        for kind in rid_types:
            ranks = (rank for rank, urgent in enumerate(self._urgent) if kind in urgent)
            key = next(ranks, len(self._urgent)), self._cursors.get(self._node, kind)
            groups.setdefault(key, []).append(kind)
        return [(cursor, groups[rank, cursor]) for rank, cursor in sorted(groups)]

    async def _read_journal(
        self, peer: Endpoint, rid_types: Sequence[RIDType], answer: _Answered, resets: int
    ) -> bool:
        """Read a page and those after it; return False if it has stopped early."""
        for _ in range(MAX_PAGES):
            await self._read(peer, rid_types, answer)
            # The objects must be queued durably before the cursor moves past them.
            if not self._cursors.advance(self._node, rid_types, answer.page.cursor, resets):
                return False
            if not answer.page.more:
                await self._forget_unlisted(rid_types, answer.sender)
                break
            if _has_any(answer.page, rid_types):
                self._note_progress()
            else:
                await self._pause_after_empty_page()
            # A long read must not hold up more urgent types, or go on after its peer's removal.
            if self.wanted or self._is_forgotten():
                return False
            answer = await self._next_page(peer, answer.page.cursor, rid_types)
        return True

    async def _page(
        self, peer: Endpoint, cursor: str, rid_types: Sequence[RIDType]
    ) -> _Answered | None:
        """Return a page of a provider's journal, or None if it has no journal."""
        rid = JournalRid.since(cursor, rid_types)
        try:
            answer = await self._caller.ask(
                peer, FETCH_BUNDLES_PATH, FetchBundles([rid]), BundlesPayload
            )
            pages = [Page.read(one.contents) for one in answer.payload.bundles if one.rid == rid]
        except (UnusableAnswer, ValueError) as error:
            if isinstance(error, UnusableAnswer) and _is_passing(error, cursor):
                raise
            logger.debug("%s has no journal: %s", peer.url, error)
            return None
        if pages and pages[0].more and number_of(pages[0].cursor) <= number_of(cursor):
            raise UnusableAnswer(f"the journal of {peer.url} does not advance")
        return _Answered(pages[0], answer.sender) if pages else None

    async def _next_page(
        self, peer: Endpoint, cursor: str, rid_types: Sequence[RIDType]
    ) -> _Answered:
        """Return the page for a cursor that the provider has just given out."""
        answer = await self._page(peer, cursor, rid_types)
        if answer is None or not answer.page.known:
            raise UnusableAnswer(f"{peer.url} does not continue its journal")
        return answer

    async def _read(self, peer: Endpoint, rid_types: Sequence[RIDType], answer: _Answered) -> None:
        page, sender = answer
        changed = [manifest for manifest in page.changed if type(manifest.rid) in rid_types]
        await self._fetch(peer, self._wanted(changed))
        self._cursors.remove_unlisted(self._node, (manifest.rid for manifest in changed))
        gone = [one for one in page.forgotten if type(one.rid) in rid_types]
        await self._queue([event for one in gone for event in self._forget_event(sender, one)])

    async def _forget_unlisted(
        self, rid_types: Sequence[RIDType], sender: KoiNetNode | None
    ) -> None:
        """Forget the provider's objects that its whole journal has not listed."""
        for kind in rid_types:
            while lost := self._cursors.unlisted(self._node, kind):
                await self._queue(
                    [_forget(sender, one) for one in lost if self._is_its_own(one.rid)]
                )
                self._cursors.remove_unlisted(self._node, (one.rid for one in lost))

    def _introduced(self, rid_types: Sequence[RIDType]) -> Iterator[Forgotten]:
        """Yield the provider's objects in the cache, as they would be forgotten now."""
        for rid in self._records.introduced_by(self._node, rid_types):
            if (cached := self._cached(rid)) is not None:
                yield Forgotten(rid, cached.timestamp)

    def _is_its_own(self, rid: RID) -> bool:
        """Return whether the cache holds an object, and has it from the provider."""
        record = self._records.record(rid)
        return record is not None and record.source_node == self._node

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
        return [_forget(sender, gone)]

    async def _compare(self, peer: Endpoint, kind: RIDType) -> None:
        """Synchronise one type with a provider that has no journal."""
        record = self._caller.peers.record(self._node)
        if kind in record.abandoned_listings:
            return
        # First finish an interrupted attempt. Otherwise each failure would cost a whole listing.
        await self._fetch_listed(peer, kind)
        # Listed before the request: objects that arrive during it must not be forgotten.
        before = list(self._introduced([kind]))
        patient, request = replace(peer, timeout=LISTING_TIMEOUT), FetchManifests(rid_types=[kind])
        try:
            answer = await self._caller.ask(
                patient, FETCH_MANIFESTS_PATH, request, ManifestsPayload
            )
        except (AnswerTooLarge, PeerTooSlow) as error:
            record.slow_listings[kind] += 1
            if isinstance(error, PeerTooSlow) and record.slow_listings[kind] < MAX_SLOW_LISTINGS:
                raise
            # Each attempt would fill the line, and keep the provider busy, for nothing.
            reason = f"its list of {kind} is not requested again until a restart: {error}"
            record.abandoned_listings[kind] = one_line(reason)
            logger.warning("cannot catch up with %s: %s", self._node, one_line(reason))
            return
        del record.slow_listings[kind]
        state = answer.payload
        # koi-net lists an object as not found while it is writing the object's file.
        listed = {*(manifest.rid for manifest in state.manifests), *state.not_found}
        self._accept([_forget(answer.sender, one) for one in before if one.rid not in listed])
        self._listings[kind] = [one for one in state.manifests if type(one.rid) is kind]
        await self._fetch_listed(peer, kind)

    async def _fetch_listed(self, peer: Endpoint, kind: RIDType) -> None:
        if kind in self._listings:
            await self._fetch(peer, self._wanted(self._listings[kind]))
            del self._listings[kind]

    def _wanted(self, manifests: Iterable[Manifest]) -> list[RID]:
        node = self._node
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

    async def _fetch(self, peer: Endpoint, rids: list[RID], size: int = BATCH_SIZE) -> None:
        """Fetch and queue objects, `size` at a time, or fewer if they are too large for that."""
        for start in range(0, len(rids), size):
            batch = rids[start : start + size]
            try:
                answer = await self._caller.ask(
                    peer, FETCH_BUNDLES_PATH, FetchBundles(batch), BundlesPayload
                )
            except AnswerTooLarge:
                if len(batch) > 1:
                    await self._fetch(peer, batch, max(1, len(batch) // 4))
                else:
                    logger.warning("skipped %.200s of %s: it is too large", batch[0], self._node)
                continue
            asked = set(batch)
            await self._queue(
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

    async def _queue(self, objects: list[KnowledgeObject]) -> None:
        """Queue objects, once the processor has got through most of the earlier ones."""
        delay = 0.0  # enough for a processor that takes turns with this task, as in `testing`
        while objects and self._backlog(self._node) >= MAX_BACKLOG:
            await self._caller.runner.sleep(delay)
            delay = BACKLOG_INTERVAL
        self._accept(objects)


def _has_any(page: Page, rid_types: Sequence[RIDType]) -> bool:
    rids = [*(one.rid for one in page.changed), *(one.rid for one in page.forgotten)]
    return any(type(rid) in rid_types for rid in rids)


def one_line(problem: Exception | str) -> str:
    """Return a short text without control characters: parts of an error come from the peer."""
    return "".join(filter(str.isprintable, str(problem)[:MAX_PROBLEM_LENGTH]))


def _is_passing(error: UnusableAnswer, cursor: str) -> bool:
    """Return whether a failed request for a journal says nothing about the node having one."""
    if cursor != NO_CURSOR:
        return True  # it has had one, and a listing of all its objects may be enormous
    if error.status == 0 and not isinstance(error, AnswerTooLarge):
        return True  # other responses have left no room for this one
    # Not 500: the store of another library may fail at a RID type that it does not know.
    return error.status in {429, 502, 503, 504} or error.code == ErrorType.UnknownNode


def _forget(sender: KoiNetNode | None, gone: Forgotten) -> KnowledgeObject:
    """Return an object for a FORGET event that was missed."""
    return KnowledgeObject(
        gone.rid,
        # With the time, it spares a newer version that arrives in the meantime.
        Manifest(gone.rid, gone.timestamp, ""),
        event_type=EventType.FORGET,
        source=KnowledgeSource.External,
        sender=sender,
    )
