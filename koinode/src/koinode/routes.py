"""Signature support for FastAPI routes written for koi-net 1.0.

Such routes have models as parameters and results, for example `async def fetch_rids(req:
FetchRids) -> RidsPayload`, and do not handle signatures. The functions here are called when
FastAPI parses the parameter and serialises the result: they verify a signed message, and sign the
response to it. Unsigned messages get plain responses. They do not name the node that they are
for, so they are refused if any attached node of the process would refuse them.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakValueDictionary

import msgspec

from .errors import MalformedMessage, Refused

if TYPE_CHECKING:
    from .rid import KoiNetNode


class Request(Protocol):
    """A verified request; `messages.Message` implements this."""

    @property
    def request(self) -> Any:
        """The payload."""
        ...

    def is_answer(self, payload: object) -> bool:
        """Return whether a model is a response, as opposed to a part of one."""
        ...

    def answer(self, payload: Any) -> bytes:
        """Return the body of the response."""
        ...


class Receiver(Protocol):
    """A node whose routes have models; `ConfiguredNode` implements this."""

    def read_signed(self, body: bytes, kind: Any) -> Request:
        """Verify a signed message."""
        ...

    def check_unsigned(self, model: object, *, is_answering: bool) -> None:
        """Raise MalformedMessage or Refused for a request that must be signed."""
        ...


_receivers: WeakValueDictionary[str, Receiver] = WeakValueDictionary()
_current: ContextVar[Request | None] = ContextVar("koinode request", default=None)


def attach(node: KoiNetNode, receiver: Receiver) -> None:
    """Let a node check the messages that routes read, until `detach`."""
    _receivers[str(node)] = receiver


def detach(node: KoiNetNode) -> None:
    """Undo `attach`."""
    _receivers.pop(str(node), None)


def check_unsigned(model: object) -> None:
    """Raise MalformedMessage if a model from a plain body is a request that must be signed."""
    try:
        for receiver in list(_receivers.values()):
            receiver.check_unsigned(model, is_answering=_current.get() is not None)
    except Refused as error:
        raise MalformedMessage(str(error)) from None


def read(body: Any, kind: type[Any]) -> Any:
    """Return the request in a signed message to an attached node; None for other bodies.

    Raises MalformedMessage if the signature is invalid.
    """
    signed = isinstance(body, dict) and "signature" in body
    receiver = _receivers.get(str(body.get("target_node"))) if signed else None
    if receiver is None:
        return None
    try:
        message = receiver.read_signed(msgspec.json.encode(body), kind)
    except Refused as error:
        raise MalformedMessage(str(error)) from None
    _current.set(message)
    return message.request


def answer(payload: Any, plain: Any) -> Any:
    """Return the response to the message read by this task: signed if that was, else `plain`."""
    message = _current.get()
    if message is None or not message.is_answer(payload):
        return plain
    return msgspec.json.decode(message.answer(payload))
