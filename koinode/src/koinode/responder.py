"""Request handling of a full node, independent of the HTTP server."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Any

import msgspec

from .errors import KoiError, MalformedMessage, QueueFull, Refused
from .knowledge import received
from .model import decode
from .network.caller import RECEIVED_HEADER, SEQUENCE_HEADER
from .protocol import wire
from .protocol.api_models import EventsPayload, FetchBundles, FetchManifests, FetchRids, PollEvents
from .protocol.consts import (
    FETCH_BUNDLES_PATH,
    FETCH_MANIFESTS_PATH,
    FETCH_RIDS_PATH,
    POLL_EVENTS_PATH,
)
from .protocol.errors import ErrorResponse, ErrorType
from .protocol.event import Event
from .protocol.wire import SequenceRange

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from .network.response_handler import ResponseHandler
    from .node import NodeInterface
    from .outbox import Batch
    from .protocol.wire import Opened
    from .rid import KoiNetNode

logger = logging.getLogger(__name__)

REQUESTS: dict[str, type[Any]] = {
    POLL_EVENTS_PATH: PollEvents,
    FETCH_RIDS_PATH: FetchRids,
    FETCH_MANIFESTS_PATH: FetchManifests,
    FETCH_BUNDLES_PATH: FetchBundles,
}


@dataclass(frozen=True, slots=True)
class Reply:
    """The status, body (as a whole, or in pieces) and headers of an HTTP response."""

    status: int
    body: bytes | Iterator[bytes]
    headers: dict[str, str] = field(default_factory=dict)
    if_not_sent: Callable[[], None] = lambda: None
    """To be called if the server gives up before the end of the body. It may block."""


ACCEPTED = Reply(200, b"null")


class Responder:
    """Handles the requests to one node. Thread-safe; invalid messages never raise an exception."""

    def __init__(self, node: NodeInterface, responses: ResponseHandler | None = None) -> None:
        self._node = node
        self._given_responses = responses

    @property
    def _responses(self) -> ResponseHandler:
        return self._given_responses or self._node.network.response_handler

    def broadcast(self, body: bytes, numbers: str = "") -> Reply:
        """Verify and queue the events of a broadcast; they are durable when this returns.

        `numbers` is the SEQUENCE_HEADER, which identifies copies of unsigned messages.
        """
        return self._catching_errors(self._accept, (body, numbers))

    def _accept(self, request: tuple[bytes, str]) -> Reply:
        body, numbers = request
        opened = self._node.envelopes.open(body, EventsPayload)
        batch = None if opened.token else SequenceRange.parse(numbers)
        kobjs = received(opened.payload.events, opened.sender)
        if self._node.inbox.add(kobjs, token=opened.token, batch=batch):
            self._node.processor.wake()
        else:
            logger.info("ignored a duplicate message from %s", opened.sender)
        return ACCEPTED

    def answer(self, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Handle a request to one of the four other endpoints."""
        return self._catching_errors(self._answer, (path, body, headers))

    def _answer(self, request: tuple[str, bytes, Mapping[str, str]]) -> Reply:
        path, body, headers = request
        opened = self._node.envelopes.open(body, REQUESTS[path])
        if isinstance(opened.payload, PollEvents):
            return self._poll(opened, headers)
        pieces = self._responses.stream(opened.payload, opened.sender)
        if opened.sender is None:
            return Reply(200, _buffered(_plain(pieces)))
        kind = path.split("/")[1] + "_payload"
        return Reply(200, _buffered(self._signed(kind, pieces, opened.sender)))

    def _poll(self, opened: Opened[PollEvents], headers: Mapping[str, str]) -> Reply:
        who = polling_node(self._node, opened)
        batch = self._next_batch(who, opened.payload.limit, headers)
        events = self._responses.visible_events(batch.events if batch else [], opened.sender)
        extra = {} if batch is None else {SEQUENCE_HEADER: self._span(batch)}
        if opened.sender is None:
            body = wire.plain_payload(EventsPayload([decode(event, Event) for event in events]))
        else:
            body, _ = self._node.envelopes.seal(wire.events_payload(events), opened.sender)
        return Reply(200, body, extra, partial(self._node.network.outbox.take_back_poll, who))

    def _next_batch(self, who: KoiNetNode, limit: int, headers: Mapping[str, str]) -> Batch | None:
        if self._node.network.delivery.is_webhook(who):
            return None
        outbox = self._node.network.outbox
        received = headers.get(RECEIVED_HEADER)
        if received is None:
            return outbox.poll(who, limit)
        epoch, _, seq = received.rpartition(":")
        known = int(seq) if epoch == outbox.epoch and seq.isdecimal() and len(seq) <= 18 else 0
        return outbox.poll(who, limit, received=known)

    def _span(self, batch: Batch) -> str:
        return f"{self._node.network.outbox.epoch}:{batch.first}-{batch.last}"

    def node(self) -> Reply:
        """Return this node's own bundle, for first contact by URL alone."""
        return Reply(200, self._node.identity.bundle.to_json())

    def _signed(self, kind: str, pieces: Iterable[bytes], target: KoiNetNode) -> Iterator[bytes]:
        """Yield a signed response; the signature is at the end, because it covers the rest."""
        digest = sha256()
        opening = wire.OPENING + b'{"type":"%s",' % kind.encode()
        ending = wire.closing(str(self._node.identity.rid), str(target))
        for piece in _chain(opening, pieces, ending):
            digest.update(piece)
            yield piece
        digest.update(b"}")
        signature = self._node.identity.key.sign_digest(digest.digest())
        yield b',"signature":"%s"}' % signature.encode()

    def _catching_errors(self, work: Any, request: Any) -> Reply:
        """Convert errors caused by a message to error responses."""
        try:
            reply: Reply = work(request)
        except Exception as error:  # noqa: BLE001 (every way in which a message can be wrong)
            return refusal(error)
        return reply


def polling_node(node: NodeInterface, opened: Opened[PollEvents]) -> KoiNetNode:
    """Return the polling node. Rejects copies, and unsigned polls for a node that signs."""
    who = opened.sender or opened.payload.rid
    if who is None:
        raise MalformedMessage("rid: field required")
    if opened.sender is None and who in node.graph.keyed:
        raise Refused(ErrorType.InvalidSignature, f"{who} must sign its requests")
    if opened.token and not node.inbox.accept_token(opened.token):
        raise Refused(ErrorType.InvalidSignature, "this poll is a replay")
    return who


def refusal(error: Exception) -> Reply:
    """Return the response for an exception."""
    match error:
        case Refused():
            return Reply(400, ErrorResponse(ErrorType(error.code)).to_json())
        case QueueFull():
            return Reply(503, _detail("busy", "the queue is full"), {"retry-after": "5"})
        case MalformedMessage() | ValueError() | RecursionError():
            return Reply(422, _detail("value_error", str(error)))
    # An unexpected error: log the details, but do not send them.
    logger.error("a request failed", exc_info=error)
    slug = error.slug if isinstance(error, KoiError) else "internal-error"
    return Reply(500, _detail(slug, "the request could not be processed"))


def _plain(pieces: Iterable[bytes]) -> Iterator[bytes]:
    yield b"{"
    yield from pieces


def _chain(opening: bytes, pieces: Iterable[bytes], ending: bytes) -> Iterator[bytes]:
    yield opening
    yield from pieces
    yield ending


_SMALL = 1 << 16


def _buffered(pieces: Iterator[bytes]) -> bytes | Iterator[bytes]:
    """Return a small response as a whole; a large one remains a stream."""
    start: list[bytes] = []
    size = 0
    for piece in pieces:
        start.append(piece)
        size += len(piece)
        if size > _SMALL:
            return _resumed(b"".join(start), pieces)
    return b"".join(start)


def _resumed(start: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    yield start
    yield from rest


def _detail(kind: str, message: str) -> bytes:
    """Return an error body in the format of FastAPI."""
    detail = [{"type": kind, "loc": ["body"], "msg": message[:500]}]
    return msgspec.json.encode({"detail": detail})
