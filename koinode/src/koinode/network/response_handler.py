"""Responses to state queries from the cache: as models, or as a stream of JSON.

Bundles whose contents do not match the hash in their manifest are never sent, nor are changes
that are not committed yet. Objects that the `Audience` hides from the requesting node are
reported as not found, and their events are left out of polls and deliveries.
"""

from __future__ import annotations

from itertools import islice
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

CHUNK = 1000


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
        manifests = [
            decode(blob, Manifest) for blob in self._answers(requester).manifests(req, missing)
        ]
        return ManifestsPayload(manifests, missing)

    def fetch_bundles(
        self, req: FetchBundles, requester: KoiNetNode | None = None
    ) -> BundlesPayload:
        """Return bundles by RID."""
        missing: list[RID] = []
        blobs = self._answers(requester).by_rid(req.rids, missing, "bundle")
        bundles = [decode(blob, Bundle) for blob in blobs]
        return BundlesPayload(bundles, missing)

    def stream(
        self, req: FetchRids | FetchManifests | FetchBundles, requester: KoiNetNode | None = None
    ) -> Iterator[bytes]:
        """Yield the response's JSON in pieces, without the opening brace and `type`."""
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
            rows = self._cache.scan("rid, verified", req.rid_types or None, durable=True)
            yield from (rid for rid, verified in self._visible(rows) if verified)
        else:
            cached = self._cache.list_rids(req.rid_types or None)
            yield from (rid for (rid,) in self._visible((str(rid),) for rid in cached))

    def manifests(self, req: FetchManifests, missing: list[RID]) -> Iterator[bytes]:
        """Yield manifests by RID or, if the request has no RIDs, by type."""
        if req.rids:
            yield from self.by_rid(req.rids, missing, "manifest")
        elif isinstance(self._cache, Cache):
            columns = "rid, manifest, verified"
            rows = self._cache.scan(columns, req.rid_types or None, durable=True)
            yield from (blob for _, blob, verified in self._visible(rows) if verified)
        else:
            cached = self._cache.list_rids(req.rid_types or None)
            yield from self.by_rid(cached, missing, "manifest")

    def by_rid(self, rids: list[RID], missing: list[RID], what: str) -> Iterator[bytes]:
        """Yield manifests or bundles by RID; add the others to `missing`."""
        wanted: list[RID] = []
        for rid in rids:
            if isinstance(rid, JournalRid) and self._journal is not None and what == "bundle":
                page = self._journal.page(rid.reference, self._hidden)
                yield wire_form(Bundle.generate(rid, to_plain(page)))
            elif self._hidden is not None and self._hidden(str(rid)):
                missing.append(rid)
            else:
                wanted.append(rid)
        yield from self._cached(wanted, missing, what)

    def _cached(self, rids: list[RID], missing: list[RID], what: str) -> Iterator[bytes]:
        if not isinstance(self._cache, Cache):
            for rid in rids:
                bundle = self._cache.read(rid)
                if bundle is None or not bundle.verified:
                    missing.append(rid)
                else:
                    yield wire_form(bundle if what == "bundle" else bundle.manifest)
            return
        for rid, row in self._cache.rows_by_rid("manifest, contents, verified", rids):
            if row is None or not row[2]:
                missing.append(rid)
            else:
                yield row[0] if what == "manifest" else _bundle(row)


def _bundle(row: Any) -> bytes:
    return b'{"manifest":%s,"contents":%s}' % (row[0], row[1])


def _joined(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the parts separated by commas, in larger blocks."""
    source = iter(parts)
    first = True
    while chunk := list(islice(source, CHUNK)):
        yield (b"" if first else b",") + b",".join(chunk)
        first = False
