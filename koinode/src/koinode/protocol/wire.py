"""Message formats: plain (protocol 1.0) and signed (1.1 to 2.1), told apart by the body.

A signed message is `{"payload", "source_node", "target_node", "signature"}`. The signature covers
the first three fields, in that order, as compact JSON *of the re-serialised models*: with all
defaults, without absent parts of events and unknown fields, and with normalised times.
Implementations differ in details, so these forms are tried in turn:

1. the payload as received, which is the canonical form in messages from real peers;
2. the canonical form that keeps unknown fields of manifests (rid-lib 3.3 writes
   `@context` there);
3. the canonical form that drops them.

`Envelopes` signs outgoing messages and verifies incoming ones, with the keys of known nodes.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

import msgspec

from ..canonical import wire_form
from ..errors import InvalidContents, InvalidRid, KoiError, MalformedMessage, Refused
from ..model import convert, decode, to_plain
from ..peers import Peers, PeerState
from ..rid import RID, KoiNetNode
from ..signing import key_id, verified
from .api_models import (
    BundlesPayload,
    EventsPayload,
    FetchBundles,
    FetchManifests,
    FetchRids,
    ManifestsPayload,
    PollEvents,
    RidsPayload,
)
from .errors import ErrorType
from .node import NodeProfile

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..signing import PrivateKey
    from .event import Event

T = TypeVar("T")

PAYLOAD_TYPES: dict[type[Any], str] = {
    PollEvents: "poll_events",
    FetchRids: "fetch_rids",
    FetchManifests: "fetch_manifests",
    FetchBundles: "fetch_bundles",
    RidsPayload: "rids_payload",
    ManifestsPayload: "manifests_payload",
    BundlesPayload: "bundles_payload",
    EventsPayload: "events_payload",
}
_OPENINGS = {kind: b'{"type":"%s",' % name.encode() for kind, name in PAYLOAD_TYPES.items()}


@dataclass(frozen=True, slots=True)
class Envelope:
    """Sender, target and signature of a message; `raw` is the payload as received."""

    source: KoiNetNode
    target: str
    signature: str
    raw: bytes

    def framed(self, payload: bytes) -> bytes:
        """Return the signed bytes for one form of the payload."""
        return b"".join((OPENING, payload, closing(str(self.source), self.target), b"}"))

    def signed_forms(self, kind: type[Any]) -> Iterator[bytes]:
        """Yield the bytes that the signature may cover, the most likely first."""
        yield self.framed(self.raw)
        plain = msgspec.json.decode(self.raw)
        for keep in (True, False):
            yield self.framed(_canonical(plain, kind, keep=keep))


class _Outer(msgspec.Struct):
    payload: msgspec.Raw | msgspec.UnsetType = msgspec.UNSET
    source_node: str = ""
    target_node: str = ""
    signature: str | msgspec.UnsetType = msgspec.UNSET


class _Typed(msgspec.Struct):
    type: str | None = None


_outer = msgspec.json.Decoder(_Outer)
_typed = msgspec.json.Decoder(_Typed)

_BEYOND_MICROSECONDS = re.compile(r"(\.\d{6})\d+")  # truncated, because our decoder would round

OPENING = b'{"payload":'
MAX_KEY_LENGTH = 1000
"""Keys are cached by their text. That of a real one has less than 200 characters."""
MAX_REWRITTEN = 2 << 20
"""The largest request whose signature may cover another form of it than the one that was sent.
Writing the other forms takes a dozen copies of the request."""
MAX_NODE_RID = 1000
"""In bytes of JSON. A node keeps the RID of a sender in memory, and with each of its events."""


@lru_cache(maxsize=1024)
def closing(source: str, target: str) -> bytes:
    """Return the part of the message between payload and signature."""
    return b'%s%s,"target_node":%s' % (
        b',"source_node":',
        msgspec.json.encode(source),
        msgspec.json.encode(target),
    )


def read(body: bytes, kind: type[T]) -> tuple[T, Envelope | None]:
    """Return the payload of a body, and the envelope of a signed one; raise MalformedMessage."""
    try:
        if not body.isascii():
            body.decode()  # the decoder below does not check the encoding of unknown fields
        outer = _outer.decode(body)
        if outer.payload is msgspec.UNSET or outer.signature is msgspec.UNSET:
            return decode(body, kind), None
        raw = bytes(outer.payload)
        given = _type_of(raw, kind)
        source = RID.from_string(outer.source_node)
        RID.from_string(outer.target_node)
    except (msgspec.MsgspecError, UnicodeError, RecursionError, InvalidRid) as error:
        raise MalformedMessage(str(error)[:300]) from None
    if given not in {None, PAYLOAD_TYPES[kind]}:
        raise MalformedMessage(f"payload is a {given}, not a {PAYLOAD_TYPES[kind]}")
    if not isinstance(source, KoiNetNode):
        raise MalformedMessage("source_node is not a node")
    nodes = (outer.source_node, outer.target_node)
    if any(len(msgspec.json.encode(node)) > MAX_NODE_RID for node in nodes):
        raise MalformedMessage("the RID of a node is too long")
    envelope = Envelope(source, outer.target_node, outer.signature, raw)
    return decode(raw, kind), envelope


def _type_of(raw: bytes, kind: type[Any]) -> str | None:
    """Return the `type` of a payload; fast if it is the first field, as in all implementations."""
    if raw.startswith(_OPENINGS[kind]):
        return PAYLOAD_TYPES[kind]
    return _typed.decode(raw).type


def signed_payload(payload: Any) -> bytes:
    """Return a payload in the format of the signed protocol."""
    if isinstance(payload, EventsPayload):
        return events_payload([event.signed_form() for event in payload.events])
    if isinstance(payload, PollEvents):
        return b'{"type":"poll_events","limit":%d}' % payload.limit
    kind = PAYLOAD_TYPES[type(payload)].encode()
    return b'{"type":"%s",%s' % (kind, wire_form(payload)[1:])


def events_payload(events: list[bytes]) -> bytes:
    """Return a batch of events that are already in signed form."""
    return b'{"type":"events_payload","events":[%s]}' % b",".join(events)


def plain_payload(payload: Any) -> bytes:
    """Return a payload in the format of protocol 1.0."""
    return wire_form(payload)


def introduction(events: list[Event], source: RID) -> Event | None:
    """Return the event by which `source` introduces itself: a NEW with its own bundle."""
    for event in events:
        if event.rid == source and event.event_type == "NEW" and event.contents is not None:
            return event if event.manifest is not None else None
    return None


def _canonical(plain: Any, kind: type[Any], *, keep: bool) -> bytes:
    for theirs in _manifests(plain):
        if isinstance(theirs.get("timestamp"), str):
            theirs["timestamp"] = _BEYOND_MICROSECONDS.sub(r"\1", theirs["timestamp"])
    try:
        ours = to_plain(convert(plain, kind))
    except InvalidContents as error:
        raise MalformedMessage(str(error)) from None
    for event in ours.get("events", ()):
        for part in ("manifest", "contents"):
            if event[part] is None:
                del event[part]
    if keep:
        for mine, theirs in zip(_manifests(ours), _manifests(plain), strict=False):
            mine.update({key: value for key, value in theirs.items() if key not in mine})
    if kind is PollEvents:
        ours = {"limit": ours["limit"]}
    return wire_form({"type": PAYLOAD_TYPES[kind], **ours})


def _manifests(plain: dict[str, Any]) -> list[dict[str, Any]]:
    holders = [*(plain.get("events") or ()), *(plain.get("bundles") or ())]
    manifests = [holder.get("manifest") for holder in holders]
    return [manifest for manifest in [*manifests, *(plain.get("manifests") or ())] if manifest]


class SequenceRange(NamedTuple):
    """The sequence numbers of a batch of events, from the sender's queue for this node."""

    queue: str
    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> SequenceRange | None:
        """Parse the header `<queue>:<first>-<last>`; return None if it is invalid."""
        # The integers of SQLite have room for 18 digits.
        match = re.fullmatch(r"(.{1,160}):([0-9]{1,18})-([0-9]{1,18})", text)
        return cls(match[1], int(match[2]), int(match[3])) if match else None


# The four checks of the signed protocol

MAX_HANDSHAKE_EVENTS = 16
"""The number of events in which to search for an introduction, if the sender is known."""


@dataclass(frozen=True, slots=True)
class Opened(Generic[T]):
    """A verified payload. `sender` and `token` are empty for plain messages."""

    payload: T
    sender: KoiNetNode | None = None
    token: bytes = b""


class _Identity(Protocol):
    rid: KoiNetNode
    key: PrivateKey


class _Profiles(Protocol):
    def get_node_profile(self, rid: KoiNetNode) -> NodeProfile | None: ...


class Envelopes:
    """Signs messages to other nodes, and verifies messages from them."""

    def __init__(self, identity: _Identity, graph: _Profiles, *, allow_unsigned: bool) -> None:
        self._identity = identity
        self._graph = graph
        self.allow_unsigned = allow_unsigned
        self.peers = Peers()

    def seal(self, payload: bytes, target: RID, *, signature: str = "") -> tuple[bytes, str]:
        """Return the signed message and its signature; a given signature is reused."""
        frame = OPENING + payload + closing(str(self._identity.rid), str(target))
        signature = signature or self._identity.key.sign(frame + b"}")
        return frame + b',"signature":"%s"}' % signature.encode(), signature

    def open(self, body: bytes, kind: type[T], *, expected: RID | None = None) -> Opened[T]:
        """Verify a message and return its payload.

        `expected` is the node that was called, if the message is a response. Raises
        MalformedMessage, or Refused with unknown_node, invalid_key, invalid_signature or
        invalid_target, checked in this order.
        """
        payload, envelope = read(body, kind)
        if envelope is None:
            if expected is not None:
                raise MalformedMessage("the response to a signed request is not signed")
            if not self.allow_unsigned:
                raise MalformedMessage(
                    "this node only accepts signed messages; to accept nodes of protocol 1.0, its"
                    " operator can set allow_unsigned to true"
                )
            return Opened(payload)
        key, introduced = self._key_of(envelope.source, payload)
        if len(key) > MAX_KEY_LENGTH or key_id(key) != envelope.source.id:
            raise Refused(ErrorType.InvalidKey)
        forms = envelope.signed_forms(kind)
        if expected is None and len(body) > MAX_REWRITTEN:
            forms = islice(forms, 1)
        token = _token(forms, key, envelope.signature)
        if not token:
            raise Refused(ErrorType.InvalidSignature)
        if envelope.target != str(self._identity.rid):
            raise Refused(ErrorType.InvalidTarget)
        if expected is not None and envelope.source != expected:
            raise Refused(ErrorType.UnknownNode, f"{envelope.source} answered for {expected}")
        if introduced or _introduces_again(payload, envelope.source):
            self.introduce(envelope.source, key)
        peer = self.peers.get(envelope.source)
        if peer is not None:
            peer.message_count += 1
        return Opened(payload, envelope.source, token)

    def introduce(self, node: KoiNetNode, key: str) -> None:
        """Store the key of a node whose profile is not in the cache yet."""
        self.peers.record(node).key = key

    def forget(self, node: RID) -> None:
        """Delete the stored key of a node; a key in the cached profile remains valid."""
        peer = self.peers.get(node)
        if peer is not None:
            peer.key, peer.state = "", PeerState.FORGOTTEN

    def key_of(self, node: KoiNetNode) -> str | None:
        """Return the public key of a node, or None."""
        profile = self._graph.get_node_profile(node)
        if profile is not None and profile.public_key:
            return profile.public_key
        peer = self.peers.get(node)
        return peer.key or None if peer else None

    def _key_of(self, source: KoiNetNode, payload: Any) -> tuple[str, bool]:
        """Return the sender's key, and whether it comes from an introduction in the payload."""
        key = self.key_of(source)
        if key is not None:
            return key, False
        events = payload.events if isinstance(payload, EventsPayload) else []
        event = introduction(events, source)
        if event is None or event.contents is None:
            raise Refused(ErrorType.UnknownNode)
        try:
            profile = convert(event.contents, NodeProfile)
        except InvalidContents:
            raise Refused(ErrorType.UnknownNode, "the profile is invalid") from None
        if not profile.public_key:
            raise Refused(ErrorType.InvalidKey, "the profile has no key")
        return profile.public_key, True


def _introduces_again(payload: Any, source: RID) -> bool:
    """Return whether a known sender introduces itself again.

    It sends FORGET and NEW, and its profile is not in the cache between the two.
    """
    if not isinstance(payload, EventsPayload) or len(payload.events) > MAX_HANDSHAKE_EVENTS:
        return False
    return introduction(payload.events, source) is not None


def _token(forms: Iterator[bytes], key: str, signature: str) -> bytes:
    """Return the replay token if the signature is valid, else b""."""
    try:
        return verified(key, forms, signature)
    except (msgspec.MsgspecError, KoiError, ValueError, RecursionError):
        return b""
