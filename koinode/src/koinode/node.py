"""`NodeInterface`: a KOI-net node, assembled from cache, identity, network and processor."""

from __future__ import annotations

import inspect
import logging
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from .bundle import utc_now
from .cache import BundleCache, Cache
from .identity import NodeIdentity
from .network.interface import NetworkInterface
from .network.upkeep import Upkeep
from .processor.default_handlers import default_handlers, subscribe, types_of_interest
from .processor.interface import MAX_BYTES, ProcessorInterface
from .processor.policy import is_forwarded
from .protocol.event import EventType
from .rid import KoiNetNode

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from datetime import datetime
    from pathlib import Path
    from typing import Self

    from .knowledge import KnowledgeHandler
    from .network.background import Runner
    from .network.transport import Transport
    from .processor.policy import Policy
    from .protocol.node import NodeProfile
    from .rid import RIDType

logger = logging.getLogger(__name__)


class NodeInterface:
    """A KOI-net node: its `cache`, `identity`, `network` and `processor`.

    With only a name and a profile, the node uses protocol 1.0 and also signs: it accepts plain
    messages, and sends them to peers without a key. `allow_unsigned=False` restricts it to the
    signed protocol, `keyless=True` to the plain one. `first_contact` is a URL, or `RID@URL`;
    `first_contact_token` is sent to that URL alone, as a bearer token.
    `successors` are the nodes that replace others, by the old RID: see `hand_over`.

    State is stored in the identity file (with the key beside it) and the cache directory; for a
    cache that is not a `Cache`, also in a database beside `event_queues_file_path`. State of the
    original package in these places is imported. When the database reaches `max_bytes`, the node
    accepts no new objects from other nodes. Accepted events survive a crash of the process at any
    time; with `sync`, they also survive a power cut, at the cost of one disk flush per commit.

    `cache`, `network` and `processor` accept existing objects with their own identity and
    settings; the arguments for those parts are then ignored.

    Args:
        name: The readable part of the node's RID.
        profile: Whether it is a full or a partial node, its URL, and the RID types that it
            provides.
        identity_file_path: The JSON file with the node's identity.
        event_queues_file_path: Where the original package keeps its queues of events.
        cache_directory_path: The folder of the database.
        use_kobj_processor_thread: Whether a background thread processes objects; otherwise the
            caller flushes the queue.
        first_contact: The node through which it joins the network.
        handlers: The handlers to start with; None for the default ones.
        cache: An existing store of bundles.
        network: An existing network interface.
        processor: An existing processor.
        first_contact_token: The bearer token for `first_contact`.
        allow_unsigned: Whether messages without a signature are accepted.
        rid_types_of_interest: The RID classes to which it subscribes at other nodes.
        policy: Decides which objects of other nodes are accepted.
        is_stranger: Returns whether a node is a stranger; it gets None for one that does not sign.
            As anybody can create keys, all strangers together get small quotas for their queued
            events and for their responses. Their events must be complete, because nothing is
            fetched for them. Default: no node is one.
        successors: The new RIDs of rebuilt nodes, by their old RID.
        allowed_networks: Additional networks in which it may contact other nodes, such as
            "10.0.0.0/8".
        key_path: The file with the private key. Default: beside the identity file.
        key_password: The password with which that file is encrypted.
        keyless: Whether the node has no key, and signs nothing.
        max_bytes: The limit for the size of the database, in bytes.
        sync: Whether each commit is flushed to the disk.
        clock: Returns the current time, with a time zone.
        transport: Sends requests to other nodes, in place of the built-in HTTP client.
        runner: Runs the coroutines of the network code.
    """

    cache: BundleCache
    identity: NodeIdentity
    network: NetworkInterface
    processor: ProcessorInterface
    first_contact: str | None
    use_kobj_processor_thread: bool

    def __new__(cls, *args: Any, config: Any = None, **_: Any) -> Self:
        """Return the subclass that reads `config`, if it is given as in koi-net 1.0 and 1.1."""
        if args and hasattr(args[0], "node_class"):
            config = args[0]
        if config is None or cls is not NodeInterface:
            return super().__new__(cls)
        subclass: type[Self] = config.node_class()
        return super().__new__(subclass)

    def __init__(  # noqa: PLR0917 (the original signature)
        self,
        name: str,
        profile: NodeProfile,
        identity_file_path: str | Path = "identity.json",
        event_queues_file_path: str | Path = "event_queues.json",
        cache_directory_path: str | Path = "rid_cache",
        use_kobj_processor_thread: bool = False,
        first_contact: str | None = None,
        handlers: Sequence[KnowledgeHandler] | None = None,
        cache: BundleCache | None = None,
        network: NetworkInterface | None = None,
        processor: ProcessorInterface | None = None,
        *,
        first_contact_token: str | None = None,
        allow_unsigned: bool = True,
        rid_types_of_interest: Sequence[RIDType] | None = (KoiNetNode,),
        policy: Policy | None = None,
        is_stranger: Callable[[KoiNetNode | None], bool] | None = None,
        successors: Mapping[KoiNetNode, Sequence[KoiNetNode]] | None = None,
        allowed_networks: Sequence[str] = (),
        key_path: str | Path | None = None,
        key_password: str | None = None,
        keyless: bool = False,
        max_bytes: int = MAX_BYTES,
        sync: bool = False,
        clock: Callable[[], datetime] = utc_now,
        transport: Transport | None = None,
        runner: Runner | None = None,
    ) -> None:
        network = network or (processor.network if processor else None)
        cache = _cache(cache, network)
        self.cache = Cache(cache_directory_path, sync=sync) if cache is None else cache
        self.identity = (
            network.identity
            if network
            else NodeIdentity(
                name,
                profile,
                self.cache,
                identity_file_path,
                key_path=key_path,
                key_password=key_password,
                keyless=keyless,
                clock=clock,
            )
        )
        self.first_contact = first_contact
        self.use_kobj_processor_thread = use_kobj_processor_thread
        self.network = network or NetworkInterface(
            event_queues_file_path,
            first_contact,
            self.cache,
            self.identity,
            allow_unsigned=allow_unsigned,
            allowed_networks=allowed_networks,
            sync=sync,
            transport=transport,
            runner=runner,
            clock=clock,
        )
        if network and first_contact is not None and network.contact is None:
            network.name_first_contact(first_contact)
        token = first_contact_token or ""
        if (contact := self.network.contact) is not None:
            self.network.caller.name_first_contact(contact.url, contact.rid, token)
        self.network.cursors.note_token(token)
        self.store = self.network.store
        self.graph = self.network.graph
        self.envelopes = self.network.envelopes
        self.processor = processor or ProcessorInterface(
            self.cache,
            self.network,
            self.identity,
            use_kobj_processor_thread,
            default_handlers if handlers is None else handlers,
            policy=policy,
            clock=clock,
            max_bytes=max_bytes,
        )
        self.inbox = self.processor.inbox
        if is_stranger is not None:
            self.inbox.is_stranger = is_stranger
            self.inbox.is_forwarded = partial(is_forwarded, me=self.identity.rid)
            is_unproven = partial(self._is_stranger_or_unproven, is_stranger)
            self.network.outbox.is_stranger = self.network.caller.is_stranger = is_unproven
        interest = rid_types_of_interest
        self.processor.rid_types_of_interest = None if interest is None else list(interest)
        self.network.on_found = self.processor.accept
        self.network.backlog = self.inbox.size_from
        self.network.delivery.on_gone = self._forget
        self.network.upkeep = Upkeep(
            self.network,
            clock=self.processor.now,
            wanted_types=partial(types_of_interest, self.processor),
            subscribe=partial(subscribe, self.processor),
            publish=lambda bundle: self.processor.handle(bundle=bundle, event_type=EventType.NEW),
        )
        for predecessor, nodes in (successors or {}).items():
            for successor in nodes:
                self.network.successors.add(predecessor, successor)
                self.network.cursors.remove(successor)

    def _is_stranger_or_unproven(
        self, is_stranger: Callable[[KoiNetNode | None], bool], node: KoiNetNode | None
    ) -> bool:
        # A message proves who has sent it. But a profile may be made up, with the public key of a
        # friend, another name, and a stranger's URL.
        return is_stranger(node) or (
            node is not None and node.names_key and not self.graph.is_first_hand(node)
        )

    def hand_over(self, predecessor: KoiNetNode, successor: KoiNetNode) -> None:
        """Let a node change and forget the objects that another one introduced here.

        For a node that was rebuilt without its key, and has a new RID. Changes that were refused
        before are fetched again. This lasts until the program ends; the argument `successors` does
        the same at each start.

        Args:
            predecessor: The RID that the node had before.
            successor: The RID that it has now.
        """
        self.network.successors.add(predecessor, successor)
        for node in (successor, *self.network.successors.of(successor)):
            edge = self.graph.get_edge_profile(source=node, target=self.identity.rid)
            self.network.cursors.remove(node)
            if edge is not None:
                self.network.catch_up(node, edge.rid_types)

    def start(self) -> None:
        """Resume the work of the last run, and call the first contact unless it is a neighbour."""
        self.graph.generate()
        self.processor.start()
        self.processor.handle(bundle=self.identity.bundle)
        if not self.processor.use_kobj_processor_thread:
            self.processor.flush_kobj_queue()
        self.network.start()
        self._renew_subscriptions()

    @property
    def problems(self) -> dict[str, str]:
        """The errors of background tasks, by task name; the text is empty if there is none."""
        upkeep = self.network.upkeep
        return {
            "event processing": self.processor.problem,
            "event delivery": self.network.delivery.problem,
            "subscriptions": upkeep.problem if upkeep else "",
        }

    def _forget(self, node: KoiNetNode) -> None:
        self.processor.handle(rid=node, event_type=EventType.FORGET)

    def _renew_subscriptions(self) -> None:
        """Propose subscriptions for new types of interest, and synchronise the subscribed types."""
        incoming = set(self.graph.get_neighbors("in"))
        for node, profile in self.graph.profiles():
            if node in incoming:
                self.network.catch_up(node, types_of_interest(self.processor, node, profile))
            subscribe(self.processor, node, profile)

    def stop(self, timeout: float = 5.0) -> None:
        """Process and deliver events for at most `timeout` seconds; the rest stays queued."""
        deadline = time.monotonic() + timeout
        try:
            if self.processor.use_kobj_processor_thread:
                self.processor.flush_kobj_queue(timeout)
            else:
                self.processor.flush_kobj_queue()
        finally:
            self.processor.stop()
        self.network.stop(max(0.0, deadline - time.monotonic()))
        self.store.commit()

    def close(self) -> None:
        """Stop, and close the database: for programs that continue without the node."""
        self.stop()
        self.store.close()


# Otherwise, `help` would show the parameters of `__new__` instead of those of `__init__`.
NodeInterface.__new__.__signature__ = inspect.signature(  # type: ignore[attr-defined]
    NodeInterface.__init__
)


def _cache(given: BundleCache | None, network: NetworkInterface | None) -> BundleCache | None:
    return given if given is not None or network is None else network.cache
