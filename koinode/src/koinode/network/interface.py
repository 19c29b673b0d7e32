"""Network interface of a node (`node.network`): event queues, requests and the graph."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar

from ..bundle import utc_now
from ..cache import Cache, Tombstones, records_of, store_of
from ..errors import KoiError, UnreachablePeer
from ..journal import Cursors, Journal
from ..migration import claim, import_queues
from ..model import decode
from ..outbox import Outbox
from ..protocol.api_models import (
    BundlesPayload,
    EventsPayload,
    FetchBundles,
    FetchManifests,
    ManifestsPayload,
    PollEvents,
)
from ..protocol.consts import FETCH_BUNDLES_PATH, FETCH_MANIFESTS_PATH, POLL_EVENTS_PATH
from ..protocol.edge import EdgeType
from ..protocol.event import Event, EventType, ReceivedEvent
from ..protocol.node import NodeType
from ..protocol.wire import Envelopes, SequenceRange
from ..rid import RID, KoiNetNode, RIDType
from ..successors import Successors
from .address import AddressPolicy
from .background import Background
from .caller import RECEIVED_HEADER, SEQUENCE_HEADER, Caller, Endpoint
from .catch_up import CatchUp
from .contact import Contact, contact_successor, join
from .delivery import Delivery
from .graph import NetworkGraph
from .request_handler import RequestHandler
from .response_handler import ResponseHandler
from .transport import HttpTransport

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence
    from datetime import datetime
    from pathlib import Path

    from ..bundle import Bundle, Manifest
    from ..cache import BundleCache
    from ..identity import NodeIdentity
    from ..knowledge import KnowledgeObject
    from .background import Runner
    from .transport import Transport
    from .upkeep import Upkeep

T = TypeVar("T")
_REACHED_FROM_OUTSIDE = "reached from outside"
START_DELAY = 0.3
POLL_LIMIT = 1000
"""The number of events that one poll asks for. Nodes of this library also limit their size."""
_Address = tuple[KoiNetNode | None, str | None]
_Polled = tuple[KoiNetNode | None, list[Event]]

logger = logging.getLogger(__name__)


class NetworkInterface:
    """Event queues, requests and the graph. `first_contact` is `URL` or `RID@URL`.

    Only the first four arguments are required. Queues are stored in the cache's database; for a
    cache that is not a `Cache`, in a database beside `file_path`.
    """

    identity: NodeIdentity
    cache: BundleCache
    first_contact: str | None
    graph: NetworkGraph
    request_handler: RequestHandler
    response_handler: ResponseHandler
    event_queues_file_path: str | Path

    def __init__(
        self,
        file_path: str | Path,
        first_contact: str | None,
        cache: BundleCache,
        identity: NodeIdentity,
        *,
        allow_unsigned: bool = True,
        allowed_networks: Sequence[str] = (),
        sync: bool = False,
        transport: Transport | None = None,
        runner: Runner | None = None,
        clock: Callable[[], datetime] = utc_now,
    ) -> None:
        self.identity = identity
        self.cache = cache
        self.event_queues_file_path = file_path
        self.store = store_of(cache, file_path, sync=sync)
        self.records = records_of(cache, self.store)
        self.successors = Successors()
        self.graph = NetworkGraph(cache, identity)
        self.envelopes = Envelopes(identity, self.graph, allow_unsigned=allow_unsigned)
        self.outbox = Outbox(self.store)
        claim(self.store, identity.profile)
        import_queues(file_path, self.store, self.outbox)
        self.runner = runner or Background()
        policy = AddressPolicy.for_node(identity.profile.base_url, allowed=tuple(allowed_networks))
        self.transport = transport or HttpTransport(policy)
        self.is_local = policy.local
        """Whether no other machine can reach the node, so that it may call private addresses."""
        if self.store.row("SELECT 1 FROM meta WHERE key=?", (_REACHED_FROM_OUTSIDE,)):
            self.assume_reachable()
        self.caller = Caller(identity, self.graph, self.envelopes, self.transport, self.runner)
        self.peers = self.caller.peers
        self.caller.on_replaced = self._rediscover
        self._rediscovering = False
        self.first_contact = None
        self.contact: Contact | None = None
        if first_contact is not None:
            self.name_first_contact(first_contact)
        self.request_handler = RequestHandler(
            cache, self.graph, caller=self.caller, runner=self.runner
        )
        has_journal = isinstance(cache, Cache) and cache.store is self.store
        self.response_handler = ResponseHandler(cache, Journal(self.store) if has_journal else None)
        self.delivery = Delivery(
            self.outbox, self.caller, self.runner, self.response_handler, clock
        )
        self.cursors = Cursors(self.store)
        self.undated: frozenset[RIDType] = frozenset()
        self.urgent: Sequence[Collection[RIDType]] = ()
        """Groups of types that a catch-up reads one after the other, before all other types."""
        self.wants: Callable[[KoiNetNode, RIDType], bool] = lambda _node, _kind: True
        """Returns False for a type of interest that is not to be taken from a certain node."""
        self.on_found: Callable[[list[KnowledgeObject]], None] | None = None
        self.backlog: Callable[[KoiNetNode], int] = lambda _: 0
        self.upkeep: Upkeep | None = None
        self._catching_up: dict[KoiNetNode, CatchUp] = {}
        self._polls: dict[_Address, asyncio.Task[_Polled]] = {}
        self._received: dict[str, str] = {}

    def name_first_contact(self, text: str) -> None:
        """Set the first contact, as `URL` or `RID@URL`, before the node starts."""
        self.first_contact = text
        self.contact = Contact.parse(text)
        if self.contact.rid is not None:
            self.peers.record(self.contact.rid).url = self.contact.url
        if isinstance(self.transport, HttpTransport):
            self.transport.policy = self.transport.policy.naming(self.contact.url)

    def assume_reachable(self) -> None:
        """Treat the node as one that other machines can reach, although its base URL is loopback.

        It then calls loopback and private addresses only if they are in `allowed_networks`.
        """
        self.is_local = False
        if isinstance(self.transport, HttpTransport):
            self.transport.policy = replace(self.transport.policy, local=False)

    def note_message_from_outside(self) -> None:
        """Like `assume_reachable`, and remembered after a restart, as the sender's URL is."""
        with self.store.change() as connection:
            connection.execute("REPLACE INTO meta VALUES (?, '')", (_REACHED_FROM_OUTSIDE,))
        self.assume_reachable()
        logger.warning(
            "a message came from another machine or through a proxy, so this node no longer calls"
            " loopback or private addresses, except those in allowed_networks (in dpip, the"
            " setting peer_networks)"
        )

    def start(self) -> None:
        """Deliver events of an earlier run, and call the first contact unless it is a neighbour."""
        self.cursors.start()
        self.delivery.start()
        if self.contact is not None or self.graph.get_neighbors():
            self.runner.spawn(self._prepare())
        if self.contact is not None and not self._is_contact_connected():
            self.runner.spawn(join(self.contact, self.caller, self._is_contact_connected))

    def _is_contact_connected(self) -> bool:
        """Return whether the first contact is a neighbour, or this node itself."""
        if self.contact is None:
            return False
        peer = self.peers.get(self.contact.url)  # the URL need not be the one in its profile
        node = self.contact.rid or (peer.rid if peer else None)
        if node is None:
            is_own = self.identity.rid in self.graph.nodes_at(self.contact.url)
            return is_own or self._has_neighbor_at(self.contact.url)
        return node == self.identity.rid or node in self.graph.get_neighbors()

    def _rediscover(self, url: str) -> None:
        """Contact the node that replaced the first contact, if only a URL was configured."""
        contact = self.contact
        if contact is None or contact.rid is not None or contact.url != url or self._rediscovering:
            return
        if not self._has_neighbor_at(url):
            self._rediscovering = True
            self.runner.spawn(self._contact_successor(url))

    def _has_neighbor_at(self, url: str | None) -> bool:
        """Return whether a neighbour has this URL, and no other node has responded there since."""
        neighbors = self.graph.get_neighbors()
        nodes = self.graph.nodes_at(url) if url else []
        return any(node in neighbors and not self.peers.is_replaced(node) for node in nodes)

    async def _contact_successor(self, url: str) -> None:
        try:
            objects = await contact_successor(url, self.caller)
            if objects and self.on_found is not None:
                self.on_found(objects)
        except KoiError as error:
            logger.info("cannot contact the new node at %s: %s", url, error)
        finally:
            self._rediscovering = False

    async def _prepare(self) -> None:
        """Import the HTTP client, after a delay in which the node can answer its first requests.

        The client takes a fifth of an idle node's memory, so a node without peers does not load
        it.
        """
        await self.runner.sleep(START_DELAY)
        await self.transport.prepare()

    def stop(self, timeout: float = 2.0) -> None:
        """Continue to deliver for at most `timeout` seconds; the remaining events stay queued."""
        deadline = time.monotonic() + timeout
        while self.delivery.busy and time.monotonic() < deadline:
            time.sleep(0.01)
        self.delivery.stop()
        try:
            self.runner.call(self.transport.close())
        finally:
            self.runner.close()
            self._polls.clear()

    def push_event_to(self, event: Event, node: KoiNetNode, flush: bool = False) -> None:
        """Queue an event for a node, which is called or polls, according to its edge or profile."""
        if event.rid == self.identity.rid and event.event_type == EventType.NEW:
            self.caller.introduced(node)
        self.outbox.push(event.signed_form(), [node])
        if flush:
            self.flush_webhook_queue(node)
        else:
            self.delivery.wake([node])

    def flush_poll_queue(self, node: KoiNetNode, limit: int = 0) -> list[Event]:
        """Return the events queued for a node that polls.

        They stay queued until the node's next poll, which confirms that they arrived.
        """
        batch = self.outbox.poll(node, limit)
        return [] if batch is None else [decode(event, Event) for event in batch.events]

    def flush_webhook_queue(self, node: RID) -> None:
        """Deliver the events queued for a FULL node now; after a failure, they stay queued."""
        if not isinstance(node, KoiNetNode) or not self.delivery.is_webhook(node):
            return

        async def deliver() -> None:
            try:
                while await self.delivery.deliver(node):
                    pass
            except KoiError as error:
                logger.info("cannot deliver to %s: %s", node, error)

        self.runner.call(deliver())
        self.delivery.wake([node])

    @property
    def unreachable(self) -> dict[str, tuple[datetime, int]]:
        """The nodes to which delivery fails: since when, and the number of queued events."""
        return self.outbox.unreachable()

    def get_state_providers(self, rid_type: RIDType) -> list[KoiNetNode]:
        """Return the FULL nodes that answer state queries about a type."""
        return [
            rid
            for rid, profile in self.graph.profiles()
            if profile.node_type == NodeType.FULL
            and rid_type in profile.provides.state
            and rid != self.identity.rid
        ]

    def fetch_remote_bundle(self, rid: RID) -> Bundle | None:
        """Return the bundle from the first state provider that has it, or None."""
        return self.runner.call(self.find_bundle(rid, None))

    def fetch_remote_manifest(self, rid: RID) -> Manifest | None:
        """Return the manifest from the first state provider that has it, or None."""
        return self.runner.call(self.find_manifest(rid, None))

    async def find_bundle(self, rid: RID, sender: KoiNetNode | None) -> Bundle | None:
        """Ask the sender, or the state providers, for a bundle."""
        for node in self._holders(rid, sender):
            request = FetchBundles([rid])
            answer = await self._try(node, FETCH_BUNDLES_PATH, request, BundlesPayload, sender)
            for bundle in answer.bundles if answer else ():
                if bundle.rid == rid:
                    return bundle
        return None

    async def find_manifest(self, rid: RID, sender: KoiNetNode | None) -> Manifest | None:
        """Ask the sender, or the state providers, for a manifest."""
        request = FetchManifests(rids=[rid])
        for node in self._holders(rid, sender):
            answer = await self._try(node, FETCH_MANIFESTS_PATH, request, ManifestsPayload, sender)
            for manifest in answer.manifests if answer else ():
                if manifest.rid == rid:
                    return manifest
        return None

    def _holders(self, rid: RID, sender: KoiNetNode | None) -> list[KoiNetNode]:
        profile = None if sender is None else self.graph.get_node_profile(sender)
        if sender is not None and profile is not None and profile.node_type == NodeType.FULL:
            return [sender]
        providers = self.get_state_providers(type(rid))
        if sender is None:
            return providers
        # The answer will count as the sender's own.
        return [node for node in providers if not self.caller.is_stranger(node)]

    async def _try(
        self, node: KoiNetNode, path: str, request: Any, kind: type[T], sender: KoiNetNode | None
    ) -> T | None:
        """Ask a node for a part of an event; that of a signed event must be signed too."""
        try:
            answer = await self.caller.ask(await self.caller.peer(node, None), path, request, kind)
        except KoiError as error:
            logger.info("%s: %s", node, error)
            return None
        if sender is not None and answer.sender is None:
            logger.info("%s: an unsigned response cannot complete an event of %s", node, sender)
            return None
        return answer.payload

    def catch_up(
        self, node: KoiNetNode, rid_types: Sequence[RIDType], *, after: float = 0.0
    ) -> None:
        """Synchronise some types with a node in the background, and queue the differences."""
        if self.on_found is not None:
            work = CatchUp(
                node,
                self.records,
                self.caller,
                self.on_found,
                backlog=self.backlog,
                cursors=self.cursors,
                tombstones=Tombstones(self.store),
                undated=self.undated,
                urgent=self.urgent,
            )
            work.wanted.update(kind for kind in rid_types if self.wants(node, kind))
            self.runner.spawn(self._catch_up(work, node, after=after))
        if self.upkeep is not None:
            self.upkeep.start()

    def resynchronize(self) -> None:
        """Fetch what this node has refused so far. Call it when its policy admits more than before.

        A journal lists each change once, whether or not its reader accepts it.
        """
        self.cursors.rewind()
        for node, profile in self.graph.profiles():
            edge = self.graph.get_edge_profile(source=node, target=self.identity.rid)
            if edge is not None and profile.node_type == NodeType.FULL:
                self.catch_up(node, edge.rid_types)

    async def _catch_up(self, work: CatchUp, node: KoiNetNode, *, after: float) -> None:
        if after:
            await self.runner.sleep(after)
        profile = self.graph.get_node_profile(node)
        if profile is not None and profile.node_type != NodeType.FULL:
            return  # it has no server that could be asked
        if node in self._catching_up:
            # One at a time: a second run could overlook objects that the first one has queued.
            self._catching_up[node].wanted.update(work.wanted)
            return
        self._catching_up[node] = work
        try:
            await work.run()
        finally:
            del self._catching_up[node]

    def poll_neighbors(self) -> list[Event]:
        """Poll the peers and the first contact, and return their events."""
        return [event for _, events in self.poll() for event in events]

    def poll(self) -> list[tuple[KoiNetNode | None, list[Event]]]:
        """Poll all peers that queue events for this node, and skip those that fail.

        Each peer sends one portion of its events. A response that takes longer than the timeout
        for silence goes on arriving in the background, and a later call returns it.
        """
        return [answer for answer in self.runner.call(self._poll_all()) if answer[1]]

    async def _poll_all(self) -> list[_Polled]:
        if not isinstance(self.transport, HttpTransport):
            # Only with this transport is the runner known to be an event loop of asyncio.
            return await self.runner.gather([self._poll_one(*peer) for peer in self._polled()])
        for peer in self._polled():
            if peer not in self._polls:
                self._polls[peer] = asyncio.create_task(self._poll_one(*peer))
        if self._polls:
            # One slow peer must not hold back the events of the others.
            await asyncio.wait(self._polls.values(), timeout=self.caller.timeout)
        finished = [peer for peer, poll in self._polls.items() if poll.done()]
        return [self._polls.pop(peer).result() for peer in finished]

    def _polled(self) -> Sequence[_Address]:
        partial = self.identity.profile.node_type == NodeType.PARTIAL
        providers: list[_Address] = []
        for node in self.graph.get_neighbors():
            profile = self.graph.get_node_profile(node)
            edge = self.graph.get_edge_profile(source=node, target=self.identity.rid)
            asks = partial or (edge is not None and edge.edge_type == EdgeType.POLL)
            if profile is None or profile.node_type != NodeType.FULL or not asks:
                continue
            if not self.peers.is_replaced(node) or not self._has_neighbor_at(profile.base_url):
                providers.append((node, None))
        if (
            partial
            and self.contact is not None
            and not (providers and self._is_contact_connected())
        ):
            providers.append((self.contact.rid, self.contact.url))
        return providers

    async def _poll_one(self, node: KoiNetNode | None, url: str | None) -> _Polled:
        try:
            peer = await self.caller.peer(node, url)
            return peer.rid, await self._poll_peer(peer)
        except UnreachablePeer as error:
            logger.info("cannot poll %s: %s", node or url, error)
        except KoiError as error:
            logger.warning("cannot poll %s: %s", node or url, error)
        return node, []

    async def _poll_peer(self, peer: Endpoint) -> list[Event]:
        headers = {RECEIVED_HEADER: self._received.get(peer.url, "0")}
        answer = await self.caller.ask(
            peer, POLL_EVENTS_PATH, PollEvents(limit=POLL_LIMIT), EventsPayload, headers=headers
        )
        numbers = SequenceRange.parse(answer.headers.get(SEQUENCE_HEADER, ""))
        lane, first, last = numbers or ("", 0, 0)
        if lane:
            self._received[peer.url] = f"{lane}:{last}"
        sender = answer.sender
        if lane and sender is None:
            # No header can name this lane, so no other node can mark its events as received.
            lane = f"{peer.url}\n{lane}"
        return [
            ReceivedEvent(
                event.rid, event.event_type, event.manifest, event.contents, sender, lane, seq
            )
            for seq, event in enumerate(answer.payload.events, first)
        ]
