"""Reading and answering protocol messages in custom web routes.

`server.app` handles all five endpoints. A program with its own routes passes each request body to
`receive`, and returns the result of `answer`: a plain message gets a plain response, a signed
message a signed one.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .protocol import wire
from .protocol.api_models import EventsPayload, PollEvents, ResponseModels
from .protocol.event import Event, ReceivedEvent
from .responder import polling_node, refusal

if TYPE_CHECKING:
    from .node import NodeInterface
    from .protocol.wire import Opened
    from .rid import KoiNetNode

__all__ = ["Message", "receive", "refusal"]

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Message(Generic[T]):
    """A request and the means to answer it. `sender` is the node that signed it, or None.

    Events of a signed broadcast carry their sender, so they can be passed to `processor.handle`
    as they are. The `rid` of a poll is the polling node, in both protocols.
    """

    request: T
    sender: KoiNetNode | None
    _node: NodeInterface
    _token: bytes

    def is_answer(self, payload: object) -> bool:
        """Return whether `answer` accepts a model."""
        return isinstance(payload, ResponseModels)

    def answer(self, payload: ResponseModels | None = None) -> bytes:
        """Return the response body; without a payload (as for a broadcast), it is null.

        After this call, a copy of the same signed broadcast contains no events.
        """
        if payload is None:
            if self._token:
                self._node.inbox.accept_token(self._token)
            return b"null"
        if self.sender is None:
            return wire.plain_payload(payload)
        body, _ = self._node.envelopes.seal(wire.signed_payload(payload), self.sender)
        return body


def receive(node: NodeInterface, body: bytes, kind: type[T]) -> Message[T]:
    """Parse and verify the body of a request to one of the endpoints.

    Raises MalformedMessage and Refused; `refusal(error)` is the response to send then.
    """
    opened: Opened[Any] = node.envelopes.open(body, kind)
    request: Any = opened.payload
    if isinstance(request, EventsPayload):
        request = _events(node, opened)
    elif isinstance(request, PollEvents):
        request = PollEvents(polling_node(node, opened), request.limit)
    return Message(request, opened.sender, node, opened.token)


def _events(node: NodeInterface, opened: Opened[Any]) -> EventsPayload:
    if opened.token and node.inbox.has_seen(opened.token):
        return EventsPayload([])
    # A route with models never calls `answer`, so each event also gets a token of its own.
    events: list[Event] = []
    for number, one in enumerate(opened.payload.events):
        token = f"{opened.token.hex()}:{number}" if opened.token else ""
        fields = one.rid, one.event_type, one.manifest, one.contents
        events.append(ReceivedEvent(*fields, opened.sender, token=token))
    return EventsPayload(events)
