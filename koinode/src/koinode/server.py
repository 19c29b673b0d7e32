"""HTTP server of a full node: an ASGI app with the five endpoints and the OpenAPI page.

`app(node)` starts and stops the node with the app's lifespan. To embed a node in a larger
program, mount the app at any path (the prefix `/koi-net` is optional), and either forward the
lifespan or call `node.start()` and `node.stop()`.
"""

from __future__ import annotations

import asyncio
import logging
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from .memory import MAX_DECODED, BodyBudget, DecodedSize, OverBudget, Transfer
from .network.address import is_loopback
from .network.caller import NODE_PATH, RECEIVED_HEADER, SEQUENCE_HEADER
from .pages import page
from .protocol.consts import BROADCAST_EVENTS_PATH, PREFIX
from .responder import REQUESTS, Reply, Responder

if TYPE_CHECKING:
    import socket
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, MutableMapping

    import uvicorn

    from .network.response_handler import ResponseHandler
    from .node import NodeInterface

    Scope = MutableMapping[str, Any]
    Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
    Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]

T = TypeVar("T")

logger = logging.getLogger(__name__)

MAX_BODY_BYTES = 16 << 20
MAX_BODIES_BYTES = MAX_DECODED + (8 << 20)
"""The memory for all bodies that are arriving, being decoded or being sent; see `memory.py`."""
MAX_CONCURRENT = 256
BODY_SECONDS = 30.0
"""How long a client may pause while it sends or reads a body; it also has to keep a lowest rate."""
STOP_SECONDS = 3  # for requests in progress, so that no client can keep a node from stopping
SMALL_BODY = 64 << 10
_SENDING_OVERHEAD = 3 * SMALL_BODY
"""The buffer of a connection, and the rows that were read for the next piece of a response."""
_PROXY_HEADERS = (b"forwarded", b"x-forwarded-", b"x-real-ip", b"via")

NOT_FOUND = Reply(404, b'{"detail":"Not Found"}')
WRONG_METHOD = Reply(405, b'{"detail":"Method Not Allowed"}', {"allow": "POST"})
READ_ONLY = Reply(405, WRONG_METHOD.body, {"allow": "GET, HEAD"})
TOO_SLOW = Reply(408, b'{"detail":"the body did not arrive in time"}')
TOO_LARGE = Reply(413, b'{"detail":"the body is too large"}')
BUSY = Reply(503, b'{"detail":"too many requests at once"}', {"retry-after": "1"})


class App:
    """The ASGI app of one node. Slow operations run in threads, outside its event loop.

    `responses` replaces the node's own response handler and its `Audience`: a server that checks
    credentials can pass the requests that have them to a second app, which shows more.
    """

    def __init__(
        self,
        node: NodeInterface,
        *,
        prefix: str = PREFIX,
        lifespan: bool = True,
        responses: ResponseHandler | None = None,
    ) -> None:
        self.node = node
        self._prefix = prefix
        self._lifespan = lifespan
        self._responder = Responder(node, responses)
        self._readers: ThreadPoolExecutor | None = None
        self._large_reader: ThreadPoolExecutor | None = None
        self._running = 0
        self._budget = BodyBudget(MAX_BODIES_BYTES)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one connection (ASGI 3)."""
        if scope["type"] == "lifespan":
            await self._run_lifespan(receive, send)
        elif scope["type"] == "http":
            await self._respond(scope, receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close", "code": 1000})

    async def _run_lifespan(self, receive: Receive, send: Send) -> None:
        loop = asyncio.get_running_loop()
        while True:
            message = await receive()
            if message["type"] == "lifespan.startup":
                if self._lifespan:
                    await loop.run_in_executor(None, self.node.start)
                await send({"type": "lifespan.startup.complete"})
            else:
                await loop.run_in_executor(None, self._stop)
                await send({"type": "lifespan.shutdown.complete"})
                return

    def _stop(self) -> None:
        self.close()
        if self._lifespan:
            self.node.stop()

    def close(self) -> None:
        """Finish the requests in progress, and stop the app's threads."""
        for pool in (self._readers, self._large_reader):
            if pool is not None:
                pool.shutdown()
        self._readers = self._large_reader = None

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        size = DecodedSize()
        reply = await self._route(scope, receive, size)
        if reply is None:
            return
        if isinstance(reply.body, bytes) and len(reply.body) <= SMALL_BODY:
            await _send_small(send, reply)
        else:
            await self._send_large(receive, send, reply, size.total)

    async def _route(self, scope: Scope, receive: Receive, size: DecodedSize) -> Reply | None:
        path: str = scope["path"].removeprefix(scope.get("root_path") or "\0")
        path = path.removeprefix(self._prefix) or "/"
        if path == BROADCAST_EVENTS_PATH or path in REQUESTS:
            return await self._endpoint(path, scope, receive, size)
        if scope["method"] not in {"GET", "HEAD"}:
            return READ_ONLY if path == NODE_PATH else NOT_FOUND
        if path == NODE_PATH:
            return await self._off_loop(self._responder.node)
        return await self._off_loop(_page, path)

    async def _endpoint(
        self, path: str, scope: Scope, receive: Receive, size: DecodedSize
    ) -> Reply | None:
        if scope["method"] != "POST":
            return WRONG_METHOD
        declared = _header(scope, "content-length")
        if declared.isdecimal() and int(declared) > MAX_BODY_BYTES:
            return TOO_LARGE
        try:
            async with self._budget.transfer(BODY_SECONDS) as transfer:
                body = await _read(receive, size, transfer)
        except TimeoutError:
            return TOO_SLOW
        except OverBudget:
            return BUSY
        if body is None:
            return None
        if _is_too_large(size):
            return TOO_LARGE
        with self._budget.working_on(size.total):
            network = self.node.network
            # A broadcast can bring the URL of a peer, which the node would then call.
            if path == BROADCAST_EVENTS_PATH and network.is_local and _is_from_outside(scope):
                await self._off_loop(network.note_message_from_outside)
            return await self._answer(path, body, scope)

    async def _answer(self, path: str, body: bytes, scope: Scope) -> Reply:
        if self._running >= MAX_CONCURRENT:
            return BUSY
        off_loop = self._off_loop if len(body) < SMALL_BODY else self._one_at_a_time
        self._running += 1
        try:
            if path == BROADCAST_EVENTS_PATH:
                numbers = _header(scope, SEQUENCE_HEADER)
                store = self.node.store
                # Waking a thread takes longer than accepting a small body, if that does not block.
                if len(body) < SMALL_BODY and not store.sync and store.lock.acquire(blocking=False):
                    try:
                        return self._responder.broadcast(body, numbers)
                    finally:
                        store.lock.release()
                return await off_loop(self._responder.broadcast, body, numbers)
            received = _header(scope, RECEIVED_HEADER)
            headers = {RECEIVED_HEADER: received} if received else {}
            return await off_loop(self._responder.answer, path, body, headers)
        finally:
            self._running -= 1

    async def _off_loop(self, function: Callable[..., T], *args: Any) -> T:
        if self._readers is None:
            self._readers = ThreadPoolExecutor(4, thread_name_prefix="koi-reader")
        return await asyncio.get_running_loop().run_in_executor(self._readers, function, *args)

    async def _one_at_a_time(self, function: Callable[..., T], *args: Any) -> T:
        """Work on a large body. Checking its signature can take several decoded copies of it."""
        if self._large_reader is None:
            self._large_reader = ThreadPoolExecutor(1, thread_name_prefix="koi-large-reader")
        return await asyncio.get_running_loop().run_in_executor(self._large_reader, function, *args)

    async def _send_large(
        self, receive: Receive, send: Send, reply: Reply, request_size: int
    ) -> None:
        """Send a response within the budget: it stays in memory while its client does not read."""
        has_started = False
        try:
            async with self._budget.transfer(BODY_SECONDS) as transfer:
                # The decoded request is needed until the last piece is made.
                held = request_size + _SENDING_OVERHEAD
                transfer.resize(held + (len(reply.body) if isinstance(reply.body, bytes) else 0))
                await send(_start(reply))
                has_started = True
                if isinstance(reply.body, bytes):
                    await _send_piece(send, reply.body, transfer)
                else:
                    await self._stream(receive, send, reply.body, transfer, held)
                await send({"type": "http.response.body", "body": b""})
        except (TimeoutError, OverBudget):
            # The HTTP server closes the connection of a response that is left incomplete.
            await self._off_loop(reply.if_not_sent)
            if not has_started:
                await _send_small(send, BUSY)

    async def _stream(
        self, receive: Receive, send: Send, pieces: Iterator[bytes], transfer: Transfer, held: int
    ) -> None:
        """Make and send pieces until the last one, or until the client has gone."""
        # After the body, the only message is `http.disconnect`. `send` does not report that.
        disconnect = asyncio.ensure_future(receive())
        try:
            while not disconnect.done():
                piece = await self._off_loop(next, pieces, None)
                if piece is None:
                    return
                # The rows that the piece was made of are still in memory too. The upper limit lets
                # a node serve its own objects of any size, though only one at a time.
                transfer.resize(held + min(2 * len(piece), MAX_DECODED))
                await _send_piece(send, piece, transfer)
                # The awaits above may return at once. Let the task `disconnect` run.
                await asyncio.sleep(0)
        finally:
            disconnect.cancel()


JSON = "application/json"


def app(node: NodeInterface, *, prefix: str = PREFIX, lifespan: bool = True) -> App:
    """Return the ASGI app of a node. `lifespan=False`: the caller starts and stops the node."""
    return App(node, prefix=prefix, lifespan=lifespan)


@asynccontextmanager
async def running(node: NodeInterface) -> AsyncIterator[App]:
    """Start a node inside a running event loop, yield its app for mounting, and stop the node.

    For programs with a server of their own; does not block the event loop.
    """
    loop = asyncio.get_running_loop()
    application = App(node, lifespan=False)
    await loop.run_in_executor(None, node.start)
    try:
        yield application
    finally:
        await loop.run_in_executor(None, application.close)
        await loop.run_in_executor(None, node.stop)


def server(
    node: NodeInterface,
    *,
    host: str = "127.0.0.1",
    port: int = 8000,
    prefix: str = PREFIX,
    **options: Any,
) -> uvicorn.Server:
    """Return a uvicorn server for a full node, ready to `run`; accepts uvicorn's options."""
    import uvicorn  # noqa: PLC0415 (slow, and not needed by programs that only mount the app)

    given: dict[str, Any] = {"log_level": "warning", "access_log": False, "lifespan": "on"}
    given["timeout_graceful_shutdown"] = STOP_SECONDS
    given["proxy_headers"] = False  # the app must see that there is a proxy
    config = uvicorn.Config(App(node, prefix=prefix), host=host, port=port, **{**given, **options})

    class Server(uvicorn.Server):
        async def startup(self, sockets: list[socket.socket] | None = None) -> None:
            await super().startup(sockets=sockets)
            if self.started:
                address = node.identity.profile.base_url
                logger.info("%s listens on port %s as %s", node.identity.rid, port, address)

    return Server(config)


def serve(
    node: NodeInterface, *, host: str = "127.0.0.1", port: int = 8000, prefix: str = PREFIX
) -> None:
    """Run a full node until it is interrupted, and log to the console.

    The first lines of the log show the node's RID and address.
    """
    logging.basicConfig(
        level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s"
    )
    server(node, host=host, port=port, prefix=prefix).run()


async def _read(receive: Receive, size: DecodedSize, transfer: Transfer) -> bytes | None:
    """Return the body, or b"" once `size` is too large; None if the client disconnected."""
    parts: list[bytes] = []
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            return None
        parts.append(message.get("body", b""))
        size.add(parts[-1])
        transfer.moved(len(parts[-1]))
        if _is_too_large(size):
            return b""
        is_complete = not message.get("more_body")
        # MAX_CONCURRENT limits these, so that large bodies never keep ordinary requests out.
        if not (is_complete and size.length < SMALL_BODY):
            transfer.resize(size.total)
        if is_complete:
            return b"".join(parts)


def _is_too_large(size: DecodedSize) -> bool:
    return size.length > MAX_BODY_BYTES or size.total > MAX_DECODED


def _is_from_outside(scope: Scope) -> bool:
    """Return whether a request may come from another machine, or through a proxy."""
    client, host = scope.get("client"), _header(scope, "host")
    # A client that resets its connection at once has no address, and neither has a reverse proxy
    # on a Unix socket.
    if not client or not is_loopback(client[0]):
        return True
    name = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]
    if name and not is_loopback(name.lower()):
        return True
    # Unless it is configured otherwise, nginx adds no header, but it asks in HTTP/1.0.
    if scope.get("http_version") == "1.0":
        return True
    return any(key.startswith(_PROXY_HEADERS) for key, _ in scope["headers"])


def _header(scope: Scope, name: str) -> str:
    wanted = name.encode()
    for key, value in scope["headers"]:
        if key == wanted:
            return str(value.decode("latin-1"))
    return ""


def _start(reply: Reply) -> dict[str, Any]:
    """Return the ASGI message with the status and the headers of a response."""
    headers = {"content-type": JSON, **reply.headers}
    if isinstance(reply.body, bytes):
        headers["content-length"] = str(len(reply.body))
    encoded = [(name.encode(), value.encode()) for name, value in headers.items()]
    return {"type": "http.response.start", "status": reply.status, "headers": encoded}


async def _send_small(send: Send, reply: Reply) -> None:
    await send(_start(reply))
    await send({"type": "http.response.body", "body": reply.body})


async def _send_piece(send: Send, piece: bytes, transfer: Transfer) -> None:
    # In parts, because the HTTP server would copy all of it into the buffer of the connection.
    for start in range(0, len(piece), SMALL_BODY):
        part = piece[start : start + SMALL_BODY]
        await send({"type": "http.response.body", "body": part, "more_body": True})
        transfer.moved(len(part))


def _page(path: str) -> Reply:
    return page(path) or NOT_FOUND
