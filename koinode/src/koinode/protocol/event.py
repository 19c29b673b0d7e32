"""Events: NEW, UPDATE or FORGET of a RID."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import msgspec

from ..bundle import Bundle, Manifest
from ..canonical import wire_form
from ..model import WireModel, fast_members
from ..rid import RID, KoiNetNode


@fast_members
class EventType(StrEnum):
    """What happened in the cache of the node that says so. A signal, not a command."""

    NEW = "NEW"
    UPDATE = "UPDATE"
    FORGET = "FORGET"


@dataclass(frozen=True, slots=True)
class Event(WireModel):
    """A RID, a manifest or a bundle with an event type attached."""

    rid: RID
    """The identifier of the object, such as `orn:example.note:1`."""
    event_type: EventType
    """NEW, UPDATE or FORGET."""
    manifest: Manifest | None = None
    """The time and hash of the announced version; None if the event has only a RID."""
    contents: dict[str, Any] | None = None
    """The object's data as JSON values; None if the event does not carry it."""

    @classmethod
    def from_bundle(cls, event_type: EventType, bundle: Bundle) -> Event:
        """Return the event that carries a whole bundle.

        Args:
            event_type: NEW, UPDATE or FORGET.
            bundle: The manifest and the contents of an object.
        """
        return cls(bundle.rid, event_type, bundle.manifest, bundle.contents)

    @classmethod
    def from_manifest(cls, event_type: EventType, manifest: Manifest) -> Event:
        """Return the event that carries a manifest only.

        Args:
            event_type: NEW, UPDATE or FORGET.
            manifest: The RID, time and hash of one version of an object.
        """
        return cls(manifest.rid, event_type, manifest)

    @classmethod
    def from_rid(cls, event_type: EventType, rid: RID) -> Event:
        """Return the event that carries a RID only.

        Args:
            event_type: NEW, UPDATE or FORGET.
            rid: The identifier of the object, such as `orn:example.note:1`.
        """
        return cls(rid, event_type)

    @property
    def bundle(self) -> Bundle | None:
        """The bundle, or None if manifest or contents are missing."""
        if self.manifest is None or self.contents is None:
            return None
        return Bundle(self.manifest, self.contents)

    def signed_form(self) -> bytes:
        """Return the JSON that signatures cover, without absent parts."""
        return wire_form(_Sparse(self.rid, self.event_type, self.manifest, self.contents))


@dataclass(frozen=True, slots=True)
class ReceivedEvent(Event):
    """An event from a poll, with the node that signed it and its place in the sender's queue.

    With `lane` and `seq`, the pipeline recognises an event that is returned again; with `token`,
    one from a copy of a signed broadcast.
    """

    sender: KoiNetNode | None = None
    lane: str = ""
    seq: int = 0
    token: str = ""


class _Sparse(msgspec.Struct, omit_defaults=True):
    rid: RID
    event_type: EventType
    manifest: Manifest | None = None
    contents: dict[str, Any] | None = None
