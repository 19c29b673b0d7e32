"""Processing pipeline: five phases, as a generator that does no I/O itself.

    RID -> Manifest -> Bundle -> [cache] -> Network -> [broadcast] -> Final
             (skipped for FORGET)

`run` yields effects and receives their results. It never accesses a cache, a socket or a clock,
and can be suspended while a slow peer responds and other objects are processed. The result of a
`Fetch` is a Manifest, a Bundle or None; that of other effects is None. An object whose cache
action is done can enter at the Network phase, which is how a restarted node resumes.

`Chain` runs the handlers of one phase; `Gate` applies the policy before the handlers run.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, Literal

import msgspec

from ..canonical import matches
from ..knowledge import HandlerType, KnowledgeObject, KnowledgeSource, StopChain
from ..protocol.event import Event, EventType
from ..rid import RID, KoiNetNode

Chain = Callable[[HandlerType, KnowledgeObject], "KnowledgeObject | StopChain"]
Gate = Callable[[KnowledgeObject], bool]


class Fetch(msgspec.Struct, frozen=True, gc=False):
    """Get a missing manifest or bundle from the cache, or from another node."""

    what: Literal["manifest", "bundle"]
    rid: RID
    origin: Literal["cache", "network"]
    sender: KoiNetNode | None = None


class UpdateCache(msgspec.Struct, frozen=True, gc=False):
    """Write the object's bundle to the cache, or delete it (FORGET)."""

    kobj: KnowledgeObject


class Broadcast(msgspec.Struct, frozen=True, gc=False):
    """Send the normalised event to the targets."""

    event: Event
    targets: frozenset[KoiNetNode]


Effect = Fetch | UpdateCache | Broadcast
Run = Generator[Effect, Any, None]


def run(kobj: KnowledgeObject, chain: Chain, gate: Gate, *, stored: bool = False) -> Run:
    """Process one object; with `stored`, start after the cache action."""
    current: KnowledgeObject | StopChain | None = kobj
    if not stored:
        current = yield from _decide(kobj, chain, gate)
        if current is None:
            return
        yield UpdateCache(current)
    if not isinstance(current, KnowledgeObject):
        return
    current = chain(HandlerType.Network, current)
    if isinstance(current, StopChain):
        return
    event = current.normalized_event if current.network_targets else None
    if event is not None:
        yield Broadcast(event, frozenset(current.network_targets))
    chain(HandlerType.Final, current)


def _decide(
    kobj: KnowledgeObject, chain: Chain, gate: Gate
) -> Generator[Effect, Any, KnowledgeObject | None]:
    """Run the phases up to the cache action; return None to end the processing."""
    first = chain(HandlerType.RID, kobj)
    if isinstance(first, StopChain):
        return None
    completed = yield from _complete(first, chain, gate)
    if completed is None:
        return None
    if completed.source == KnowledgeSource.External and completed.manifest is not None:
        completed.verified = matches(completed.contents, completed.manifest.sha256_hash)
    decided = chain(HandlerType.Bundle, completed)
    if isinstance(decided, StopChain) or decided.normalized_event_type is None:
        return None
    return decided


def _complete(
    kobj: KnowledgeObject, chain: Chain, gate: Gate
) -> Generator[Effect, Any, KnowledgeObject | None]:
    """Get the manifest and contents that the Bundle phase requires."""
    if kobj.event_type is EventType.FORGET:
        if not gate(kobj):
            return None
        cached = yield Fetch("bundle", kobj.rid, "cache")
        if cached is None:
            return None
        kobj.manifest, kobj.contents = cached.manifest, cached.contents
        return kobj
    internal = kobj.source == KnowledgeSource.Internal
    origin: Literal["cache", "network"] = "cache" if internal else "network"
    if kobj.manifest is None:
        kobj.manifest = yield Fetch("manifest", kobj.rid, origin, kobj.sender)
        if kobj.manifest is None:
            return None
    if not gate(kobj):
        return None
    seen = chain(HandlerType.Manifest, kobj)
    if isinstance(seen, StopChain):
        return None
    if seen.contents is None:
        bundle = yield Fetch("bundle", seen.rid, origin, seen.sender)
        if bundle is None:
            return None
        announced = seen.manifest
        seen.manifest, seen.contents = bundle.manifest, bundle.contents
        if not gate(seen):
            return None
        if not internal and bundle.manifest != announced:
            # The handlers have judged another version; this one may be older than the cached one.
            seen = chain(HandlerType.Manifest, seen)
            if isinstance(seen, StopChain):
                return None
    return seen
