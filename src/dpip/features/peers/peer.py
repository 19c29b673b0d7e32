"""A peer, and what this node tells peers about itself. Pure.

There is one kind of peer. How it was found decides only how it is called (`PeerLocation`). What it
may have depends on its key.
"""

from __future__ import annotations

import hmac
import secrets
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol
from urllib.parse import urlsplit

from dpip.base.backoff import backoff
from dpip.base.errors import DpipError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

FIRST_BACKOFF = 2.0
LONGEST_BACKOFF = 300.0
"""Maximum seconds for which a failing peer is left out."""


class PeerFailed(DpipError):
    """A peer closed the connection, stalled, or sent invalid data."""

    slug = "peer-failed"
    side = "theirs"
    default_hint = "no action needed: the file is downloaded from another source"


@dataclass(frozen=True, slots=True)
class PeerLocation:
    """Where another node may be.

    With a `rid`, `url` is the base URL of a node of the KOI network. Without, it is an IP address
    and a port. `is_trusted` is true for a node that the settings list by its key.
    """

    url: str
    rid: str = ""
    is_trusted: bool = False
    host: str = field(init=False)

    def __post_init__(self) -> None:
        """Find the host once: it is compared for each download."""
        object.__setattr__(self, "host", urlsplit(self.url).hostname or "")

    @classmethod
    def at(cls, address: str, port: int) -> PeerLocation:
        """Return the location for an IP address and a port."""
        return cls(f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}")

    @property
    def port(self) -> int:
        """The port in the URL, 0 if it has none."""
        return urlsplit(self.url).port or 0

    @property
    def audience(self) -> str:
        """The name that proofs for this node are bound to, and that it knows as its own."""
        return self.url if self.rid else self.host


class Discovery(Protocol):
    """A way to find peers."""

    def locations(self) -> Iterable[PeerLocation]:
        """Return what is found so far, without waiting."""
        ...

    async def search(self) -> None:
        """Look again. Called at the start, and then every few seconds."""
        ...

    async def aclose(self) -> None:
        """Stop looking."""
        ...


@dataclass(slots=True, eq=False)
class Peer:
    """Another node. `id` is empty while it does not answer greetings. Times are monotonic."""

    location: PeerLocation
    id: str = ""
    nonce: str = ""
    """What the peer wants proofs to cover; see `LocalNode.nonce`."""
    files: int = 0
    size: int = 0
    """The files that it has sent since this node started, and their bytes."""
    failures: int = 0
    """Recent failures, each of which doubles `retry_delay`."""
    problem: str = ""
    """The last of them."""
    greeted_at: float = 0.0
    failed_at: float = 0.0
    backoff_until: float = 0.0
    penalized_until: float = 0.0

    @property
    def retry_delay(self) -> float:
        """Seconds until the next attempt after a failure."""
        return backoff(self.failures + 1, first=FIRST_BACKOFF, longest=LONGEST_BACKOFF)


@dataclass(slots=True)
class PeerStatus:
    """One line of the list of peers. `problem` is why it is not used now, if it has failed.

    `other_urls` claim to be the same node.
    """

    url: str = ""
    rid: str = ""
    files: int = 0
    size: int = 0
    failures: int = 0
    problem: str = ""
    other_urls: list[str] = field(default_factory=list)


@dataclass(slots=True)
class LocalNode:
    """This node as its peers know it.

    `url` returns its base URL in the KOI network, and `port` is its peer port; they are empty and 0
    without one. `secret` is the setting `cluster_secret`.
    """

    url: Callable[[], str] = lambda: ""
    port: int = 0
    secret: str = ""
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    _seed: bytes = field(default_factory=lambda: secrets.token_bytes(16))

    def nonce(self, audience: str) -> str:
        """Return what proofs for this node must cover, if it is called by that name.

        So a proof that was collected at an address is useless when this node gets that address.
        """
        return hmac.digest(self._seed, ascii(audience).encode(), "sha256")[:8].hex()

    def forget_nonces(self) -> None:
        """Make all proofs invalid that were made so far."""
        self._seed = secrets.token_bytes(16)
