"""A distant company mirror: TLS, a delay, no metadata files, no validators for pages.

    python -m benchmarks.recorded_index FOLDER CERTIFICATE RTT_MS MBIT MAX_AGE [KIND [proxy]]

Pages and files are replayed from FOLDER. What is missing there is recorded first, from the index
that pip is configured with. A response takes one round trip, the first on a connection three (TCP
and TLS). All responses share a line of MBIT Mbit/s; 0 is no limit. Unless MAX_AGE is 0, caches
may use pages for that many seconds, as PyPI allows. The server prints its URL, and stops when its
standard input is closed.

The KIND "pypi" has metadata files and validators, and the KIND "slow" takes 300 ms for each page.

With "proxy", the server stands in for PyPI itself, so that tools and nodes keep their default
index: the URL that it prints is for HTTPS_PROXY, and every tunnel ends here.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import socket
import ssl
import sys
import time
import weakref
from collections import defaultdict
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from aiohttp import web
from msgspec.structs import replace

from dpip.base.pip.indexes import pip_indexes, public_index_url
from dpip.resolver.metadata.local_archives import wheel_metadata
from dpip.settings import load
from dpip.simple.archive_metadata import parse_fields
from dpip.simple.client import IndexClient
from dpip.simple.codecs.json_codec import decode_json_page, encode_json_page
from dpip.simple.codecs.rendering import compress
from dpip.simple.repository import ProjectNotFound
from dpip.simple.server.legacy_json import legacy

if TYPE_CHECKING:
    from collections.abc import Callable

PIECE = 2**16
SLOW_PAGE = 0.3
ETAG = '"recorded"'
TIMER_DELAY = 0.002
PAGE_HEADERS = {"Content-Type": "application/vnd.pypi.simple.v1+json", "Content-Encoding": "gzip"}
FILE_HEADERS = {"Content-Type": "application/octet-stream", "Cache-Control": "max-age=31536000"}


class RecordedIndex:
    def __init__(
        self,
        folder: Path,
        url: str | None,
        round_trip: float,
        rate: float,
        *,
        max_age: int,
        kind: str,
    ) -> None:
        """Without a `url` of its own, it replays PyPI, and files keep their URLs."""
        configured = pip_indexes(load().url)
        upstream = configured.index_url if url else public_index_url()
        self._upstream = IndexClient(upstream, configured.connection)
        self._folder = folder
        self._kind = kind
        self._url = url
        self._round_trip = round_trip
        self._rate = rate
        """Bytes per second."""
        self._page_headers = dict(PAGE_HEADERS)
        if max_age:
            self._page_headers["Cache-Control"] = f"max-age={max_age}"
        self._busy_until = 0.0
        self._connections: weakref.WeakSet[object] = weakref.WeakSet()
        self._recording: defaultdict[Path, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._pages: dict[str, bytes] = {}
        self._releases: dict[tuple[str, str], object] = {}
        self._origins: dict[str, str] = {}

    async def page(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        await self._delay(request)
        await asyncio.sleep(SLOW_PAGE * (self._kind == "slow"))
        is_pypi = self._kind == "pypi"
        if is_pypi and request.headers.get("If-None-Match") == ETAG:
            return web.Response(status=304)
        body = await self._page(name)
        await self._transmit(len(body))
        headers = self._page_headers | ({"ETag": ETAG} if is_pypi else {})
        return web.Response(body=body, headers=headers)

    async def release(self, request: web.Request) -> web.Response:
        """Answer in PyPI's JSON API, from which poetry takes the dependencies of a release."""
        name, version = request.match_info["name"], request.match_info["version"]
        await self._delay(request)
        if (name, version) not in self._releases:
            await self._page(name)
            releases = legacy(decode_json_page(await self._recorded_page(name)), "")["releases"]
            files = releases[version]
            wheel = next((x["filename"] for x in files if x["filename"].endswith(".whl")), None)
            fields = parse_fields(_metadata_of(await self._recorded_file(wheel))) if wheel else {}
            info = {"name": name, "version": version, "summary": "", "yanked": files[0]["yanked"]}
            info |= {"yanked_reason": None, "requires_python": files[0]["requires_python"]}
            info["requires_dist"] = fields.get("requires_dist", [] if wheel else None)
            self._releases[name, version] = {"info": info, "urls": files, "vulnerabilities": []}
        return web.json_response(self._releases[name, version])

    async def _page(self, name: str) -> bytes:
        is_pypi = self._kind == "pypi"
        if name not in self._pages:
            project = decode_json_page(await self._recorded_page(name))
            self._origins |= {file.filename: file.url for file in project.files}
            files = tuple(
                replace(
                    file,
                    url=f"{self._url}/files/{file.filename}" if self._url else file.url,
                    core_metadata={} if is_pypi and file.is_wheel else None,
                )
                for file in project.files
            )
            self._pages[name] = compress(
                encode_json_page(dataclasses.replace(project, files=files))
            )
        return self._pages[name]

    async def _recorded_file(self, name: str) -> Path:
        path = self._folder / name
        async with self._recording[path]:
            if not path.exists():
                _save(path, await self._upstream.read(self._origins[name], 2**31))
        return path

    async def file(self, request: web.Request) -> web.StreamResponse:
        name = request.match_info["name"].removesuffix(".metadata")
        await self._delay(request)
        if name not in self._origins:
            raise web.HTTPNotFound
        path = await self._recorded_file(name)
        if request.path.endswith(".metadata"):
            return web.Response(body=_metadata_of(path), headers=FILE_HEADERS)
        size = path.stat().st_size
        if not self._rate or request.method == "HEAD" or "Range" in request.headers:
            await self._transmit(len(range(size)[request.http_range]) * (request.method == "GET"))
            return web.FileResponse(path, headers=FILE_HEADERS)
        response = web.StreamResponse(headers=FILE_HEADERS)
        response.content_length = size
        await response.prepare(request)
        with path.open("rb") as file, contextlib.suppress(ConnectionError):
            while piece := file.read(PIECE):
                await self._transmit(len(piece))
                await response.write(piece)
        return response

    async def _transmit(self, size: int) -> None:
        """Wait until the line has carried so many bytes, after those that are waiting already."""
        if self._rate:
            now = time.monotonic()
            # A timer that is late must not leave the line idle.
            self._busy_until = max(self._busy_until, now - TIMER_DELAY) + size / self._rate
            await asyncio.sleep(self._busy_until - now)

    async def close(self) -> None:
        await self._upstream.aclose()

    async def _recorded_page(self, name: str) -> bytes:
        path = self._folder / f"{name}.json"
        if not path.exists():
            try:
                _save(path, encode_json_page(await self._upstream.project(name)))
            except ProjectNotFound:
                raise web.HTTPNotFound from None
        return path.read_bytes()

    async def _delay(self, request: web.Request) -> None:
        trips = 1 if request.task in self._connections else 3
        self._connections.add(request.task)
        await asyncio.sleep(trips * self._round_trip)


@cache
def _metadata_of(path: Path) -> bytes:
    return wheel_metadata(path, path.name)


def _save(path: Path, data: bytes) -> None:
    partial = path.with_name(f".{path.name}")
    partial.parent.mkdir(parents=True, exist_ok=True)
    partial.write_bytes(data)
    partial.replace(path)


async def _accept_tunnels(
    listener: socket.socket, protocol: Callable[[], asyncio.Protocol], context: ssl.SSLContext
) -> None:
    """Answer each CONNECT, and then serve the connection as the host that it has named."""
    loop = asyncio.get_running_loop()

    async def serve_tunnel(connection: socket.socket) -> None:
        with contextlib.suppress(OSError):
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                if not (piece := await loop.sock_recv(connection, PIECE)):
                    connection.close()
                    return
                head += piece
            await loop.sock_sendall(connection, b"HTTP/1.1 200 OK\r\n\r\n")
            await loop.connect_accepted_socket(protocol, connection, ssl=context)

    listener.setblocking(False)
    async with asyncio.TaskGroup() as tunnels:
        while True:
            connection, _ = await loop.sock_accept(listener)
            tunnels.create_task(serve_tunnel(connection))


async def serve(folder: str, certificate: str, rtt_ms: str, mbit: str, *more: str) -> None:
    max_age, kind, proxy = (*more, *("0", "", "")[len(more) :])
    listener = socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    url = None if proxy else f"https://localhost:{port}"
    index = RecordedIndex(
        Path(folder),
        url,
        float(rtt_ms) / 1000,
        float(mbit) * 125_000,
        max_age=int(max_age),
        kind=kind,
    )
    application = web.Application()
    application.router.add_get("/simple/{name:[a-z0-9-]+}/", index.page)
    application.router.add_get("/pypi/{name:[a-z0-9-]+}/{version}/json", index.release)
    application.router.add_get("/files/{name}", index.file)
    application.router.add_get("/packages/{folders:.+}/{name}", index.file)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    runner = web.AppRunner(application, shutdown_timeout=1)
    await runner.setup()
    if proxy:
        assert runner.server is not None
        accepting = asyncio.create_task(_accept_tunnels(listener, runner.server, context))
        print(f"http://127.0.0.1:{port}", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        accepting.cancel()
    else:
        await web.SockSite(runner, listener, ssl_context=context).start()
        print(f"{url}/simple/", flush=True)
        await asyncio.to_thread(sys.stdin.read)
    await runner.cleanup()
    await index.close()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
