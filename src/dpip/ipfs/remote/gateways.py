"""Client for trustless gateways: fetches blocks and IPNS records, and verifies blocks.

A gateway may be slow, send wrong data or close the connection, which only costs time.
`GatewayBlockstore` is a read-only block store over several. It asks the one that answered last, and
also the next one if there is no answer within `hedge_after` seconds or an answer is wrong.
"""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeVar
from urllib.parse import quote

from dpip.base.http.pool import NETWORK_ERRORS, Dial, describe, root_cause

from ..blockstore import Blockstore
from ..cid import CID, inline, verify
from ..errors import (
    ContentMismatch,
    InvalidArgument,
    IpfsError,
    LimitExceeded,
    NotFound,
    RateLimited,
    Unavailable,
)
from ..ipns.records import MAX_RECORD
from .connections import ConnectionPool, HttpRequest

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

MAX_BLOCK = 4 * 2**20
MAX_REASON = 200
"""Characters of a gateway's error message that are repeated."""
NOT_FOUND_STATUSES = {404, 410, 412, 451}
"""Besides 404: the gateway blocks the content (410, 451), or does not have it cached (412)."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Answer:
    """An HTTP response.

    Args:
        status: Any status code, including those of errors.
        headers: By lower-case name.
        body: Cut off at the limit that `send` was given.
    """

    status: int
    headers: dict[str, str]
    body: bytes


class Http(Protocol):
    """Sends requests to one gateway. Thread-safe."""

    url: str
    """The base URL, without credentials."""

    def send(self, request: HttpRequest, limit: int) -> Answer:
        """Return the response; a longer body is cut after `limit` bytes. Raises Unavailable."""
        ...

    def close(self) -> None:
        """Close idle connections."""
        ...


class DirectHttp:
    """`Http` without proxies and redirects, for peers.

    Args:
        url: The base URL, such as "http://127.0.0.1:8080".
        timeout: Limits each wait for the network, in seconds.
        dial: Returns a connected socket for a host, a port and a time-out. It can refuse an address
            by raising OSError. Default: connect by the system's name resolution.
    """

    def __init__(self, url: str, *, timeout: float = 20, dial: Dial | None = None) -> None:
        self.url = url
        self._connections = ConnectionPool(url, timeout=timeout, dial=dial)

    def send(self, request: HttpRequest, limit: int) -> Answer:
        """Return the response.

        Args:
            request: The method, target, headers and body to send to this peer.
            limit: The most bytes of the response's body to read.
        """
        try:
            with self._connections.exchange(request) as response:
                body = response.read(limit)
                # If the connection closes early, `read` with a limit returns less and raises no
                # error. `length_remaining` is what is still missing of the Content-Length.
                if len(body) < limit and response.length_remaining:
                    raise Unavailable(f"{self.url}: the response is truncated")
                headers = {name.lower(): value for name, value in response.headers.items()}
                return Answer(response.status, headers, body)
        except (*NETWORK_ERRORS, ValueError) as error:
            why = "timed out" if isinstance(root_cause(error), TimeoutError) else describe(error)
            raise Unavailable(f"{self.url}: {why}") from None

    def close(self) -> None:
        """Close idle connections."""
        self._connections.close()


class Remote(Blockstore, Protocol):
    """A gateway, or anything else that has verified blocks and IPNS records. Raises IpfsError."""

    def records(self, name: str) -> list[bytes]:
        """Return IPNS records for a name, unverified.

        Args:
            name: An IPNS name as a string, such as "k51…".
        """
        ...

    def close(self) -> None:
        """Close idle connections."""
        ...


class GatewayClient(Blockstore):
    """One trustless gateway as a `Remote`. Thread-safe.

    All methods raise NotFound, Unavailable and, for wrong data, ContentMismatch.

    Args:
        connection: A `DirectHttp`, or the caller's own transport. `close` closes it.
    """

    def __init__(self, connection: Http) -> None:
        self.url = connection.url
        self._http = connection

    def close(self) -> None:
        """Close idle connections."""
        self._http.close()

    def get(self, cid: CID) -> bytes:
        """Return the verified data of a block.

        Args:
            cid: The identifier of the block, of any version and codec.
        """
        try:
            return verify(cid, self._ask("GET", f"/ipfs/{cid}?format=raw", "ipld.raw").body)
        except ContentMismatch as error:
            raise ContentMismatch(f"{self.url}: {error}") from None

    def size(self, cid: CID) -> int:
        """Return a block's length by a HEAD request.

        Args:
            cid: The identifier of the block, of any version and codec.
        """
        answer = self._ask("HEAD", f"/ipfs/{cid}?format=raw", "ipld.raw")
        length = answer.headers.get("content-length", "")
        # `int` would raise an error for a header with thousands of digits.
        stated = int(length) if length.isdecimal() and len(length) < 20 else 0
        # A gateway need not state the length. And a file of no bytes would never be verified.
        return stated or len(self.get(cid))

    def records(self, name: str) -> list[bytes]:
        """Return the IPNS record for a name, unverified. Nodes of dpip also send an expired one.

        Args:
            name: An IPNS name as a string, such as "k51…".
        """
        target = f"/ipns/{quote(name)}?format=ipns-record&expired=true"
        return [self._ask("GET", target, "ipfs.ipns-record", MAX_RECORD).body]

    def _ask(self, method: str, target: str, kind: str, limit: int = MAX_BLOCK) -> Answer:
        headers = {
            "Accept": f"application/vnd.{kind}",
            "User-Agent": "dpip",
            "Accept-Encoding": "identity",
        }
        # One byte more tells a body that is too large from one that just fits.
        answer = self._http.send(HttpRequest(method, target, headers), limit + 1)
        if answer.status == 429:
            raise RateLimited(f"{self.url} responded with status 429{_reason(answer)}")
        if answer.status != 200:
            error = NotFound if answer.status in NOT_FOUND_STATUSES else Unavailable
            raise error(f"{self.url} responded with status {answer.status}{_reason(answer)}")
        if len(answer.body) > limit:
            raise LimitExceeded(f"{self.url}: the response is larger than {limit} bytes")
        return answer


class GatewayBlockstore(Blockstore):
    """Read-only block store over several gateways or other remotes, in order of preference.

    Args:
        remotes: At least one. The one that has answered last is asked first.
        hedge_after: Seconds without an answer after which the next one is asked too.
    """

    def __init__(self, remotes: Sequence[Remote], *, hedge_after: float = 0.3) -> None:
        if not remotes:
            raise InvalidArgument("no gateways")
        self._remotes = tuple(remotes)
        self._preferred = self._remotes[0]
        self._hedge_after = hedge_after

    def close(self) -> None:
        """Close connections."""
        for remote in self._remotes:
            remote.close()

    def get(self, cid: CID) -> bytes:
        """Return the block from the first gateway that sends the right data.

        Args:
            cid: The identifier of the block. An identity CID needs no request.
        """
        data = inline(cid)  # an identity CID contains its data, so nobody has to be asked
        return data if data is not None else self._first(lambda remote: remote.get(cid))

    def size(self, cid: CID) -> int:
        """Return the block's length from the first gateway that has it.

        Args:
            cid: The identifier of the block, of any version and codec.
        """
        return self._first(lambda remote: remote.size(cid))

    def records(self, name: str) -> list[bytes]:
        """Return the IPNS records of all gateways that have one for a name, unverified.

        Args:
            name: An IPNS name as a string, such as "k51…".
        """
        records = []
        # All are asked, because the first to answer may have an old record. The list starts all
        # requests before the loop waits for one.
        for answer in [in_thread(partial(remote.records, name)) for remote in self._remotes]:
            with contextlib.suppress(IpfsError):
                records += answer.result()
        return records

    def _first(self, ask: Callable[[Remote], T]) -> T:
        """Return the first good answer. The next gateway is asked when one is slow or fails."""
        if len(self._remotes) == 1:
            return ask(self._preferred)  # there is nobody else to ask, so no thread is needed
        waiting: dict[Future[T], Remote] = {}
        problems: list[IpfsError] = []
        # The one that answered last comes first, so a gateway that is down delays one block and not
        # each of them. The others keep their order.
        remaining = sorted(self._remotes, key=lambda remote: remote is not self._preferred)
        while remaining or waiting:
            if remaining:
                remote = remaining.pop(0)
                waiting[in_thread(partial(ask, remote))] = remote
            # Slow requests stay in the race. Once all are asked, only their own time-outs end it.
            patience = self._hedge_after if remaining else None
            done, _ = wait(waiting, patience, FIRST_COMPLETED)
            for future in done:
                remote = waiting.pop(future)
                try:
                    answer = future.result()
                except IpfsError as problem:
                    problems.append(problem)
                else:
                    self._preferred = remote
                    return answer
        raise _main_error(problems)


def in_thread(work: Callable[[], T]) -> Future[T]:
    """Start a request in a thread that nobody has to wait for.

    In a pool, an unresponsive server would occupy all threads, and delay the end of the process.

    Args:
        work: Starts at once, and cannot be cancelled. The future gets its result or its exception.
    """
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised in whoever waits
            future.set_exception(error)

    future.set_running_or_notify_cancel()
    threading.Thread(target=run, name="gateway", daemon=True).start()
    return future


def _main_error(problems: Sequence[IpfsError]) -> IpfsError:
    """Return one error with all reasons: NotFound only if no gateway failed in another way."""
    others = [problem for problem in problems if not isinstance(problem, NotFound)]
    reasons = "; ".join(map(str, problems))
    if not others:
        return NotFound(reasons)
    # A gateway that failed may have the block, so the caller must not conclude that there is none.
    if isinstance(others[0], ContentMismatch):
        return ContentMismatch(reasons)
    if isinstance(others[0], LimitExceeded):
        return LimitExceeded(reasons)
    if any(isinstance(problem, RateLimited) for problem in others):
        return RateLimited(reasons)
    return Unavailable(reasons)


def _reason(answer: Answer) -> str:
    """Return the start of a gateway's own error message, without characters for terminals."""
    if not answer.headers.get("content-type", "").startswith("text/plain"):
        return ""
    line = answer.body[: 4 * MAX_REASON].decode("utf-8", "replace").partition("\n")[0]
    text = "".join(filter(str.isprintable, line))[:MAX_REASON]
    return f" ({text})" if text else ""
