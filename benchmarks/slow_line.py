"""An HTTP proxy on loopback that is as slow as a distant line, and records what passes it."""

from __future__ import annotations

import http.client
import threading
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterator

PIECE = 2**14


class Exchange(NamedTuple):
    """The body of a request, and the size of its answer in bytes."""

    request: bytes
    size: int


@dataclass
class SlowLine:
    """Passes requests for `url` on to `target`. All answers share `rate` bytes per second."""

    round_trip: float
    rate: float
    url: str = ""
    target: str = ""
    exchanges: list[Exchange] = field(default_factory=list)
    sending: threading.Lock = field(default_factory=threading.Lock)


@contextmanager
def slow_line(round_trip: float, rate: float) -> Iterator[SlowLine]:
    """Run a line with a round trip in seconds. Set its `target` before the first request."""
    line = SlowLine(round_trip, rate)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def pass_on(self) -> None:
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            time.sleep(line.round_trip + len(request) / line.rate)
            with closing(http.client.HTTPConnection(urlsplit(line.target).netloc)) as connection:
                connection.request(self.command, self.path, request, dict(self.headers))
                answer = connection.getresponse()
                body = answer.read()
            line.exchanges.append(Exchange(request, len(body)))
            self.send_response_only(answer.status)
            for name, value in answer.getheaders():
                if name.lower() not in {"content-length", "transfer-encoding"}:
                    self.send_header(name, value)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            for start in range(0, len(body), PIECE):
                piece = body[start : start + PIECE]
                with line.sending:
                    time.sleep(len(piece) / line.rate)
                self.wfile.write(piece)

        do_GET = do_HEAD = do_POST = pass_on  # noqa: N815 - the names that the base class looks for

        def handle(self) -> None:
            with suppress(ConnectionError):  # a node has been stopped
                super().handle()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        line.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield line
        finally:
            server.shutdown()
