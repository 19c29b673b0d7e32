"""A trustless gateway with the habits of real and of hostile ones, which counts its requests."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Literal, cast
from urllib.parse import parse_qsl, unquote, urlsplit

from dpip.ipfs import CID, Block, Blockstore, car, unixfs
from dpip.ipfs.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

Habit = Literal[
    "honest",
    "no CAR",
    "block for a CAR",
    "ignores ranges",
    "no duplicates",
    "only duplicates",
    "repeats for ever",
    "children first",
    "lies in streams",
    "lies always",
    "endless",
    "breaks off",
]
BREAKS_AFTER = 2_500_000
"""Bytes of a stream."""


class DistantGateway(ThreadingHTTPServer):
    """Serves the blocks of `store`, and `record` for any IPNS name."""

    request_queue_size = 128

    def __init__(self, store: Blockstore, habit: Habit = "honest") -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.store = store
        self.habit = habit
        self.record = b""
        self.pinned: CID | None = None
        """If set, it refuses all but the paths below this root, as a pinning service does."""
        self.key: str | None = None
        """If set, it refuses requests without this parameter `token`."""
        self.targets: list[str] = []
        """The path and query of each request."""
        self.delay = 0.0
        """Seconds before each response."""
        self.retry_after: Callable[[], str | None] = lambda: None
        """Called for each request. Unless it returns None, it is refused with that header."""
        self.refusal_status = 429
        self.requests: list[str] = []
        """Of each one that was not refused: "HEAD", "raw", "car" or "ipns-record"."""
        self.refused = 0
        self.sent_bytes = 0

    def allow(self, requests: int, seconds: float) -> None:
        """Refuse all requests for some seconds, each time that a number of them was answered."""
        lock, answered, closed_until = threading.Lock(), 0, 0.0

        def retry_after() -> str | None:
            nonlocal answered, closed_until
            with lock:
                if answered == requests:
                    answered, closed_until = 0, time.monotonic() + seconds
                if time.monotonic() < closed_until:
                    return f"{seconds:.0f}"
                answered += 1
                return None

        self.retry_after = retry_after

    def handle_error(self, *_: object) -> None:
        """A client may leave a stream before its end."""


@contextlib.contextmanager
def distant_gateway(store: Blockstore, habit: Habit = "honest") -> Iterator[DistantGateway]:
    with DistantGateway(store, habit) as gateway:
        thread = threading.Thread(target=gateway.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield gateway
        finally:
            gateway.shutdown()
            thread.join()


class _Handler(BaseHTTPRequestHandler):
    server: DistantGateway

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        gateway, url = self.server, urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        gateway.targets.append(self.path)
        time.sleep(gateway.delay)
        if query.get("token") != gateway.key:
            said = f"{query.get('token')} is not valid".encode()
            self._send(401, [said], {"Content-Type": "text/plain"})
            return
        if (seconds := gateway.retry_after()) is not None:
            gateway.refused += 1
            self._send(self.server.refusal_status, [], {"Retry-After": seconds})
            return
        gateway.requests.append("HEAD" if self.command == "HEAD" else query["format"])
        if query["format"] == "ipns-record":
            self._send(200, [gateway.record])
            return
        cid, segments = unixfs.split(unquote(url.path))
        if gateway.pinned not in {None, cid}:
            self._send(403, [])
        elif gateway.habit == "only duplicates" and "dups=n" in f"{self.path}{self.headers}":
            self._send(400, [])
        elif not gateway.store.has(cid):
            self._send(404, [])
        elif query["format"] == "raw" or gateway.habit == "block for a CAR":
            data = gateway.store.get(cid)
            self._send(200, [data + b"!" if gateway.habit == "lies always" else data])
        elif gateway.habit == "no CAR":
            self._send(406, [])
        else:
            self._send(200, self._car(cid, segments, query))

    def _car(self, root: CID, segments: Sequence[str], query: dict[str, str]) -> Iterator[bytes]:
        habit, wanted = self.server.habit, None
        if "entity-bytes" in query and habit != "ignores ranges":
            wanted = car.ByteRange.parse(query["entity-bytes"])
        blocks: Iterable[Block] = car.select(
            self.server.store,
            unixfs.resolve(self.server.store, root, segments),
            cast("car.Scope", query["dag-scope"]),
            wanted,
            duplicates=habit == "only duplicates"
            or (query.get("car-dups") == "y" and habit != "no duplicates"),
        )
        if habit == "children first":
            blocks = reversed(list(blocks))
        elif habit in {"lies in streams", "lies always"}:
            blocks = (Block(one.cid, one.data + b"!" * (n == 2)) for n, one in enumerate(blocks))
        elif habit == "repeats for ever":
            sent = list(blocks)
            blocks = itertools.chain(sent, itertools.repeat(max(sent, key=lambda x: len(x.data))))
        elif habit == "endless":
            noise = (b"%d" % number * 1000 for number in itertools.count())
            unwanted = (Block(CID.of(data), data) for data in noise)
            blocks = itertools.chain(itertools.islice(blocks, 2), unwanted)
        left = BREAKS_AFTER if habit == "breaks off" else 2**62
        # As with Kubo, a stream just ends at a block that the gateway lacks.
        with contextlib.suppress(NotFound):
            for piece in car.write([root], blocks):
                yield piece[:left]
                if (left := left - len(piece)) <= 0:
                    return

    def _send(
        self, status: int, body: Iterable[bytes], headers: dict[str, str] | None = None
    ) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        if isinstance(body, list):
            self.send_header("Content-Length", str(sum(map(len, body))))
        self.end_headers()
        for piece in body if self.command == "GET" else ():
            self.server.sent_bytes += len(piece)
            self.wfile.write(piece)

    def log_message(self, *_: object) -> None:
        pass
