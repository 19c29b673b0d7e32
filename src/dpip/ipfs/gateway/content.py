"""Resolution of content paths to immutable ones, and the data that response modules work with."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from .. import ipns
from ..cid import CID
from ..errors import InvalidPath, IpfsError, LimitExceeded
from ..ipns.dnslink import DnsLinks, is_domain
from ..ipns.keys import parse_name
from ..unixfs import dag
from .workers import GatewayWorkers

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from ..blockstore import Blockstore
    from ..ipns.record_stores import DiskRecords
    from .formats import ResponseFormat
    from .request import ContentPath, GatewayRequest

MAX_NAMES = 32
"""Maximum length of a chain of IPNS names."""


class Unresolvable(IpfsError):
    """An IPNS name has no valid record in this store."""


@dataclass(frozen=True, slots=True)
class ContentSource:
    """What a gateway serves.

    `clock` returns nanoseconds since 1970. Without `dns`, domain names do not resolve by DNSLink.
    """

    store: Blockstore
    records: DiskRecords
    clock: Callable[[], int] = time.time_ns
    dns: DnsLinks | None = None
    other_url: Callable[[CID], str | None] = lambda _: None
    """Returns where clients can get an archive that cannot be read now."""
    workers: GatewayWorkers = field(default_factory=GatewayWorkers)
    """The threads in which the store is read."""


@dataclass(frozen=True, slots=True)
class ContentRequest:
    """A request for content: the immutable path that it resolves to, and its format."""

    request: GatewayRequest
    root: CID
    segments: tuple[str, ...]
    format: ResponseFormat
    cache_headers: dict[str, str]

    def headers(self, etag: str, roots: Sequence[CID]) -> dict[str, str]:
        """Return the headers of all content. `roots` has a CID for each segment of the path."""
        return {"etag": etag, "x-ipfs-roots": ",".join(map(str, roots)), **self.cache_headers}


def resolve_names(
    source: ContentSource, path: ContentPath
) -> tuple[CID, tuple[str, ...], int | None]:
    """Return the root and path segments that a path resolves to now, and for how many seconds.

    That is None for a path that never changes. Raises InvalidCid, or Unresolvable if a name has no
    valid record.

    Up to `MAX_NAMES` names are followed, and no block is read.
    """
    if not path.mutable:
        return CID.parse(path.root), path.segments, None
    now = source.clock()
    ages: list[int] = []
    target = f"/ipns/{path.root}"
    tail = path.segments
    while target.startswith("/ipns/"):
        if len(ages) == MAX_NAMES:
            raise LimitExceeded(f"chain of more than {MAX_NAMES} IPNS names")
        name, _, rest = target.removeprefix("/ipns/").partition("/")
        target, age = _follow(source, name, now)
        ages.append(age)
        tail = (*(part for part in rest.split("/") if part), *tail)
    root, segments = _target(target)
    return root, (*segments, *tail), min(ages)


def _follow(source: ContentSource, name: str, now: int) -> tuple[str, int]:
    """Return the target of a domain or a key, and the seconds for which it may be cached."""
    if not is_domain(name):
        record = _record(source, name, now)
        return record.value, min(record.ttl, record.expires - now) // ipns.SECOND
    if source.dns is None:
        raise InvalidPath(f"cannot resolve /ipns/{name}: this gateway does not use DNS")
    link = source.dns.resolve(name)
    return link.value, link.ttl


def _record(source: ContentSource, name: str, now: int) -> ipns.Record:
    try:
        record = source.records.get(parse_name(name))
        return ipns.verify(record.raw, parse_name(name), now)
    except IpfsError as error:
        raise Unresolvable(f"failed to resolve /ipns/{name}: {error}") from None


def _target(value: str) -> tuple[CID, tuple[str, ...]]:
    try:
        return dag.split(value)
    except InvalidPath as error:
        raise Unresolvable(f"an IPNS record points to {error}") from None
