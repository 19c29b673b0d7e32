"""Events about heads of published indexes: `orn:ipns.name:<k51…>`.

A record is signed by the key in its name, so any node may send it. It is accepted if it is valid,
not expired, and better than the stored one by IPNS rules: higher sequence, then later expiry. The
timestamps of manifests are ignored, because they are the time when a node found the record.
"""

from __future__ import annotations

import base64
import contextlib
import logging
from typing import TYPE_CHECKING, Any

from dpip.features.peers.events.records import BadClaim
from dpip.features.peers.events.rids import IpnsName
from dpip.ipfs import ipns
from dpip.ipfs.errors import IpfsError, NotFound
from dpip.ipfs.ipns import parse_name
from koinode import Bundle, KnowledgeObject

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.ipfs import CID
    from dpip.ipfs.ipns import DiskRecords
    from koinode import BundleCache

log = logging.getLogger(__name__)


def head_contents(record: ipns.Record) -> dict[str, Any]:
    """Return the contents of a bundle: the record in base64; value and sequence are informative."""
    return {
        "record": base64.b64encode(record.raw).decode(),
        "value": record.value,
        "sequence": record.sequence,
    }


def read_head(rid: IpnsName, contents: dict[str, Any], now: int | None = None) -> ipns.Record:
    """Return the record in a bundle; with `now` (nanoseconds since 1970), refuse expired ones.

    Raises BadClaim and IpfsError.
    """
    try:
        raw = base64.b64decode(contents["record"], validate=True)
    except (KeyError, TypeError, ValueError):
        raise BadClaim(f"{rid}: no IPNS record in base64") from None
    record = ipns.verify(raw, parse_name(rid.reference), now)
    if contents.get("value") != record.value or contents.get("sequence") != record.sequence:
        raise BadClaim(f"{rid}: value or sequence differs from the record")
    return record


class IndexHeads:
    """Heads of published and subscribed indexes, whose names are `names`.

    `clock` returns nanoseconds since 1970.
    """

    def __init__(
        self,
        records: DiskRecords,
        names: Callable[[], Iterable[CID]],
        clock: Callable[[], int],
    ) -> None:
        self._records = records
        self._names = names
        self._clock = clock

    def is_followed(self, name: str) -> bool:
        """Return whether this node publishes or subscribes to an index."""
        return any(one.encode("k") == name for one in self._names())

    def check(self, rid: IpnsName, contents: dict[str, Any], cache: BundleCache) -> None:
        """Raise BadClaim or IpfsError unless this head is better than the stored one."""
        record = read_head(rid, contents, self._clock())
        stored = _stored_record(rid, cache)
        if stored is not None and ipns.best([stored, record]) is not record:
            raise BadClaim(f"{rid}: the record is older than the stored one")

    def store(self, rid: IpnsName, contents: dict[str, Any]) -> None:
        """Store a head for gateways and subscribers, if its index is published or subscribed."""
        if self.is_followed(rid.reference):
            self._put(parse_name(rid.reference), read_head(rid, contents))

    def new_heads(self, cache: BundleCache) -> list[KnowledgeObject]:
        """Return events about heads that were published here or found outside the network."""
        events = []
        for name in self._names():
            rid, current = IpnsName(name.encode("k")), None
            stored = _stored_record(rid, cache)
            with contextlib.suppress(NotFound):
                current = self._records.get(name)
            if (best := ipns.best(filter(None, (stored, current)))) is None:
                continue
            if best != current:
                self._put(name, best)
            if best != stored:
                events.append(
                    KnowledgeObject.from_bundle(Bundle.generate(rid, head_contents(best)))
                )
        return events

    def _put(self, name: CID, record: ipns.Record) -> None:
        # It may have expired since it was received.
        with contextlib.suppress(IpfsError):
            self._records.put(name, record.raw, self._clock())
            log.info("the head of %s is %s", name.encode("k"), record.value)


def _stored_record(rid: IpnsName, cache: BundleCache) -> ipns.Record | None:
    bundle = cache.read(rid)
    if bundle is None:
        return None
    try:
        return read_head(rid, bundle.contents)
    except (BadClaim, IpfsError):
        return None
