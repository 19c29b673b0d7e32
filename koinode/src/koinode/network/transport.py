"""Transport interface for requests to other nodes, and its implementation with HTTP.

aiohttp is imported on first use: it takes longer to import than the rest of this library, and a
fifth of an idle node's memory.
"""

from __future__ import annotations

import asyncio
import importlib
import socket
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from ..errors import AnswerTooLarge, ForbiddenAddress, PeerTooSlow, UnreachablePeer, UnusableAnswer
from ..memory import LOWEST_RATE, MAX_DECODED, BodyBudget, DecodedSize, OverBudget, Transfer
from .address import Address, AddressPolicy, literal

DEFAULT_TIMEOUT = 10.0
LookUp = Callable[[str, int], Awaitable[list[str]]]
MAX_READ = 512 << 20
"""The total `DecodedSize` of the responses that are being read at the same time."""
MAX_READ_FROM_STRANGERS = MAX_DECODED
"""The same for the responses of strangers, which are counted apart."""


@dataclass(frozen=True, slots=True)
class Answer:
    """An HTTP response: status, body and headers (names in lower case)."""

    status: int
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)


class Transport(Protocol):
    """Sends a request and returns the response, whatever its status.

    Raises UnreachablePeer if there is no response in time, ForbiddenAddress if the URL may not be
    called, UnusableAnswer if the response is too large.
    """

    async def send(
        self, url: str, body: bytes | None, headers: Mapping[str, str], seconds: float
    ) -> Answer:
        """POST the body, or GET if it is None; the peer may be silent for `seconds`."""
        ...

    async def prepare(self) -> None:
        """Load what the first request needs, so that it is not delayed."""
        ...

    async def close(self) -> None:
        """Close all connections."""
        ...


class HttpTransport:
    """Persistent, concurrent HTTP connections; follows no redirects and uses no proxy.

    `look_up` returns the addresses of a name; the default is the system's resolver.
    """

    def __init__(self, policy: AddressPolicy, look_up: LookUp | None = None) -> None:
        self.policy = policy
        self._look_up = look_up or system_look_up
        self._session: Any = None
        self._closed_in: asyncio.AbstractEventLoop | None = None
        self._budget = BodyBudget(MAX_READ)
        self._budget_of_strangers = BodyBudget(MAX_READ_FROM_STRANGERS)

    async def send(
        self,
        url: str,
        body: bytes | None,
        headers: Mapping[str, str],
        seconds: float,
        *,
        to_stranger: bool = False,
    ) -> Answer:
        """POST the body, or GET if it is None. The response of a stranger has a lower limit."""
        import aiohttp  # noqa: PLC0415 (see the top of this module)

        self.policy.check_url(url)
        if self._closed_in is asyncio.get_running_loop():
            # Tasks run until their loop ends, and nobody would close a session that they open.
            raise UnreachablePeer(f"{url}: this node is stopping")
        session = self._opened()
        budget = self._budget_of_strangers if to_stranger else self._budget
        # The system's buffers hide how far the request has got, so it gets the time that it takes
        # at the lowest rate.
        sending_seconds = len(body or b"") / LOWEST_RATE
        try:
            async with (
                budget.transfer(seconds, extra=sending_seconds) as transfer,
                session.request(
                    "GET" if body is None else "POST",
                    url,
                    data=body,
                    headers=headers,
                    allow_redirects=False,
                    timeout=aiohttp.ClientTimeout(sock_connect=seconds),
                ) as response,
            ):
                return Answer(
                    response.status,
                    await _read(response, transfer, budget.limit),
                    {name.lower(): value for name, value in response.headers.items()},
                )
        except ForbiddenAddress:
            raise
        except OverBudget:
            raise UnusableAnswer(f"{url}: the response is too large beside the others") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            # aiohttp's own time-out, for connecting, is a subclass.
            if type(error) is TimeoutError:
                raise PeerTooSlow(f"{url}: no response in time, or too slow a one") from None
            cause = str(error) or type(error).__name__
            raise UnreachablePeer(f"{url}: {cause}") from None

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress by the present `policy`, which may change after the first call."""
        self.policy.check_address(address, host, port)

    async def prepare(self) -> None:
        """Import the HTTP client."""
        importlib.import_module("aiohttp")

    def _opened(self) -> Any:
        if self._session is None:
            import aiohttp  # noqa: PLC0415 (see the top of this module)

            resolver: Any = CheckedResolver(self, self._look_up)
            connector = aiohttp.TCPConnector(
                limit=0, limit_per_host=16, keepalive_timeout=60, resolver=resolver
            )
            self._session = aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
            )
        return self._session

    async def close(self) -> None:
        """Close all connections."""
        self._closed_in = asyncio.get_running_loop()
        if self._session is not None:
            session, self._session = self._session, None
            await session.close()


async def _read(response: Any, transfer: Transfer, limit: int) -> bytes:
    """Return the body of aiohttp's response. `limit` is for its `DecodedSize`."""
    parts: list[bytes] = []
    size = DecodedSize()
    async for part in response.content.iter_any():
        parts.append(part)
        size.add(part)
        if size.total > limit:
            raise AnswerTooLarge(f"{response.url}: the response is too large")
        transfer.moved(len(part))
        transfer.resize(size.total)
    return b"".join(parts)


class Addresses(Protocol):
    """The rules that determine which addresses may be called."""

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress if `host` resolved to a forbidden address."""
        ...


class CheckedResolver:
    """Resolves names and rejects forbidden addresses at the time of connecting.

    It can be used with any aiohttp connector, for example in a program that calls a node's peers.
    """

    def __init__(self, policy: Addresses, look_up: LookUp | None = None) -> None:
        self._policy = policy
        self._look_up = look_up or system_look_up

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[dict[str, Any]]:
        """Return the addresses of a host; raise ForbiddenAddress if one of them is forbidden."""
        del family  # aiohttp passes this argument by name; all families are looked up
        addresses = []
        for text in await self._look_up(host, port):
            address = literal(text)
            if address is None:
                continue
            self._policy.check_address(address, host, port)
            addresses.append(
                {
                    "hostname": host,
                    "host": text,
                    "port": port,
                    "family": socket.AF_INET if address.version == 4 else socket.AF_INET6,
                    "proto": socket.IPPROTO_TCP,
                    "flags": socket.AI_NUMERICHOST,
                }
            )
        return addresses

    async def close(self) -> None:
        """Do nothing: there are no open resources."""


async def system_look_up(host: str, port: int) -> list[str]:
    """Return the addresses of a name from the system's resolver; raises OSError."""
    loop = asyncio.get_running_loop()
    infos = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, family=socket.AF_UNSPEC)
    return [str(address[0]) for *_, address in infos]
