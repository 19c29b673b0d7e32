"""Responses to state queries from the cache: as models, or as a stream of JSON.

Bundles whose contents do not match the hash in their manifest are never sent, nor are changes
that are not committed yet. Objects that the `Audience` hides from the requesting node are
reported as not found, and their events are left out of polls and deliveries.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from ..bundle import Bundle, Manifest
from ..cache import BundleCache, Cache
from ..canonical import wire_form
from ..journal import Journal, JournalRid
from ..model import decode, to_plain
from ..protocol.api_models import (
    BundlesPayload,
    FetchBundles,
    FetchManifests,
    FetchRids,
    ManifestsPayload,
    RidsPayload,
)
from ..rid import RID

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from ..rid import KoiNetNode

PIECE_BYTES = 64 << 10
PIECE_OBJECTS = 250
"""A piece of a response ends at either limit. Between two pieces, the server can give up."""
MAX_JOURNAL_PAGES = 2
"""In one response; further pages are reported as not found. A page takes hundreds of rows to make,
and a reader needs one at a time."""


class Audience(Protocol):
    """Access control for state queries and events."""

    def hidden_from(self, requester: KoiNetNode | None) -> Callable[[str], bool] | None:
        """Return a function that is True for hidden RIDs (as text); None if nothing is hidden.

        `requester` is the node that signed the request, None if it is unsigned.
        """
        ...


class _QueuedEvent(msgspec.Struct):
    rid: str


class ResponseHandler:
    """Answers the three state queries. `requester` is the node that signed the request."""

    cache: BundleCache

    def __init__(self, cache: BundleCache, journal: Journal | None = None) -> None:
        self.cache = cache
        self.journal = journal
        self.audience: Audience | None = None

    def _answers(self, requester: KoiNetNode | None) -> _Answers:
        hidden = None if self.audience is None else self.audience.hidden_from(requester)
        return _Answers(self.cache, self.journal, hidden)

    def visible_events(self, events: list[bytes], target: KoiNetNode | None) -> list[bytes]:
        """Return those queued events (as JSON) that a node may see.

        This is decided when they leave, because an event may wait in its queue for weeks.
        """
        hidden = None if self.audience is None else self.audience.hidden_from(target)
        if hidden is None:
            return events
        read = msgspec.json.Decoder(_QueuedEvent).decode
        return [event for event in events if not hidden(read(event).rid)]

    def fetch_rids(self, req: FetchRids, requester: KoiNetNode | None = None) -> RidsPayload:
        """Return the RIDs of the requested types, or of all types."""
        return RidsPayload([RID.from_string(rid) for rid in self._answers(requester).rids(req)])

    def fetch_manifests(
        self, req: FetchManifests, requester: KoiNetNode | None = None
    ) -> ManifestsPayload:
        """Return manifests by RID or, if the request has no RIDs, by type."""
        missing: list[RID] = []
        blobs = self._answers(requester).manifests(req, missing)
        manifests = [decode(blob, Manifest) for blob in blobs if blob]
        return ManifestsPayload(manifests, missing)

    def fetch_bundles(
        self, req: FetchBundles, requester: KoiNetNode | None = None
    ) -> BundlesPayload:
        """Return bundles by RID."""
        missing: list[RID] = []
        blobs = self._answers(requester).by_rid(req.rids, missing, "bundle")
        bundles = [decode(blob, Bundle) for blob in blobs if blob]
        return BundlesPayload(bundles, missing)

    def stream(
        self, req: FetchRids | FetchManifests | FetchBundles, requester: KoiNetNode | None = None
    ) -> Iterator[bytes]:
        """Yield the response's JSON in pieces, without the opening brace and `type`.

        A piece is empty if none of its RIDs was found.
        """
        missing: list[RID] = []
        answers = self._answers(requester)
        if isinstance(req, FetchRids):
            yield b'"rids":['
            yield from _joined(msgspec.json.encode(rid) for rid in answers.rids(req))
            yield b"]}"
            return
        if isinstance(req, FetchManifests):
            yield b'"manifests":['
            yield from _joined(answers.manifests(req, missing))
            yield b'],"not_found":%s}' % wire_form(missing)
            return
        yield b'"bundles":['
        yield from _joined(answers.by_rid(req.rids, missing, "bundle"))
        yield b'],"not_found":%s,"deferred":[]}' % wire_form(missing)


class _Answers:
    """The JSON for one requesting node. `hidden` returns True for RIDs that it may not see."""

    def __init__(
        self, cache: BundleCache, journal: Journal | None, hidden: Callable[[str], bool] | None
    ) -> None:
        self._cache = cache
        self._journal = journal
        self._hidden = hidden

    def _visible(self, rows: Iterable[Any]) -> Iterator[Any]:
        """Yield the rows whose RID is visible; the RID is the first column."""
        hidden = self._hidden
        return iter(rows) if hidden is None else (row for row in rows if not hidden(row[0]))

    def rids(self, req: FetchRids) -> Iterator[str]:
        """Yield the RIDs of some types."""
        if isinstance(self._cache, Cache):
            rows = _scan(self._cache, "rid, verified", req)
            yield from (rid for rid, verified in self._visible(rows) if verified)
        else:
            cached = self._cache.list_rids(req.rid_types or None)
            yield from (rid for (rid,) in self._visible((str(rid),) for rid in cached))

    def manifests(self, req: FetchManifests, missing: list[RID]) -> Iterator[bytes]:
        """Yield manifests by RID or, if the request has no RIDs, by type."""
        if req.rids:
            yield from self.by_rid(req.rids, missing, "manifest")
        elif isinstance(self._cache, Cache):
            rows = _scan(self._cache, "rid, manifest, verified", req)
            yield from (blob for _, blob, verified in self._visible(rows) if verified)
        else:
            cached = self._cache.list_rids(req.rid_types or None)
            yield from self.by_rid(cached, missing, "manifest")

    def by_rid(self, rids: list[RID], missing: list[RID], what: str) -> Iterator[bytes]:
        """Yield a manifest or bundle for each distinct RID, or b"" and add it to `missing`."""
        pages = 0
        for rid in dict.fromkeys(rids):
            blob = b""
            if isinstance(rid, JournalRid) and self._journal is not None and what == "bundle":
                pages += 1
                if pages <= MAX_JOURNAL_PAGES:
                    blob = _page(self._journal, rid, self._hidden)
            elif self._hidden is None or not self._hidden(str(rid)):
                blob = self._cached(rid, what)
            if not blob:
                missing.append(rid)
            yield blob

    def _cached(self, rid: RID, what: str) -> bytes:
        """Return a manifest or bundle, or b"" if there is no verified one."""
        if not isinstance(self._cache, Cache):
            bundle = self._cache.read(rid)
            if bundle is None or not bundle.verified:
                return b""
            return wire_form(bundle if what == "bundle" else bundle.manifest)
        columns = "verified, manifest, contents" if what == "bundle" else "verified, manifest"
        ((_, row),) = self._cache.rows_by_rid(columns, [rid])
        if row is None or not row[0]:
            return b""
        return b'{"manifest":%s,"contents":%s}' % row[1:] if what == "bundle" else bytes(row[1])


def _scan(cache: Cache, columns: str, req: FetchRids | FetchManifests) -> Iterator[Any]:
    # Small pages, because one stays in memory while the client does not read.
    return cache.scan(columns, req.rid_types or None, page=PIECE_OBJECTS, durable=True)


def _page(journal: Journal, rid: JournalRid, hidden: Callable[[str], bool] | None) -> bytes:
    return wire_form(Bundle.generate(rid, to_plain(journal.page(rid.reference, hidden))))


def _joined(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the parts that are not empty, separated by commas, in larger pieces."""
    piece = bytearray()
    separator = b""
    for count, part in enumerate(parts, 1):
        if part:
            piece += separator
            piece += part
            separator = b","
        if len(piece) >= PIECE_BYTES or count % PIECE_OBJECTS == 0:
            full, piece = bytes(piece), bytearray()
            yield full
    yield bytes(piece)
