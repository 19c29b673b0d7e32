"""Exceptions of this package; all are subclasses of `KoiError`.

`slug` is a stable, machine-readable name of the error. A program that embeds a node can map it to
its own errors.
"""

from __future__ import annotations

from typing import ClassVar


class KoiError(Exception):
    """Base class of all errors of this package."""

    slug: ClassVar[str] = "koi-error"


class InvalidRid(KoiError, ValueError):
    """A string is not a valid resource identifier, or not one of the expected type."""

    slug = "invalid-rid"


class InvalidContents(KoiError, ValueError):
    """Contents cannot be written as JSON, or do not match their type."""

    slug = "invalid-contents"


class MalformedMessage(KoiError, ValueError):
    """A body is not the JSON that its endpoint expects (HTTP 422)."""

    slug = "malformed-message"


class Refused(KoiError):
    """A signed message failed one of the four checks (HTTP 400).

    `code` is the value of `error` in the response: unknown_node, invalid_key,
    invalid_signature or invalid_target.
    """

    slug = "refused"

    def __init__(self, code: str, message: str = "") -> None:
        super().__init__(message or code)
        self.code = code


class UnreachablePeer(KoiError):
    """Another node did not respond: no address, no connection, or a timeout."""

    slug = "unreachable-peer"


class UnusableAnswer(KoiError):
    """Another node responded with an error, or with an invalid response."""

    slug = "unusable-answer"

    def __init__(self, message: str, *, status: int = 0, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class AnswerTooLarge(UnusableAnswer):
    """A response exceeds the limit for its sender, so the same request would fail again."""

    slug = "answer-too-large"


class PeerTooSlow(UnreachablePeer):
    """Another node was silent for too long, or sent its response too slowly."""

    slug = "peer-too-slow"


class ForbiddenAddress(UnreachablePeer):
    """The address policy forbids calling a peer's URL."""

    slug = "forbidden-address"


class UnreadableKey(KoiError):
    """The private key file is damaged, or its password is missing or wrong."""

    slug = "unreadable-key"


class UnreadableState(KoiError):
    """The identity file or the database of a node cannot be read or written."""

    slug = "unreadable-state"


class AlreadyRunning(KoiError):
    """Another node is running with the same files."""

    slug = "already-running"


class QueueFull(KoiError):
    """The queue is full; the sender should retry later."""

    slug = "queue-full"


class InvalidConfig(KoiError):
    """A configuration file or an environment variable is missing or invalid."""

    slug = "invalid-config"


class InvalidNode(KoiError):
    """The components of a node class are incompatible."""

    slug = "invalid-node"


def missing_extra() -> ImportError:
    """Return the error for a package of the extra `config` that is not installed."""
    return ImportError("this needs koinode's extra `config`; run: pip install './koinode[config]'")
