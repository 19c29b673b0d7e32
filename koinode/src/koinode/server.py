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
MAX_CONCURRENT = 256
BODY_SECONDS = 30.0
STOP_SECONDS = 3  # for requests in progress, so that no client can keep a node from stopping
SMALL_BODY = 64 << 10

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
        self._running = 0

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
        if self._readers is not None:
            self._readers.shutdown()
            self._readers = None

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        reply = await self._route(scope, receive)
        if reply is not None:
            await self._send(send, reply)

    async def _route(self, scope: Scope, receive: Receive) -> Reply | None:
        path: str = scope["path"].removeprefix(scope.get("root_path") or "\0")
        path = path.removeprefix(self._prefix) or "/"
        if path == BROADCAST_EVENTS_PATH or path in REQUESTS:
            return await self._endpoint(path, scope, receive)
        if scope["method"] not in {"GET", "HEAD"}:
            return READ_ONLY if path == NODE_PATH else NOT_FOUND
        if path == NODE_PATH:
            return await self._off_loop(self._responder.node)
        return await self._off_loop(_page, path)

    async def _endpoint(self, path: str, scope: Scope, receive: Receive) -> Reply | None:
        if scope["method"] != "POST":
            return WRONG_METHOD
        declared = _header(scope, "content-length")
        if declared.isdecimal() and int(declared) > MAX_BODY_BYTES:
            return TOO_LARGE
        try:
            async with asyncio.timeout(BODY_SECONDS):
                body = await _read(receive)
        except TimeoutError:
            return TOO_SLOW
        if body is None:
            return None
        if len(body) > MAX_BODY_BYTES:
            return TOO_LARGE
        return await self._answer(path, body, scope)

    async def _answer(self, path: str, body: bytes, scope: Scope) -> Reply:
        if self._running >= MAX_CONCURRENT:
            return BUSY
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
                return await self._off_loop(self._responder.broadcast, body, numbers)
            received = _header(scope, RECEIVED_HEADER)
            headers = {RECEIVED_HEADER: received} if received else {}
            return await self._off_loop(self._responder.answer, path, body, headers)
        finally:
            self._running -= 1

    async def _off_loop(self, function: Callable[..., T], *args: Any) -> T:
        if self._readers is None:
            self._readers = ThreadPoolExecutor(4, thread_name_prefix="koi-reader")
        return await asyncio.get_running_loop().run_in_executor(self._readers, function, *args)

    async def _send(self, send: Send, reply: Reply) -> None:
        headers = [(b"content-type", reply.headers.get("content-type", JSON).encode())]
        headers += [
            (name.encode(), value.encode())
            for name, value in reply.headers.items()
            if name != "content-type"
        ]
        if isinstance(reply.body, bytes):
            headers.append((b"content-length", str(len(reply.body)).encode()))
            await send({"type": "http.response.start", "status": reply.status, "headers": headers})
            await send({"type": "http.response.body", "body": reply.body})
            return
        await send({"type": "http.response.start", "status": reply.status, "headers": headers})
        while piece := await self._off_loop(_next, reply.body):
            await send({"type": "http.response.body", "body": piece, "more_body": True})
        await send({"type": "http.response.body", "body": b""})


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
    node: NodeInterface, *, host: str = "127.0.0.1", port: int = 8000, **options: Any
) -> uvicorn.Server:
    """Return a uvicorn server for a full node, ready to `run`; accepts uvicorn's options."""
    import uvicorn  # noqa: PLC0415 (slow, and not needed by programs that only mount the app)

    given: dict[str, Any] = {"log_level": "warning", "access_log": False, "lifespan": "on"}
    given["timeout_graceful_shutdown"] = STOP_SECONDS
    given["proxy_headers"] = False  # the app never reads the address of a client
    config = uvicorn.Config(App(node), host=host, port=port, **{**given, **options})

    class Server(uvicorn.Server):
        async def startup(self, sockets: list[socket.socket] | None = None) -> None:
            await super().startup(sockets=sockets)
            if self.started:
                address = node.identity.profile.base_url
                logger.info("%s listens on port %s as %s", node.identity.rid, port, address)

    return Server(config)


def serve(node: NodeInterface, *, host: str = "127.0.0.1", port: int = 8000) -> None:
    """Run a full node until it is interrupted, and log to the console.

    The first lines of the log show the node's RID and address.
    """
    logging.basicConfig(
        level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s"
    )
    server(node, host=host, port=port).run()


async def _read(receive: Receive) -> bytes | None:
    """Return the body, truncated above the size limit; None if the client disconnected."""
    parts: list[bytes] = []
    size = 0
    while size <= MAX_BODY_BYTES:
        message = await receive()
        if message["type"] == "http.disconnect":
            return None
        part = message.get("body", b"")
        size += len(part)
        parts.append(part)
        if not message.get("more_body"):
            break
    return b"".join(parts)


def _header(scope: Scope, name: str) -> str:
    wanted = name.encode()
    for key, value in scope["headers"]:
        if key == wanted:
            return str(value.decode("latin-1"))
    return ""


def _next(pieces: Iterator[bytes]) -> bytes:
    return next((piece for piece in pieces if piece), b"")


def _page(path: str) -> Reply:
    return page(path) or NOT_FOUND
