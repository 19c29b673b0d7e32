"""Interfaces that the default handlers need from a node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence
    from datetime import datetime

    from ..bundle import Bundle, Manifest
    from ..knowledge import KnowledgeEventType
    from ..network.graph import NetworkGraph
    from ..protocol.event import Event
    from ..protocol.node import NodeProfile
    from ..rid import RID, KoiNetNode, RIDType


class Identity(Protocol):
    """The identity of this node."""

    @property
    def rid(self) -> KoiNetNode:
        """The RID of this node."""
        ...

    @property
    def profile(self) -> NodeProfile:
        """The profile of this node."""
        ...

    @property
    def bundle(self) -> Bundle:
        """The bundle of this node's profile."""
        ...


class Network(Protocol):
    """The network graph, event delivery and synchronisation."""

    @property
    def graph(self) -> NetworkGraph:
        """The known nodes and edges."""
        ...

    @property
    def undated(self) -> Container[RIDType]:
        """The types for which times do not show which version is newer."""
        ...

    @property
    def wants(self) -> Callable[[KoiNetNode, RIDType], bool]:
        """Returns False for a type of interest that is not to be taken from a certain node."""
        ...

    def push_event_to(self, event: Event, node: KoiNetNode) -> None:
        """Queue an event for a node."""
        ...

    def catch_up(
        self, node: KoiNetNode, rid_types: Sequence[RIDType], *, after: float = 0.0
    ) -> None:
        """Synchronise some types with a node in the background, after a delay."""
        ...


class Processor(Protocol):
    """The processor, as handlers receive it."""

    @property
    def identity(self) -> Identity:
        """The identity of this node."""
        ...

    @property
    def network(self) -> Network:
        """The network interface of this node."""
        ...

    @property
    def rid_types_of_interest(self) -> Sequence[RIDType] | None:
        """The types to subscribe to; None: all types."""
        ...

    def now(self) -> datetime:
        """Return the current time."""
        ...

    def cached_manifest(self, rid: RID) -> Manifest | None:
        """Return the cached manifest of an object, or None."""
        ...

    def is_unverified(self, rid: RID) -> bool:
        """Return whether the cached contents of an object do not match their hash."""
        ...

    def handle(
        self,
        rid: RID | None = None,
        *,
        bundle: Bundle | None = None,
        event_type: KnowledgeEventType = None,
    ) -> None:
        """Queue one internal object."""
        ...
