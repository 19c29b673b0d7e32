"""Signature support for FastAPI routes written for koi-net 1.0.

Such routes have models as parameters and results, for example `async def fetch_rids(req:
FetchRids) -> RidsPayload`, and do not handle signatures. The functions here are called when
FastAPI parses the parameter and serialises the result: they verify a signed message, and sign the
response to it. Unsigned messages get plain responses.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakValueDictionary

import msgspec

from .errors import MalformedMessage, Refused

if TYPE_CHECKING:
    from collections.abc import Callable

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


_receivers: WeakValueDictionary[str, Callable[[bytes, Any], Request]] = WeakValueDictionary()
_current: ContextVar[Request | None] = ContextVar("koinode request", default=None)


def attach(node: KoiNetNode, receive: Callable[[bytes, Any], Request]) -> None:
    """Verify signed messages to a node with `receive`, for as long as the caller keeps that."""
    _receivers[str(node)] = receive


def read(body: Any, kind: type[Any]) -> Any:
    """Return the request in a signed message to an attached node; None for other bodies.

    Raises MalformedMessage if the signature is invalid.
    """
    signed = isinstance(body, dict) and "signature" in body
    receive = _receivers.get(str(body.get("target_node"))) if signed else None
    if receive is None:
        return None
    try:
        message = receive(msgspec.json.encode(body), kind)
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
