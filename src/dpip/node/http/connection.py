"""A client's connection: aiohttp's HTTP protocol, with limits on waiting for the client.

At any time a connection waits for the application, for the client to send, or for the client to
read. Only the last two have a deadline, which the server checks from time to time, and only then
can a reader's connection be closed to make room for another. A stranger's can be closed at any
time. A connection is a reader's if its latest request was: a reverse proxy uses one for both.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http import RawRequestMessage

from dpip.base.system.sockets import client_network

if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable, Iterator

    from dpip.node.http.limits import Limits
    from dpip.node.http.stranger_budget import StrangerBudget

log = logging.getLogger(__name__)
GRACE_PERIOD = 1.0
"""Seconds that a client gets to send a request or to read a response, before it counts as idle."""
LARGE_INPUT = 2**15
"""Bytes of one request above which the buffers of a connection have grown. Tools send far less."""
MAX_GROWN = 128
"""Connections with grown buffers. TLS never shrinks them, so each may hold about 600 kB."""
MAX_TLS_STRANGERS = 1024
"""Strangers' connections to the HTTPS port of a closed server. A huge handshake, or records of one
byte each, make TLS hold about 400 kB, and it shows too little of that for `LARGE_INPUT`."""
WRITE_BUFFER = 2**16
"""Bytes that may wait for a client to read them. With TLS, the default is eight times that."""
PARSE_SIZE = 2**13
"""Bytes that the parser gets at once. The size of a request's head is checked in between."""
BYTES_PER_CHUNK_BYTE = 32
"""The least content of a chunked body for each byte of its chunks' sizes and line breaks. Each
chunk takes microseconds to parse, so a megabyte of tiny ones stalls the server for a second."""


class Ends(NamedTuple):
    """The IP addresses and ports of a connection, as they were when it was accepted.

    The socket cannot be asked later. Once a client has reset the connection, it has no address,
    although its request can still be read.
    """

    client: tuple[str, int]
    server: tuple[str, int]


class _ParsedSizes:
    """Works out what the bytes were that aiohttp's parser has got, which it does not tell.

    All that it shows is how far the body of the newest request has grown. The rest of a piece was
    a head, a trailer, or the sizes of chunks.
    """

    def __init__(self) -> None:
        self.heads = 0
        """Bytes of heads and trailers that aiohttp holds, and that no application has got yet."""
        self._body: StreamReader = EMPTY_PAYLOAD
        """That of the newest request."""
        self._body_on_wire = 0
        """Its bytes so far, with the sizes of its chunks."""
        self._was_in_body = False
        self._content_before = 0

    @property
    def is_in_body(self) -> bool:
        return not self._body.is_eof()

    @property
    def has_tiny_chunks(self) -> bool:
        content = self._body.total_bytes
        # The parser may have paused within its last piece, which is then not counted as content.
        overhead = self._body_on_wire - content - PARSE_SIZE
        return self.is_in_body and overhead > content / BYTES_PER_CHUNK_BYTE

    def before_parsing(self) -> None:
        self._was_in_body, self._content_before = self.is_in_body, self._body.total_bytes

    def after_parsing(self, size: int, queued: StreamReader | None, *, is_paused: bool) -> None:
        """Count a piece. `queued` is the body of the last request that is not begun yet."""
        content = self._body.total_bytes - self._content_before
        # A paused parser only keeps what it is given, so the body need not have grown.
        is_all_body = self._was_in_body and self.is_in_body and (content > 0 or is_paused)
        if not is_all_body:
            self.heads += max(0, size - content)
        elif queued is None:
            # No head is waiting. What was counted since this request began were sizes of chunks.
            self.heads = 0

        if queued is not None and queued is not self._body:
            self._body, self._body_on_wire = queued, 0
        elif self._was_in_body:
            self._body_on_wire += size


class Connection(web.RequestHandler):
    """The asyncio protocol for one client."""

    def __init__(
        self,
        server: web.Server,
        ends: Ends,
        limits: Limits,
        clients: ClientConnections,
        budget: StrangerBudget,
    ) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=cast("logging.Logger", None),
            auto_decompress=False,
            max_line_size=limits.line,
            max_field_size=limits.head,
            max_headers=limits.headers,
        )
        self.ends = ends
        self.notes: dict[str, object] = {}
        self.address = client_network(ends.client[0])
        self.limits = limits
        self.budget = budget
        self.is_body_refused = False
        self._counted_body: StreamReader | None = None
        """The body of the current request, if that counts against the budget."""
        self.deadline = inf
        self.is_admitted = True
        """False if the server was full: requests are then answered with 503."""
        self.is_lost = False
        self.request_ended = asyncio.Event()
        """Set when the current request has been answered, or the client is gone."""
        self.request_ended.set()
        self.first_bytes = b""
        """The beginning of the next request, unless it was sent before the last one had ended."""
        self._sizes = _ParsedSizes()
        self._received = 0
        """Bytes since the last request has ended."""
        self._unparsed = b""
        """What has arrived while the parser waits for the application to read a body."""
        self._clients = clients
        self._now = asyncio.get_running_loop().time
        self._is_stopping = False
        self._opening: asyncio.Task[Any] | None = None
        # aiohttp forgets its transport when it begins to close, which can take for ever.
        self._wire: asyncio.Transport | None = None

    async def open(self, client: socket.socket, tls: ssl.SSLContext | None) -> None:
        """Take over an accepted socket. The limits apply during the TLS handshake too."""
        self._opening = asyncio.current_task()
        self.is_admitted = self._clients.add(self, self._now())
        self.wait_for_client(self.limits.head_time)
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, client, ssl=tls)
        except OSError:
            client.close()
        finally:
            self._opening = None
            if self._wire is None:
                self._clients.remove(self)

    # Called by the event loop and by aiohttp.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin to read requests."""
        self._wire = cast("asyncio.Transport", transport)
        self._wire.set_write_buffer_limits(WRITE_BUFFER)
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        """Parse requests, and tell the one that is waiting for its body if that is invalid."""
        self._received += len(data)
        if self._received > LARGE_INPUT:
            self._clients.mark_grown(self)
        if self.request_ended.is_set():
            self.first_bytes += data[: self.limits.line - len(self.first_bytes)]
            # After an error aiohttp drops all that it has parsed in that call, and to it, bytes
            # behind "Connection: close" are one. So it gets the head alone.
            head, blank_line, rest = data.partition(b"\r\n\r\n")
            if rest:
                self._parse_within_limit(head + blank_line)
                data = rest
        self._parse_within_limit(data)
        self._count_bodies()
        if self._messages and not isinstance(self._messages[-1][0], RawRequestMessage):
            # aiohttp queues an error behind the request whose chunk it is about, which would wait
            # for the rest of its body for ever. Nothing public shows that error, so these two
            # private attributes are read, and aiohttp has an upper bound in pyproject.toml.
            current = [self._current_request.content] if self._current_request else []
            for body in (*current, *(body for _, body in self._messages)):
                if not body.is_eof():
                    body.set_exception(web.RequestPayloadError("invalid chunk"))

    def _parse_within_limit(self, data: bytes) -> None:
        """Parse up to `Limits.head`. aiohttp limits each header and their number, not the sum."""
        sizes = self._sizes
        data, self._unparsed, start = self._unparsed + data, b"", 0
        while (room := self.limits.head - sizes.heads) > 0:
            if self._reading_paused and sizes.is_in_body:
                # aiohttp would keep it too, but then parse it without any check in between.
                self._unparsed = data[start:]
                return
            # Empty data is parsed too: that is how aiohttp resumes a parser that it has paused.
            piece = data[start : start + min(room, PARSE_SIZE)]
            start += len(piece)
            sizes.before_parsing()
            self._parse(piece)
            queued_body = self._messages[-1][1] if self._messages else None
            sizes.after_parsing(len(piece), queued_body, is_paused=self._reading_paused)
            if sizes.has_tiny_chunks:
                self.refuse_body()
                return
            if sizes.heads >= self.limits.head:
                self._refuse_head()
            if start == len(data):
                return

    def _count_bodies(self) -> None:
        if self._counted_body is not None:
            # Requests that were sent ahead count too. Nobody has looked at their tokens yet.
            bodies = (self._counted_body, *(body for _, body in self._messages))
            self.budget.hold_body(self, sum(body.total_bytes for body in bodies))

    def _refuse_head(self) -> None:
        if self._sizes.is_in_body:
            # The application would wait for the rest of this body, which is never parsed.
            self.abort()
        elif self._messages or not self.request_ended.is_set():
            # The client has sent requests ahead. It gets one response, and can repeat the others.
            self._is_stopping = True
        else:
            # No head has a null byte, so this makes aiohttp answer 400 and close.
            self._parse(b"\0")

    def _parse(self, data: bytes) -> None:
        try:
            super().data_received(data)
        except (IndexError, ValueError):
            # aiohttp lets some errors of its URL library through, as for "http://[::1]:80@/", and
            # would answer nothing. No request line has a null byte, so this makes it answer 400.
            super().data_received(b"\0")

    def connection_lost(self, exc: BaseException | None) -> None:
        """Wake everything that waits for this client."""
        self.is_lost = True
        # Only the garbage collector frees this object, and that must not keep the buffers of TLS.
        self._wire, self._unparsed = None, b""
        self._clients.remove(self)
        self.request_ended.set()
        super().connection_lost(exc)

    def pause_writing(self) -> None:
        """Wait until the client reads."""
        super().pause_writing()
        self.wait_for_response()

    def resume_writing(self) -> None:
        """Continue to write."""
        super().resume_writing()
        if self.request_ended.is_set():
            self.wait_for_client(self.limits.idle_time)
        else:
            self.wait_for_response()

    def log_exception(self, *args: Any, **kwargs: Any) -> None:
        """Log an invalid request, without a traceback: anybody can send one."""
        log.debug("invalid request: %s", kwargs.get("exc_info") or args)

    # Called while a request is answered.

    def begin_request(self) -> None:
        """Record that the headers of a request have arrived."""
        self.first_bytes = b""
        if not self._messages:
            self._sizes.heads = 0  # The application has got the last of them.
        if not self.is_lost:
            self.request_ended = asyncio.Event()
            self._clients.mark_stranger(self, self._now())
            self.wait_for_response()

    def note_reader(self) -> None:
        """Record that the current request has turned out to be a reader's."""
        self._clients.mark_reader(self)

    def count_body(self, body: StreamReader) -> None:
        """Count the body of the current request against the budget, until the request ends."""
        self._counted_body = body
        self._count_bodies()

    def begin_response(self) -> None:
        """Stop counting a body that has been read. Its client may never read the response."""
        if not self.has_unread_body:
            self._release_body()

    def _release_body(self) -> None:
        self._counted_body = None
        self.budget.release_body(self)

    def end_request(self) -> None:
        """Record that the application has returned."""
        self._release_body()
        self._received = 0
        self.request_ended.set()
        self.wait_for_client(self.limits.idle_time)
        if self._is_stopping:
            self.force_close()

    def wait_for_client(self, seconds: float) -> None:
        """Give the client this time to send."""
        self.deadline = self._now() + seconds
        self._clients.mark_idle(self)

    def wait_for_response(self) -> None:
        """Give the application any time to respond, but the client only `write_time` to read."""
        if self.writing_paused:
            self.deadline = self._now() + self.limits.write_time
            self._clients.mark_blocked(self, self._now())
        else:
            self.deadline = inf
            self._clients.mark_busy(self)

    # Called by the budget.

    @property
    def has_unread_body(self) -> bool:
        """Whether a counted body is still arriving, or the application has not read all of it."""
        bodies = (self._counted_body, *(body for _, body in self._messages))
        return any(body is not None and not body.at_eof() for body in bodies)

    def refuse_body(self) -> None:
        """Close at once, and give the application no more of the body."""
        self.is_body_refused, self._counted_body = True, None
        self.abort()

    # Called by the server.

    def finish_soon(self) -> None:
        """Close when the current response is complete; now if there is none."""
        self._is_stopping = True
        if self._wire is None:
            self.abort()
        elif self.request_ended.is_set():
            self.force_close()

    def abort(self) -> None:
        """Close at once."""
        if self._wire is not None:
            self._wire.abort()
        elif self._opening is not None:
            self._opening.cancel()


class ClientConnections:
    """Holds `max_connections` connections, at most three quarters of them from one address.

    A full server must still answer new clients, so it closes another connection for each: a
    stranger's if there is one, and else the one that has waited longest for its client. No address
    may have all connections: it could evict everybody else.

    `max_strangers` returns a lower limit for strangers. A server that is open to them has none,
    because an office may be behind one address, and uv opens fifty connections.
    """

    def __init__(
        self, max_connections: int, max_strangers: Callable[[], float] = lambda: inf
    ) -> None:
        self._max_strangers = max_strangers
        self._max_connections = max_connections
        self._max_per_address = max(1, max_connections * 3 // 4)
        self._all: set[Connection] = set()
        self._each: Counter[bytes] = Counter()
        # Longest waiting first: dictionaries keep the order in which connections are marked.
        self._idle: dict[Connection, None] = {}
        self._blocked: dict[Connection, float] = {}
        self._strangers: dict[Connection, float] = {}
        """With the time at which each was accepted, or began its latest request."""
        self._grown: dict[Connection, None] = {}

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[Connection]:
        return iter(tuple(self._all))

    def add(self, connection: Connection, now: float) -> bool:
        """Add a connection. Returns False if the pool is full and nothing can be evicted."""
        address = connection.address
        is_admitted = True
        if self._each[address] >= self._max_per_address:
            is_admitted = self.evict(now, address)
        elif (
            len(self._all) >= self._max_connections or len(self._strangers) >= self._max_strangers()
        ):
            is_admitted = self.evict(now)
        self._all.add(connection)
        self._each[address] += 1
        self.mark_stranger(connection, now)
        return is_admitted

    def remove(self, connection: Connection) -> None:
        """Remove a connection that is closed."""
        self.mark_busy(connection)
        self._strangers.pop(connection, None)
        self._grown.pop(connection, None)
        if connection in self._all:
            self._all.remove(connection)
            self._each[connection.address] -= 1
            if not self._each[connection.address]:
                del self._each[connection.address]

    def mark_idle(self, connection: Connection) -> None:
        """Record that the server waits for the client's next request or data."""
        self.mark_busy(connection)
        if connection in self._all:
            self._idle[connection] = None

    def mark_blocked(self, connection: Connection, now: float) -> None:
        """Record that the server waits for the client to read its response."""
        self.mark_busy(connection)
        if connection in self._all:
            self._blocked[connection] = now

    def mark_busy(self, connection: Connection) -> None:
        """Record that the client waits for the server."""
        self._idle.pop(connection, None)
        self._blocked.pop(connection, None)

    def mark_stranger(self, connection: Connection, now: float) -> None:
        """Record that nothing is known yet about the client, or about its new request."""
        self._strangers.pop(connection, None)
        if connection in self._all:
            self._strangers[connection] = now

    def mark_reader(self, connection: Connection) -> None:
        """Record that the latest request is a reader's."""
        self._strangers.pop(connection, None)

    def mark_grown(self, connection: Connection) -> None:
        """Record that a client has sent much. If too many have, close the oldest connection."""
        if connection in self._grown or connection not in self._all:
            return
        if len(self._grown) >= MAX_GROWN:
            # A reader's running upload is never closed, so readers alone can exceed the limit.
            strangers = (each for each in self._grown if each in self._strangers)
            unused = (each for each in self._grown if each.request_ended.is_set())
            self._close_first(chain(strangers, unused))
        self._grown[connection] = None

    def evict(self, now: float, address: bytes | None = None) -> bool:
        """Close the connection (of an address) that is missed least; False if there is none."""
        long_ago = now - GRACE_PERIOD
        # A new connection is idle too, and may be that of a reader who is about to send its token.
        idle_strangers = (c for c in self._idle if self._strangers.get(c, inf) <= long_ago)
        blocked = (c for c, since in self._blocked.items() if since <= long_ago)
        candidates = chain(idle_strangers, self._strangers, self._idle, blocked)
        return self._close_first(c for c in candidates if address in {None, c.address})

    def _close_first(self, connections: Iterator[Connection]) -> bool:
        if (connection := next(connections, None)) is None:
            return False
        self.remove(connection)
        connection.abort()
        return True
