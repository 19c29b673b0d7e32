"""The KOI-net node inside a dpip node.

koinode knows the protocol, but nothing of packages. It works in threads of its own, and a dpip node
in an event loop. This module joins the two:

    other nodes ──► `answer` ──► koinode ──► EventHandlers ──► EventImporter ──► the catalog
    other nodes ◄─────────────── koinode ◄── EventPublisher ◄─────────────────── the catalog

A `KoiNode` is made together with the dpip node, but cannot start until that knows its own address.
So it has three states. Before `join`, requests get NodeStarting. Inside `join`, it answers, and its
background tasks run. After `join`, it has left the network, and `close` ends it.

Starting and leaving block, because they open databases and wait for threads. So both run in a
thread, and must be finished even if the task that waits for them is cancelled.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from starlette.responses import Response

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.base.http.addresses import admitted_networks, is_listed_address
from dpip.base.system.files import make_private
from dpip.features.peers.added_peers import AddedPeers
from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.peers.configuration import is_secret_url, withheld_routes
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.importer import EventImporter
from dpip.features.peers.events.publisher import IDLE_INTERVAL, EventPublisher
from dpip.features.peers.events.quota import UnlistedNodeQuota
from dpip.features.peers.events.rids import KINDS, IpnsName, PrivateRelease, PypiSignedRule
from dpip.features.peers.events.trust import (
    ReaderAudience,
    Trust,
    TrustPolicy,
    TrustTerms,
    key_hashes,
    load_terms,
    save_terms,
)
from dpip.features.peers.operations import contact_url
from dpip.features.peers.recovery import recover_events, recover_identity, recover_state
from dpip.node.access.public_services import (
    OwnerChoices,
    PublicService,
    is_reachable,
    open_services,
)
from dpip.store.checks.damage import REPLACED_KEY
from dpip.store.checks.problems import Problem
from dpip.store.state import findings
from dpip.store.state.findings import Finding
from dpip.store.team_config import with_team_settings
from koinode import Cache, KoiError, KoiNetEdge, KoiNetNode, NodeInterface
from koinode.network.contact import Contact, introduce
from koinode.network.response_handler import ResponseHandler
from koinode.network.transport import HttpTransport
from koinode.processor.default_handlers import coordinator_handlers
from koinode.protocol.consts import PREFIX
from koinode.protocol.node import NodeProfile, NodeProvides, NodeType
from koinode.server import App

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Container, Mapping

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    from dpip.features.peers.events.index_heads import IndexHeads
    from dpip.node.core import NodeCore
    from koinode import KnowledgeHandler
    from koinode.signing import PrivateKey

    Work = Callable[[], Awaitable[object]]

log = logging.getLogger(__name__)
HEAD_INTERVAL = 0.25
"""Seconds between checks for new IPNS records of published and subscribed indexes."""


class NodeStarting(DpipError):
    """The node is not connected to its peers yet."""

    slug = "node-starting"
    default_hint = "try again in a moment"


class PeersUnusable(DpipError):
    """The node cannot take part in the network."""

    slug = "peers-unusable"
    default_hint = "move a damaged koi.sqlite3 away: peers send their events again"


class KoiConnection:
    """The KOI node once it has started. The parts that are built before it ask here."""

    def __init__(self) -> None:
        self.node: NodeInterface | None = None
        self.added: Container[str] = ()
        """The RIDs of the peers from `dpip peers add`."""
        self.blocked: Container[KoiNetNode] = ()


class _Started(NamedTuple):
    """A running KOI node, with the two parts that connect it to the catalog."""

    node: NodeInterface
    importer: EventImporter
    publisher: EventPublisher


class _KoiResponse(Response):
    """Leaves a request to koinode, which is an ASGI application with its own status and headers."""

    def __init__(self, application: App) -> None:
        super().__init__()
        self._application = application

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._application(scope, receive, send)


class KoiNode:
    """The KOI-net node: its answers to other nodes, and background tasks.

    Private events are stored like any others, and `Trust.is_hidden` keeps them from every answer
    and delivery. Only a request with a valid token goes to an app that hides nothing.
    Nothing is remembered about who had a token, so one that is revoked or expired ends at once.

    `heads` are those of published and subscribed indexes, and `signed_rules` handles events about
    blocks.
    """

    def __init__(
        self,
        core: NodeCore,
        connection: KoiConnection,
        heads: IndexHeads,
        signed_rules: KnowledgeHandler,
    ) -> None:
        self._core = core
        self._settings = settings = core.settings
        self._heads = heads
        self._signed_rules = signed_rules
        self.blocked = BlockedNodes(core.stored.state)
        trusted_nodes = with_team_settings(settings, core.stored.state).trusted_nodes
        home = core.stored.home
        self._database = PeerDatabase(home.peer_database)
        nodes, sender_of = key_hashes(trusted_nodes), self._database.sender
        self.trust = Trust(nodes, core.index, heads.is_followed, self.blocked, sender_of)
        self._terms = TrustTerms(nodes, withheld_routes(core.index))
        self._folder = home.koi
        """It has the state and the key of the KOI node."""
        self._expects_peers = bool(settings.first_contact) or home.mirror_config.exists()
        """Whether events are created even without peers, for later subscribers."""
        self._contacted = asyncio.Event()
        """Set by a request of another node. It wakes the publisher, which idles without peers."""
        self._joined = asyncio.Event()
        self.added = AddedPeers(self._database)
        self._catalog = core.stored.catalog
        self._app: App | None = None
        """Answers other nodes, and hides private events."""
        self._app_for_readers: App | None = None
        """Answers requests with a valid token, and shows private events too."""
        self._connection = connection
        self._untrusted: Mapping[str, KoiNetNode] = {}
        """The peers that have reported projects without being trusted, by project."""

    @property
    def node(self) -> NodeInterface | None:
        """The KOI node, once it has started."""
        return self._connection.node

    def peer_problems(self) -> dict[str, str]:
        """Return the other nodes by RID, each with why events do not flow, or an empty string."""
        if self.node is None:
            return {}
        # Added peers keep KOI-net open, so the owner must see them even without a profile.
        problems = dict.fromkeys(self.added, "its profile is gone: add it again, or remove it")
        for rid, _profile in self.node.graph.profiles():
            if rid == self.node.identity.rid:
                continue
            is_failing = str(rid) in self.node.network.unreachable
            reasons = ["events cannot be delivered"] if is_failing else []
            if reason := _catch_up_problem(self.node, rid):
                reasons.append(f"cannot catch up with it: {reason}")
            problems[str(rid)] = "; ".join(reasons)
        return problems

    def missed_events(self) -> Problem | None:
        """Return a problem if catching up with a trusted peer keeps failing. Thread-safe."""
        if (node := self.node) is None or not self._joined.is_set():
            return None
        reasons = [
            f"{rid}: {reason}"
            for rid, _profile in node.graph.profiles()
            if self.trust.trusts(rid) and (reason := _catch_up_problem(node, rid))
        ]
        if self.trust.nodes and not any(map(self.trust.trusts, node.graph.get_neighbors())):
            # A new node cannot know yet whether its first contact is the one that it trusts.
            reasons += list(node.network.caller.failing_contacts.values())
        if not reasons:
            return None
        return Problem(
            "peers",
            "The node cannot catch up with a trusted peer, so it may lack its blocks and pages.",
            "Check that the peer runs and can be reached. If it is gone, run"
            " `dpip peers remove PEER`, and take it out of the setting first_contact.",
            "; ".join(reasons),
            is_degraded=True,
        )

    def untrusted_peer(self, name: str) -> str | None:
        """Return the peer that has reported a project, if it is not trusted."""
        peer = self._untrusted.get(name)
        return None if peer is None else str(peer)

    @property
    def problems(self) -> dict[str, str]:
        """Errors of the KOI node's background tasks by name; empty strings for tasks that work."""
        if self.node is None or not self._joined.is_set():
            return {}
        return {f"peers: {name}": text for name, text in self.node.problems.items()}

    async def answer(self, request: Request) -> Response:
        """Answer a request below `/koi-net`. Raises NodeStarting."""
        has_token = self._core.access.readers.has_valid_token(request)
        application = self._app_for_readers if has_token else self._app
        if application is None:
            raise NodeStarting("the node is starting")
        self._contacted.set()
        return _KoiResponse(application)

    @contextlib.asynccontextmanager
    async def join(self, url: str) -> AsyncIterator[Mapping[str, Work]]:
        """Take part in the network while the context is open; `url` is the address of this node.

        Yields the background tasks to run, by name. Raises PeersUnusable.
        """
        node, importer, publisher = await self._start_in_thread(url)
        self._connection.added, self._connection.blocked = self.added, self.blocked
        self._connection.node = node
        self._untrusted = importer.untrusted
        self._app = App(node, lifespan=False)
        for_readers = ResponseHandler(node.cache, node.network.response_handler.journal)
        for_readers.audience = ReaderAudience(self.trust)
        self._app_for_readers = App(node, lifespan=False, responses=for_readers)
        self._joined.set()
        should_publish = partial(self._should_publish, node)
        try:
            yield {
                # These names are labels of metrics, so users' dashboards depend on them.
                "peers: incoming events": importer.run,
                "peers: outgoing events": lambda: publisher.run(should_publish, self._contacted),
                "peers: index heads": lambda: self._publish_heads(node),
            }
        finally:
            self._joined.clear()
            await asyncio.shield(
                asyncio.to_thread(self._leave, node, self._app, self._app_for_readers)
            )

    async def _start_in_thread(self, url: str) -> _Started:
        """Start the KOI node without blocking the event loop. Raises PeersUnusable."""
        loop = asyncio.get_running_loop()
        starting = asyncio.ensure_future(asyncio.to_thread(self._start, url, loop))
        try:
            return await asyncio.shield(starting)
        except KoiError as error:
            raise PeersUnusable(str(error)) from None
        except asyncio.CancelledError:
            # The thread cannot be cancelled, so stop the node when it has started.
            with contextlib.suppress(KoiError, DpipError, OSError):
                started = await starting
                await asyncio.to_thread(self._leave, started.node)
            raise

    async def key(self) -> PrivateKey:
        """Return the key of the node once it has joined. Raises NodeStarting."""
        return (await self.started()).identity.key

    async def started(self) -> NodeInterface:
        """Return the KOI node once it has joined. Raises NodeStarting."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._joined.wait(), self._settings.timeouts.koi_start)
        if self.node is None or not self._joined.is_set():
            raise NodeStarting("the node is not in the network", hint="see `dpip status`")
        return self.node

    def close(self) -> None:
        """Close the peer database, after `join` has ended."""
        self._database.close()

    def _should_publish(self, node: NodeInterface) -> bool:
        """Return whether events must be created, because there are or will be peers."""
        has_peers = any(rid != node.identity.rid for rid, _ in node.graph.profiles())
        return has_peers or self._expects_peers

    async def _publish_heads(self, node: NodeInterface) -> None:
        """Publish new heads that other processes published or found, for ever."""
        while True:
            events = await asyncio.to_thread(self._heads.new_heads, node.cache)
            if events:
                node.processor.accept(events)
            if self._should_publish(node):
                await asyncio.sleep(HEAD_INTERVAL)
            else:
                # Nobody waits for them, so a laptop need not wake up four times a second.
                await asyncio.sleep(2 * IDLE_INTERVAL)

    def _start(self, url: str, loop: asyncio.AbstractEventLoop) -> _Started:
        """Start the KOI node; close everything again if that fails."""
        with contextlib.suppress(OSError):
            # It holds the node's key, and the home may be open to other users.
            self._folder.mkdir(parents=True, exist_ok=True)
            make_private(self._folder)
        recover_state(self._folder)
        cache = Cache(self._folder)
        importer = EventImporter(
            catalog=self._catalog,
            database=self._database,
            cache=cache,
            pages=self._core.pages.upstream,
            trust=self.trust,
            loop=loop,
        )
        try:
            recover_events(self._database, cache, self._catalog.epoch)
            node = self._build(url, importer, cache)
        except BaseException:
            # There is no node yet, which would close the cache.
            cache.store.abandon()
            raise
        try:
            node.start()
            self.blocked.watch(partial(self._apply_terms, node, importer))
        except BaseException:
            self._leave(node)
            raise
        self._introduce_to_further_contacts(node)
        publisher = EventPublisher(
            self._catalog,
            self._database,
            node.processor,
            cache,
            is_secret=partial(is_secret_url, self._settings, self._core.index),
            is_private=self._core.index.is_private,
            is_disowned=self.trust.is_disowned,
        )
        return _Started(node, importer, publisher)

    def _introduce_to_further_contacts(self, node: NodeInterface) -> None:
        """Greet the other nodes in the setting `first_contact`. koinode takes only the first."""
        transport = node.network.transport
        for written in self._settings.first_contact[1:]:
            contact = Contact.parse(contact_url(written))
            if isinstance(transport, HttpTransport):
                transport.policy = transport.policy.naming(contact.url)
            node.network.runner.spawn(introduce(contact, node.network.caller, node.network.runner))

    def _build(self, url: str, importer: EventImporter, cache: Cache) -> NodeInterface:
        """Return the KOI node with dpip's handlers and its rules of trust. It is not started."""
        settings, trust = self._settings, self.trust
        lost_key = recover_identity(self._folder, cache)
        if lost_key is not None:
            # Invitations name the key. It is a known problem for as long as an old one is valid.
            finding = Finding(REPLACED_KEY, "identity.pem", "", "", fingerprint=lost_key)
            with contextlib.suppress(DiskFull, HomeNotWritable):
                findings.update(self._core.stored.state, found=[finding])
        handlers = EventHandlers(
            trust, self._heads, on_event=importer.add_event, on_hint=importer.recheck
        )
        node = NodeInterface(
            name=settings.name,
            profile=node_profile((settings.public_url or url).rstrip("/") + PREFIX),
            identity_file_path=self._folder / "identity.json",
            cache=cache,
            use_kobj_processor_thread=True,
            first_contact=next(map(contact_url, settings.first_contact), None),
            handlers=[*coordinator_handlers, *handlers.handlers, self._signed_rules],
            rid_types_of_interest=(KoiNetNode, KoiNetEdge, *KINDS),
            policy=TrustPolicy(trust, UnlistedNodeQuota(cache.store), may_call=self._may_call),
            is_stranger=lambda sender: not trust.trusts(sender),
            allowed_networks=tuple(settings.peer_networks),
            allow_unsigned=settings.allow_unsigned,
        )
        if is_reachable(settings):
            # With `https_only`, or behind a proxy, `url` is loopback even on a server.
            node.network.assume_reachable()
        node.network.undated = frozenset({IpnsName, PypiSignedRule})
        # Pages come last, because there may be millions of their files. Anybody can add profiles,
        # so rules do not wait for those either.
        node.network.urgent = ({PypiSignedRule, IpnsName}, {KoiNetNode, KoiNetEdge})
        node.network.wants = trust.wants
        node.network.response_handler.audience = trust
        return node

    def _may_call(self, url: str) -> bool:
        """Return whether the node with a URL may become a peer, which this node calls and informs.

        A peer stays after its token has been revoked. So while KOI-net is closed, a token lets a
        client poll, but only a machine that needs no token can be a peer.
        """
        settings = self._settings._replace(public_services=self._core.access.public_services)
        choices = OwnerChoices(
            has_added_peers=bool(self.added), has_trusted_nodes=bool(self.trust.nodes)
        )
        if PublicService.KOI_NET in open_services(settings, choices):
            return True
        with contextlib.suppress(ValueError):
            networks = admitted_networks(settings.private_readers)
            if is_listed_address(networks, urlsplit(url).hostname or ""):
                return True
        text = "a node has not become a peer, because koi-net is not in the setting public_services"
        log.warning(text, extra={"cause": "closed to peers"})
        return False

    def _apply_terms(
        self, node: NodeInterface, importer: EventImporter, blocked: frozenset[str]
    ) -> None:
        """Exchange all events again if this node trusts, or shows, more than before.

        It is called at the start, and whenever the set of `blocked` nodes changes.
        """
        terms = replace(self._terms, blocked=blocked)
        before = load_terms(self._database)
        if terms == before:
            return
        if terms.widens(before):
            # This node has turned away events that it would accept now.
            node.network.resynchronize()
        for peer in terms.newly_trusted(before):
            # The events that it has sent are stored already, and will not arrive again.
            importer.import_again(peer)
        journal = node.network.response_handler.journal
        if journal is not None and (terms.shows_more(before) or terms.newly_trusted(before)):
            # Other nodes have read past the events that were hidden from them.
            journal.invalidate_cursors()
        save_terms(self._database, terms)

    def _leave(self, node: NodeInterface, *applications: App) -> None:
        self.blocked.watch(None)
        for application in applications:
            application.close()
        with contextlib.suppress(KoiError):
            node.close()


def _catch_up_problem(node: NodeInterface, rid: KoiNetNode) -> str:
    """Return why a node keeps failing to fetch what it has missed from a peer; usually empty."""
    peer = node.network.peers.get(rid)
    return "" if peer is None else peer.catch_up_problem


def node_profile(base_url: str) -> NodeProfile:
    """Return the KOI-net profile of a dpip node."""
    kinds = [KoiNetNode, KoiNetEdge, *KINDS, PrivateRelease]
    return NodeProfile(
        base_url=base_url,
        node_type=NodeType.FULL,
        provides=NodeProvides(event=kinds, state=kinds),
    )
