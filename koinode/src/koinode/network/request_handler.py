"""Blocking requests to other nodes, by RID or by URL."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import finalize

from ..errors import InvalidContents
from ..model import convert
from ..protocol.api_models import (
    BundlesPayload,
    EventsPayload,
    FetchBundles,
    FetchManifests,
    FetchRids,
    ManifestsPayload,
    PollEvents,
    RidsPayload,
)
from ..protocol.consts import (
    FETCH_BUNDLES_PATH,
    FETCH_MANIFESTS_PATH,
    FETCH_RIDS_PATH,
    POLL_EVENTS_PATH,
)
from ..protocol.wire import Envelopes
from .address import AddressPolicy
from .background import Background
from .caller import Caller
from .transport import HttpTransport

if TYPE_CHECKING:
    from ..cache import BundleCache
    from ..rid import RID, KoiNetNode
    from .background import Runner
    from .graph import NetworkGraph

T = TypeVar("T")


class RequestHandler:
    """The five requests of the protocol. All raise UnreachablePeer or UnusableAnswer.

    Each accepts either a request model as `req`, or its fields as keyword arguments. A handler
    made with only a cache and a graph has its own connections: see `standalone`.
    """

    cache: BundleCache
    graph: NetworkGraph

    def __init__(
        self,
        cache: BundleCache,
        graph: NetworkGraph,
        *,
        caller: Caller | None = None,
        runner: Runner | None = None,
    ) -> None:
        self.cache = cache
        self.graph = graph
        if caller is None or runner is None:
            own = Background()
            caller, runner = standalone(graph, own), own
            finalize(self, _close, own, caller)
        self._caller, self._runner = caller, runner

    def get_url(self, node_rid: KoiNetNode | None, url: str | None) -> str:
        """Return the URL of a node, or else the given URL."""
        return self._runner.call(self._caller.peer(node_rid, url)).url

    def broadcast_events(
        self,
        node: RID | None = None,
        url: str | None = None,
        req: EventsPayload | None = None,
        **kwargs: Any,
    ) -> None:
        """Deliver events immediately."""
        payload = _request(EventsPayload, req, kwargs)

        async def deliver() -> None:
            await self._caller.broadcast(await self._caller.peer(node, url), payload.events)

        self._runner.call(deliver())

    def poll_events(
        self,
        node: RID | None = None,
        url: str | None = None,
        req: PollEvents | None = None,
        **kwargs: Any,
    ) -> EventsPayload:
        """Return the events that a node has queued for this one."""
        payload = _request(PollEvents, req, kwargs)
        return self._ask(node, url, POLL_EVENTS_PATH, payload, EventsPayload)

    def fetch_rids(
        self,
        node: RID | None = None,
        url: str | None = None,
        req: FetchRids | None = None,
        **kwargs: Any,
    ) -> RidsPayload:
        """Return the RIDs of some types that a node holds."""
        return self._ask(node, url, FETCH_RIDS_PATH, _request(FetchRids, req, kwargs), RidsPayload)

    def fetch_manifests(
        self,
        node: RID | None = None,
        url: str | None = None,
        req: FetchManifests | None = None,
        **kwargs: Any,
    ) -> ManifestsPayload:
        """Return manifests by RID or by type."""
        payload = _request(FetchManifests, req, kwargs)
        return self._ask(node, url, FETCH_MANIFESTS_PATH, payload, ManifestsPayload)

    def fetch_bundles(
        self,
        node: RID | None = None,
        url: str | None = None,
        req: FetchBundles | None = None,
        **kwargs: Any,
    ) -> BundlesPayload:
        """Return bundles by RID."""
        payload = _request(FetchBundles, req, kwargs)
        return self._ask(node, url, FETCH_BUNDLES_PATH, payload, BundlesPayload)

    def _ask(self, node: RID | None, url: str | None, path: str, payload: Any, kind: type[T]) -> T:
        async def ask() -> T:
            peer = await self._caller.peer(node, url)
            return (await self._caller.ask(peer, path, payload, kind)).payload

        return self._runner.call(ask())


def standalone(graph: NetworkGraph, runner: Runner) -> Caller:
    """Return a caller with its own connections, for the node that a graph belongs to."""
    identity: Any = graph.identity
    envelopes = Envelopes(identity, graph, allow_unsigned=True)
    addresses = AddressPolicy.for_node(identity.profile.base_url)
    return Caller(identity, graph, envelopes, HttpTransport(addresses), runner)


def _close(runner: Background, caller: Caller) -> None:
    if runner.running:
        runner.call(caller.transport.close())
        runner.close()


def _request(kind: type[T], req: T | None, fields: dict[str, Any]) -> T:
    if req is not None:
        return req
    known = {field.name for field in dataclasses.fields(kind)}  # type: ignore[arg-type]
    if unknown := sorted(fields.keys() - known):
        raise InvalidContents(f"{kind.__name__} has no {', '.join(unknown)}")
    return convert(fields, kind)
