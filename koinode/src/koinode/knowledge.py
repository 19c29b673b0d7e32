"""Knowledge objects, which the pipeline processes, and their handlers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, fields
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final

from .bundle import Bundle, Manifest
from .model import WireModel, fast_members
from .protocol.event import Event, EventType
from .rid import RID, KoiNetNode, RIDType

if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Self

KnowledgeEventType = EventType | None


@fast_members
class KnowledgeSource(StrEnum):
    """The origin of an object: this node, or another one."""

    Internal = "INTERNAL"
    External = "EXTERNAL"


@dataclass(slots=True, eq=False)
class KnowledgeObject(WireModel):
    """A RID with optional manifest, contents and event type; handlers can change it.

    `normalized_event_type` is the event from the point of view of this node's cache,
    `network_targets` the nodes to send it to. `sender` is the node that signed the event, None
    for this node's own objects and for unsigned messages. `verified` is False if the contents do
    not match the hash in the manifest.
    """

    rid: RID
    """The identifier of the object, such as `orn:example.note:1`."""
    manifest: Manifest | None = None
    """Its time and hash; None if they are not known yet."""
    contents: dict[str, Any] | None = None
    """Its data as JSON values; None if that is not known yet."""
    event_type: KnowledgeEventType = None
    """NEW, UPDATE or FORGET, as it was announced; None if there was no event."""
    source: KnowledgeSource = KnowledgeSource.Internal
    """Internal for this node's own objects, External for those from other nodes."""
    normalized_event_type: KnowledgeEventType = None
    network_targets: set[KoiNetNode] = field(default_factory=set)
    sender: KoiNetNode | None = None
    verified: bool = True

    @classmethod
    def from_rid(
        cls, rid: RID, event_type: KnowledgeEventType = None, source: Any = KnowledgeSource.Internal
    ) -> KnowledgeObject:
        """Return an object for a RID.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
            event_type: NEW, UPDATE or FORGET; None if there was no event.
            source: Internal for this node's own objects, External for those from other nodes.
        """
        return cls(rid, event_type=event_type, source=source)

    @classmethod
    def from_manifest(
        cls,
        manifest: Manifest,
        event_type: KnowledgeEventType = None,
        source: Any = KnowledgeSource.Internal,
    ) -> KnowledgeObject:
        """Return an object for a manifest.

        Args:
            manifest: The RID, time and hash of one version of an object.
            event_type: NEW, UPDATE or FORGET; None if there was no event.
            source: Internal for this node's own objects, External for those from other nodes.
        """
        return cls(manifest.rid, manifest, event_type=event_type, source=source)

    @classmethod
    def from_bundle(
        cls,
        bundle: Bundle,
        event_type: KnowledgeEventType = None,
        source: Any = KnowledgeSource.Internal,
    ) -> KnowledgeObject:
        """Return an object for a bundle.

        Args:
            bundle: The manifest and the contents of an object.
            event_type: NEW, UPDATE or FORGET; None if there was no event.
            source: Internal for this node's own objects, External for those from other nodes.
        """
        return cls(bundle.rid, bundle.manifest, bundle.contents, event_type, source)

    @classmethod
    def from_event(
        cls, event: Event, source: KnowledgeSource = KnowledgeSource.Internal
    ) -> KnowledgeObject:
        """Return an object for an event; a manifest with a different RID is ignored.

        Args:
            event: An event with a RID, and perhaps a manifest and contents.
            source: Internal for this node's own objects, External for those from other nodes.
        """
        manifest = event.manifest if event.manifest and event.manifest.rid == event.rid else None
        contents = event.contents if manifest else None
        return cls(event.rid, manifest, contents, event.event_type, source)

    def model_copy(self, *, update: dict[str, Any] | None = None) -> Self:
        """Return a copy that shares contents and targets with this one.

        Args:
            update: New values by the name of their field.
        """
        changes = {} if update is None else update
        return type(self)(**{name: getattr(self, name) for name in _FIELDS} | changes)

    @property
    def bundle(self) -> Bundle | None:
        """The bundle, or None if manifest or contents are missing."""
        if self.manifest is None or self.contents is None:
            return None
        return Bundle(self.manifest, self.contents)

    @property
    def normalized_event(self) -> Event | None:
        """The event to send to other nodes, or None if no handler has set its type."""
        if self.normalized_event_type is None:
            return None
        return Event(self.rid, self.normalized_event_type, self.manifest, self.contents)


def received(events: Iterable[Event], sender: KoiNetNode | None) -> list[KnowledgeObject]:
    """Convert events from another node to knowledge objects."""
    objects = [KnowledgeObject.from_event(event, KnowledgeSource.External) for event in events]
    for kobj in objects:
        kobj.sender = sender
    return objects


_FIELDS = tuple(field.name for field in fields(KnowledgeObject))


class StopChain:
    """The type of STOP_CHAIN, which ends the processing of an object."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "STOP_CHAIN"


STOP_CHAIN: Final = StopChain()

HandlerFunction = Callable[[Any, KnowledgeObject], "KnowledgeObject | StopChain | None"]


@fast_members
class HandlerType(StrEnum):
    """The five phases, in their order.

    RID and Manifest handlers filter. Bundle handlers determine the change of the cache by setting
    `normalized_event_type`. Network handlers determine the recipients by adding to
    `network_targets`. Final handlers run at the end.
    """

    RID = "rid"
    Manifest = "manifest"
    Bundle = "bundle"
    Network = "network"
    Final = "final"


@dataclass(frozen=True, slots=True)
class KnowledgeHandler:
    """A handler function `(processor, kobj)`, its phase, and its filters.

    `func` returns None (object unchanged), the changed object, or STOP_CHAIN. A filter that is
    None or empty accepts all objects; `event_types` may contain None for objects without a type.
    """

    func: HandlerFunction
    handler_type: HandlerType
    """The phase of processing in which it is called."""
    rid_types: Sequence[RIDType] | None = None
    """The RID classes that it accepts."""
    source: KnowledgeSource | None = None
    """Whether it accepts only Internal or only External objects."""
    event_types: Sequence[KnowledgeEventType] | None = None

    @classmethod
    def create(
        cls,
        handler_type: HandlerType,
        rid_types: Sequence[RIDType] | None = None,
        source: KnowledgeSource | None = None,
        event_types: Sequence[KnowledgeEventType] | None = None,
    ) -> Callable[[HandlerFunction], KnowledgeHandler]:
        """Decorate a function to make it a handler, which can be passed to any processor.

        Args:
            handler_type: The phase of processing in which it is called.
            rid_types: The RID classes that it accepts; None for all.
            source: Accept only Internal or only External objects; None for both.
            event_types: The event types that it accepts, with None for objects without one.
                Default: all.
        """

        def decorator(func: HandlerFunction) -> KnowledgeHandler:
            return cls(func, handler_type, rid_types, source, event_types)

        return decorator

    def wants(self, kobj: KnowledgeObject) -> bool:
        """Return whether the object passes the handler's filters.

        Args:
            kobj: The object that is being processed; it is not changed.
        """
        return self.wants_type(type(kobj.rid)) and self.wants_event(kobj)

    def wants_type(self, kind: RIDType) -> bool:
        """Return whether the handler accepts RIDs of a type.

        Args:
            kind: A RID class, such as `KoiNetNode`.
        """
        return not self.rid_types or kind in self.rid_types

    def wants_event(self, kobj: KnowledgeObject) -> bool:
        """Return whether the object passes the filters for source and event type.

        Args:
            kobj: The object that is being processed; it is not changed.
        """
        return (not self.source or kobj.source == self.source) and (
            not self.event_types or kobj.event_type in self.event_types
        )
