"""An HTTP proxy that counts the bytes that a program receives, so that dpip need not be believed.

It copies connections without decrypting them. The count includes TLS and headers.
"""

from __future__ import annotations

import contextlib
import re
import socket
import socketserver
import threading
import urllib.request
from base64 import b64encode
from urllib.parse import SplitResult, unquote, urlsplit

LIMIT = 200 * 10**6
"""Bytes after which nothing more is passed on: some indexes have metadata only in whole wheels."""
PIECE = 2**16


class Meter(socketserver.ThreadingTCPServer):
    """A proxy on a free port of loopback. The user's own proxy is behind it."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.pieces: list[int] = []
        """The size of each piece that was received. Threads can append without a lock."""
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    @property
    def received(self) -> int:
        """Bytes that servers have sent."""
        return sum(self.pieces)

    @property
    def variables(self) -> dict[str, str]:
        """The variables with which a program uses this proxy for all hosts."""
        url = f"http://127.0.0.1:{self.server_address[1]}"
        names = ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy", "PIP_PROXY")
        return dict.fromkeys(names, url) | {"NO_PROXY": "", "no_proxy": ""}

    def server_close(self) -> None:
        """Stop serving."""
        self.shutdown()
        super().server_close()


class _Connection(socketserver.BaseRequestHandler):
    server: Meter

    def handle(self) -> None:
        with contextlib.suppress(OSError, ValueError):
            head = b""
            while b"\r\n\r\n" not in head and (piece := self.request.recv(PIECE)):
                head += piece
            method, target, _ = head.decode("latin-1").split(" ", 2)
            is_tunnel = method == "CONNECT"
            url = urlsplit(f"https://{target}" if is_tunnel else target)
            proxy = urllib.request.getproxies().get(url.scheme)
            if urllib.request.proxy_bypass(url.netloc):
                proxy = None
            hop = urlsplit(proxy if "://" in proxy else f"http://{proxy}") if proxy else url
            with socket.create_connection((hop.hostname, hop.port or 80), timeout=30) as remote:
                threading.Thread(target=self._receive, args=(remote,), daemon=True).start()
                if is_tunnel and not proxy:
                    self.request.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n")
                    head = b""
                while piece := head or self.request.recv(PIECE):
                    if proxy and (head or not is_tunnel):
                        piece = _with_credentials(piece, hop)
                    elif not is_tunnel:
                        piece = re.sub(rb"^(\w+ )http://[^/ ]+", rb"\1", piece)
                    remote.sendall(piece)
                    head = b""

    def _receive(self, remote: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (piece := remote.recv(PIECE)) and self.server.received < LIMIT:
                self.server.pieces.append(len(piece))
                self.request.sendall(piece)
        with contextlib.suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)


def _with_credentials(request: bytes, proxy: SplitResult) -> bytes:
    """Add the user name and password in the URL of a proxy to a request."""
    if proxy.username is None:
        return request
    credentials = b64encode(unquote(f"{proxy.username}:{proxy.password or ''}").encode())
    return request.replace(b"\r\n", b"\r\nProxy-Authorization: Basic %b\r\n" % credentials, 1)
