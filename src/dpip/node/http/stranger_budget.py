"""The one budget for requests without a valid token, on all ports of a node.

It is taken before a request reaches any route, so a new route is covered without knowing of it. It
has two parts, each with a limit for one address and one for all together:

- Heads, which are the request line and the headers. Handlers parse them on the event loop, and that
  work grows with their size. So large heads enter at a limited rate, and wait for their turn.
- Bodies. They take memory from their first byte until they are answered. If there is no room, the
  largest one that has not been read loses its connection. Refusing the newest one instead would let
  a few bodies that never end keep all others out.

The heads and bodies that package tools send are small, and cost nothing. So a whole office can
install from behind one address or one reverse proxy, even while somebody there uses up the budget.

Responses and costly work have other limits (`base/handlers/fair_shares.py`), and so does the number
of connections (`connection.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from typing import TYPE_CHECKING, Protocol

from cachetools import LRUCache

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request

log = logging.getLogger(__name__)
FREE_HEAD = 4 * 2**10
"""Bytes of each head that cost nothing. pip's have less than a quarter of that."""
HEAD_RATE_PER_ADDRESS, HEAD_RATE = 256 * 2**10, 2**20
"""Bytes per second beyond `FREE_HEAD`."""
BURST = 2.0
"""Seconds' worth of heads that may enter at once, as when a browser loads a page."""
MAX_WAIT = 10.0
"""Seconds for which a head may have to wait for each of the two rates. Otherwise it is refused."""
FREE_BODY = 16 * 2**10
"""Bytes up to which a body costs nothing. A member sends such bodies before it shows its token."""
BODIES_PER_ADDRESS, BODIES = 32 * 2**20, 64 * 2**20
"""Bytes. The largest body that a route takes without a token, for KOI-net, has 16 MiB."""
_MAX_ADDRESSES = 10_000
_ALL = b""
"""In place of an address: all of them together."""


class BodySender(Protocol):
    """A connection, as far as the budget knows it."""

    address: bytes
    """The network of its client; see `client_network`."""

    @property
    def has_unread_body(self) -> bool:
        """Whether a counted body is still arriving, or the application has not read all of it."""
        ...

    def refuse_body(self) -> None:
        """Close at once, and give the application no more of the body."""
        ...


async def _nobody(_request: Request) -> bool:
    return False


class StrangerBudget:
    """`has_valid_token` returns whether a request is exempt. By default, none is."""

    def __init__(self, has_valid_token: Callable[[Request], Awaitable[bool]] = _nobody) -> None:
        self.has_valid_token = has_valid_token
        self._paid_at: LRUCache[bytes, float] = LRUCache(_MAX_ADDRESSES)
        """By address: the time of the event loop at which its heads so far will be paid for."""
        self._bodies: dict[BodySender, int] = {}
        self._bodies_by_address: Counter[bytes] = Counter()
        self._all_bodies = 0

    async def wait_for_head(self, address: bytes, size: int) -> bool:
        """Wait until a head above `FREE_HEAD` may enter; return False if that takes too long."""
        # In this order, so that the queue of one address takes no places in that of all.
        for payer, rate in ((address, HEAD_RATE_PER_ADDRESS), (_ALL, HEAD_RATE)):
            now = asyncio.get_running_loop().time()
            paid_at = max(now, self._paid_at.get(payer, now)) + (size - FREE_HEAD) / rate
            delay = paid_at - now - BURST
            if delay > MAX_WAIT:
                return False
            self._paid_at[payer] = paid_at
            if delay > 0:
                await asyncio.sleep(delay)
        return True

    def hold_body(self, sender: BodySender, size: int) -> None:
        """Count the bytes that a connection has sent so far. This may refuse it, or others."""
        self.release_body(sender)
        if size <= FREE_BODY:
            return
        self._bodies[sender] = size
        self._bodies_by_address[sender.address] += size
        self._all_bodies += size
        while sender in self._bodies and (victim := self._choose_victim(sender)) is not None:
            text = "closed a connection: clients without a token are sending too many large bodies"
            log.warning(text, extra={"cause": "bodies of strangers"})
            self.release_body(victim)
            victim.refuse_body()

    def release_body(self, sender: BodySender) -> None:
        """Stop counting the body of a connection, if it was counted."""
        if size := self._bodies.pop(sender, 0):
            self._all_bodies -= size
            self._bodies_by_address[sender.address] -= size
            if not self._bodies_by_address[sender.address]:
                del self._bodies_by_address[sender.address]

    def _choose_victim(self, grown: BodySender) -> BodySender | None:
        """Return whose body to refuse after one has grown; None if all of them fit."""
        by_address = self._bodies_by_address
        if by_address[grown.address] > BODIES_PER_ADDRESS:
            senders = [each for each in self._bodies if each.address == grown.address]
        elif self._all_bodies > BODIES:
            senders = list(self._bodies)
        else:
            return None
        # Closing frees nothing of a body that its handler has read already.
        return max(
            (each for each in senders if each.has_unread_body or each is grown),
            key=lambda each: (by_address[each.address], self._bodies[each]),
        )
