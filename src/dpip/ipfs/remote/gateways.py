"""Client for trustless gateways: fetches blocks, CAR streams and IPNS records, and verifies blocks.

A gateway may be slow, send wrong data or close the connection, which only costs time.
`GatewayBlockstore` is a read-only block store over several. It asks the one that answered last, and
also the next one if there is no answer within `hedge_after` seconds or an answer is wrong.

The specification (https://specs.ipfs.tech/http-gateways/trustless-gateway/) requires only single
blocks. A CAR stream saves requests, but it may be refused, end early, or have other blocks than
those that were asked for. So the readers in `fetching.py` can always go on with single blocks.

A gateway that refuses a CID is asked for a CAR file of the block's path (`paths.py`). That changes
only the request: of the response, nothing is taken but the block with that CID.
"""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeVar, runtime_checkable
from urllib.parse import quote

from dpip.base.http.pauses import Pause, requested_pause

from .. import car
from ..blockstore import Block, Blockstore
from ..cid import CID, inline, verify
from ..errors import (
    ContentMismatch,
    InvalidArgument,
    InvalidCar,
    IpfsError,
    LimitExceeded,
    NotFound,
    Unavailable,
)
from ..ipns.records import MAX_RECORD
from .connections import Body, HttpRequest
from .paths import ENTRY, Paths, Place
from .rate_limits import Paused, RateLimits

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Mapping, Sequence

    from .connections import Answer, Http

MAX_BLOCK = 4 * 2**20
MAX_REASON = 200
"""Characters of a gateway's error message that are repeated."""
NOT_FOUND_STATUSES = {404, 410, 412, 451}
"""Besides 404: the gateway blocks the content (410, 451), or does not have it cached (412)."""
LOWEST_RATE, LOWEST_STREAM_RATE = 2**10, 2**14
"""Bytes per second. A stream is given up sooner, because single blocks can come from others."""
MAX_STREAMS = 4
"""Open streams for each gateway. A node of dpip makes further ones wait."""
STREAMS_REST = 60.0
"""Seconds for which a gateway is asked only for single blocks after a stream has been useless."""
CAR = "ipld.car; version=1; order=dfs"
MAX_SKIPPED = 32 * 2**20
"""Bytes of a CAR response that are read in a row without being of use."""

T = TypeVar("T")


class Refused(Unavailable):
    """A gateway has answered 401 or 403."""


class Remote(Blockstore, Protocol):
    """A gateway, or anything else that has verified blocks and IPNS records. Raises IpfsError."""

    def records(self, name: str) -> list[bytes]:
        """Return IPNS records for a name, unverified."""
        ...

    def close(self) -> None:
        """Close idle connections."""
        ...


@runtime_checkable
class Streaming(Blockstore, Protocol):
    """A source that may be able to send many blocks in one response."""

    def stream(self, root: CID, start: int | None = None) -> Generator[Block]:
        """Yield verified blocks that should be those below a root, depth-first, without the root.

        Nothing ensures that they are, or that they ever end. Raises IpfsError.

        For a file, `start` is the offset from which its blocks are wanted, each as often as it is
        linked to. None asks for all of any DAG, and the source may repeat blocks or not.
        """
        ...


class GatewayClient(Blockstore):
    """One trustless gateway as a `Remote`. Thread-safe.

    All methods raise NotFound, Unavailable and, for wrong data, ContentMismatch.

    `close` closes the `connection`. `pause` is shared by all clients of this gateway. While it
    lasts, methods raise RateLimited, and send nothing.

    With `paths`, it can ask for what is below `roots`. That returns the path of each on this
    gateway: `/ipfs/…`, or "" if the gateway is the domain of that root.
    """

    def __init__(
        self,
        connection: Http,
        pause: Pause | None = None,
        paths: Paths | None = None,
        roots: Callable[[], Mapping[CID, str]] = dict,
    ) -> None:
        self.url = connection.url
        self._http = connection
        self._pause = pause or Pause()
        self._paths = paths
        self._roots = roots
        self._needs_paths = False
        self._stream_slots = threading.Semaphore(MAX_STREAMS)
        self._no_streams_until = float("-inf")

    def close(self) -> None:
        """Close idle connections."""
        self._http.close()

    def get(self, cid: CID) -> bytes:
        """Return the verified data of a block."""
        try:
            return self._by_cid_or_path(cid, partial(self._block, cid))
        except ContentMismatch as error:
            raise ContentMismatch(f"{self.url}: {error}") from None

    def size(self, cid: CID) -> int:
        """Return a block's length by a HEAD request."""

        def ask(place: Place | None) -> str:
            if place is not None:
                return str(len(self._block(cid, place)))
            with self._ask("HEAD", f"/ipfs/{cid}?format=raw", "ipld.raw") as answer:
                return answer.headers.get("content-length", "")

        length = self._by_cid_or_path(cid, ask)
        # `int` would raise an error for a header with thousands of digits.
        stated = int(length) if length.isdecimal() and len(length) < 20 else 0
        # A gateway need not state the length. And a file of no bytes would never be verified.
        return stated or len(self.get(cid))

    def records(self, name: str) -> list[bytes]:
        """Return the IPNS record for a name, unverified. Nodes of dpip also send an expired one."""
        target = f"/ipns/{quote(name)}?format=ipns-record&expired=true"
        return [self._read(target, "ipfs.ipns-record", MAX_RECORD)]

    def stream(self, root: CID, start: int | None = None) -> Generator[Block]:
        """Yield the blocks of a CAR response, as `Streaming` describes."""
        if time.monotonic() < self._no_streams_until:
            raise Unavailable(f"{self.url} sends no CAR streams")
        if not self._stream_slots.acquire(blocking=False):
            raise Unavailable(f"{self.url} is sending {MAX_STREAMS} streams already")
        # Some gateways refuse to leave out duplicates. Those that can, do so without being asked.
        scope, kind = "dag-scope=all", CAR
        if start is not None:
            scope, kind = f"dag-scope=entity&entity-bytes={start}:*&car-dups=y", f"{CAR}; dups=y"

        def begin(place: Place | None) -> Generator[Block]:
            if place is not None and place.scope != ENTRY:
                raise NotFound(f"{self.url}: {root} has no path of its own")
            path = f"/ipfs/{root}" if place is None else place.path
            blocks = self._car_from(root, path, scope, kind, skip=MAX_SKIPPED if place else 0)
            next(blocks)
            return blocks

        used = 0
        try:
            with contextlib.closing(self._by_cid_or_path(root, begin)) as blocks:
                for block in blocks:
                    yield block
                    # A reader comes back only if the block was one that it wanted.
                    used += 1
        except (Paused, NotFound):
            used = 1  # That says nothing about its streams.
            raise
        finally:
            self._stream_slots.release()
            if used == 0:
                self._no_streams_until = time.monotonic() + STREAMS_REST

    def _by_cid_or_path(self, cid: CID, ask: Callable[[Place | None], T]) -> T:
        """Call `ask` with None, and after a refusal with a place. That then comes first."""
        if self._needs_paths and (place := self._place(cid)):
            return ask(place)
        try:
            return ask(None)
        except (Refused, NotFound) as error:
            # A domain takes `/ipfs/` for one of its folders. Others mean what they say by 404.
            if place := self._place(cid, only_of_domain=isinstance(error, NotFound)):
                with contextlib.suppress(NotFound):
                    answer = ask(place)
                    self._needs_paths = True
                    return answer
            raise

    def _place(self, cid: CID, *, only_of_domain: bool = False) -> Place | None:
        """Return the place of a block, with its whole path on this gateway."""
        for root, base in self._roots().items():
            if only_of_domain and base:
                continue
            if self._paths and (place := self._paths.find(root, cid)):
                return place._replace(path=base + place.path or "/")
        return None

    def _block(self, cid: CID, place: Place | None) -> bytes:
        if place is None:
            data = verify(cid, self._read(f"/ipfs/{cid}?format=raw", "ipld.raw", MAX_BLOCK))
            self._note(Block(cid, data))
            return data
        if self._paths and (node := self._paths.noted(cid)):
            return node  # such as a shard that has come with another
        blocks = self._car_from(cid, place.path, place.scope, CAR, skip=MAX_SKIPPED)
        with contextlib.closing(blocks):
            return next(blocks).data

    def _car_from(
        self, first: CID, path: str, scope: str, kind: str, *, skip: int
    ) -> Generator[Block]:
        """Yield the blocks of a CAR response from `first` on, which may follow `skip` bytes."""
        # The order is named twice: some gateways prefer the query, and others know only the header.
        with self._ask("GET", f"{path}?format=car&{scope}&car-order=dfs", kind) as answer:
            has_begun = False
            try:
                for block in car.read(Body(self.url, answer.chunks, LOWEST_STREAM_RATE)):
                    self._note(block)
                    if has_begun := has_begun or block.cid.multihash == first.multihash:
                        yield block
                    elif (skip := skip - weight(block)) < 0:
                        break
            except InvalidCar as error:
                raise Unavailable(f"{self.url}: {error}") from None
        if not has_begun:
            raise Unavailable(f"{self.url}: the CAR stream lacks {first}")

    def _note(self, block: Block) -> None:
        if self._paths is not None:
            self._paths.note(block)

    def _read(self, target: str, kind: str, limit: int) -> bytes:
        with self._ask("GET", target, kind) as answer:
            # One byte more tells a body that is too large from one that just fits.
            data = Body(self.url, answer.chunks, LOWEST_RATE).read(limit + 1)
        if len(data) > limit:
            raise LimitExceeded(f"{self.url}: the response is larger than {limit} bytes")
        return data

    @contextlib.contextmanager
    def _ask(self, method: str, target: str, kind: str) -> Iterator[Answer]:
        """Yield a response with the status 200."""
        if self._pause.remaining():
            raise Paused(self.url, self._pause)
        headers = {
            "Accept": f"application/vnd.{kind}",
            "User-Agent": "dpip",
            "Accept-Encoding": "identity",
        }
        with self._http.open(HttpRequest(method, target, headers)) as answer:
            if (seconds := requested_pause(answer.status, answer.headers)) is not None:
                self._pause.begin(seconds, answer.status)
                raise Paused(self.url, self._pause)
            self._pause.note_answer()
            if answer.status != 200:
                error = NotFound if answer.status in NOT_FOUND_STATUSES else Unavailable
                said = f"responded with status {answer.status}{_reason(self.url, answer)}"
                raise (Refused if answer.status in {401, 403} else error)(f"{self.url} {said}")
            yield answer


class GatewayBlockstore(Blockstore):
    """Read-only block store over several gateways or other remotes, in order of preference.

    Args:
        remotes: At least one. The one that has answered last is asked first.
        hedge_after: Seconds without an answer after which the next one is asked too.
        rate_limits: Waits if only gateways that have asked for a pause are left. Default: no wait.
    """

    def __init__(
        self,
        remotes: Sequence[Remote],
        *,
        hedge_after: float = 0.3,
        rate_limits: RateLimits | None = None,
    ) -> None:
        if not remotes:
            raise InvalidArgument("no gateways")
        self._remotes = tuple(remotes)
        self._preferred = self._remotes[0]
        self._hedge_after = hedge_after
        self._rate_limits = rate_limits or RateLimits(patience=0)
        self.answered_at = float("-inf")
        """The `time.monotonic` at which the last block has arrived."""

    def close(self) -> None:
        """Close connections."""
        for remote in self._remotes:
            remote.close()

    def get(self, cid: CID) -> bytes:
        """Return the block from the first gateway that sends the right data.

        An identity CID needs no request.
        """
        data = inline(cid)  # an identity CID contains its data, so nobody has to be asked
        return data if data is not None else self._first(lambda remote: remote.get(cid))

    def size(self, cid: CID) -> int:
        """Return the block's length from the first gateway that has it."""
        return self._first(lambda remote: remote.size(cid))

    def records(self, name: str) -> list[bytes]:
        """Return the IPNS records of all gateways that have one for a name, unverified."""
        records = []
        # All are asked, because the first to answer may have an old record. The list starts all
        # requests before the loop waits for one.
        for answer in [in_thread(partial(remote.records, name)) for remote in self._remotes]:
            with contextlib.suppress(IpfsError):
                records += answer.result()
        return records

    def stream(self, root: CID, start: int | None = None) -> Generator[Block]:
        """Yield blocks from the gateway that has answered last, as `Streaming` describes."""
        try:
            yield from self._stream(root, start)
        except Paused:
            # This waits for the end of the pause, unless another gateway takes over.
            self.get(root)
            yield from self._stream(root, start)

    def _stream(self, root: CID, start: int | None) -> Generator[Block]:
        remote = self._preferred
        if not isinstance(remote, Streaming):
            raise Unavailable("the source sends only single blocks")
        with contextlib.closing(remote.stream(root, start)) as blocks:
            for block in blocks:
                self.answered_at = time.monotonic()
                yield block

    def _first(self, ask: Callable[[Remote], T]) -> T:
        answer = self._rate_limits.retrying(partial(self._race, ask))
        self.answered_at = time.monotonic()
        return answer

    def _race(self, ask: Callable[[Remote], T]) -> T:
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


def weight(block: Block) -> int:
    """Return the bytes that a useless block counts as. Even an empty one takes time."""
    return max(len(block.data), 1024)


def in_thread(work: Callable[[], T]) -> Future[T]:
    """Start a request in a thread that nobody has to wait for.

    In a pool, an unresponsive server would occupy all threads, and delay the end of the process.
    `work` starts at once, and cannot be cancelled.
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
    # First, because it is worth waiting for: one gateway that lies must not end the search.
    if paused := [problem for problem in others if isinstance(problem, Paused)]:
        soonest = min(paused, key=lambda problem: problem.pause.remaining())
        return Paused(soonest.url, soonest.pause, reasons)
    # A gateway that failed may have the block, so the caller must not conclude that there is none.
    if isinstance(others[0], ContentMismatch):
        return ContentMismatch(reasons)
    if isinstance(others[0], LimitExceeded):
        return LimitExceeded(reasons)
    return Unavailable(reasons)


def _reason(url: str, answer: Answer) -> str:
    """Return the start of a gateway's own error message, without characters for terminals."""
    if not answer.headers.get("content-type", "").startswith("text/plain"):
        return ""
    start = Body(url, answer.chunks, LOWEST_RATE).read(4 * MAX_REASON)
    line = start.decode("utf-8", "replace").partition("\n")[0]
    text = "".join(filter(str.isprintable, line))[:MAX_REASON]
    return f" ({text})" if text else ""
