"""What peers ask each other for, and what they answer. Pure.

Requests name content by the start of its hash, and prove that the sender knows the rest. So a peer
learns no name, and cannot download content that it was merely asked for.
"""

from __future__ import annotations

import enum
import hmac
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.features.peers.peer import Peer

PREFIX_LENGTH = 16


class ContentKind(enum.StrEnum):
    """What a request asks for. The key of each is the SHA-256 of a file.

    A node that knows only the URL of a file on the public index asks for the FILE, and its BLOCKS,
    by the hash of its `DigestPath`.
    """

    FILE = "file"
    METADATA = "metadata"
    BLOCKS = "blocks"
    STORED = "stored"
    NAME = "name"


class Stage(enum.StrEnum):
    """How far a node is with some content."""

    FOLLOWING = "following"
    """It gets the content from peers, or looks for a source."""
    FETCHING = "fetching"
    """It gets the content from upstream."""
    COMPLETE = "complete"


@dataclass(frozen=True, slots=True)
class PeerHolding:
    """What a peer claims to have: the first `available` bytes, and the CID of a `recipe`."""

    peer: Peer
    stage: Stage
    available: int
    recipe: str = ""


def proof(key: str, *subject: str) -> str:
    """Return the proof of knowing a key. It is valid only for `subject`, such as one node."""
    return hmac.digest(ascii(key).encode(), ascii(subject).encode(), "sha256").hex()
