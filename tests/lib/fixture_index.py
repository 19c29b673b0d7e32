"""Small package index for tests on loopback, with a switch for each fault.

    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        index.switches.json = False
        ... index.url, index.requests ...

It runs in a thread, so that synchronous tests, event loops and real clients can use it.

Choose it by default. It is about what happens to an index: outages, cut transfers, wrong bytes,
yanked files. `network_index.py` is about the ways in which healthy indexes differ.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import re
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self
from urllib.parse import quote, unquote, urlsplit

from tests.lib.ports import reserve
from tests.lib.wheels import (
    Archive,
    noise,
)

NOTICE = b"<html><body><h1>Down for maintenance</h1><p>We will be back soon.</p></body></html>"


@dataclass
class Switches:
    """Faults of the index. There are none by default."""

    json: bool = True
    serial: int | None = 1000
    sizes: bool = True
    upload_times: bool = True
    hashes: bool = True
    metadata: bool = True
    etag: bool = True
    etag_is_hash: bool = False
    """The ETag of a file is its SHA-256, as a node's is."""
    max_age: int | None = None
    """max-age of pages in seconds."""
    age: int = 0
    """Seconds for which a CDN has had each page."""
    vary: str = ""
    """The header Vary of pages."""
    ranges: bool = True
    status: int | None = None
    """Answer all requests with this status."""
    notice: bool = False
    """Answer all requests with the status 200 and a web page about maintenance."""
    hangs_up: bool = False
    """Close each connection without a response. Open connections outlast `stop`."""
    delay: float = 0.0
    """Delay before each response in seconds."""
    gate: threading.Event | None = None
    """Hold each response back until this event."""
    truncate: int | None = None
    """Close the connection after this many bytes of a file, in spite of Content-Length."""
    truncate_times: int = -1
    """Number of interrupted transfers; negative: all."""
    wrong_bytes: bool = False
    """Files do not match their hash."""
    garbage_pages: bool = False
    slow_piece: float = 0.0
    """Seconds between pieces of 64 kB of a file."""
    credentials: tuple[str, str] | None = None
    absolute_urls: bool = False
    metadata_lies: bool = False
    """Metadata files do not match their hash."""


@dataclass(frozen=True)
class Seen:
    """A received request."""

    method: str
    path: str
    headers: dict[str, str]


@dataclass
class FixtureIndex:
    """Package index for tests. Use it as a context manager."""

    switches: Switches = field(default_factory=Switches)
    projects: dict[str, list[Archive]] = field(default_factory=dict)
    status: dict[str, tuple[str, str | None]] = field(default_factory=dict)
    requests: list[Seen] = field(default_factory=list)
    provenance: dict[str, bytes] = field(default_factory=dict)
    """Provenance objects (PEP 740) by file name."""
    host: str = "127.0.0.1"
    port: int = 0

    def add(self, name: str, *archives: Archive) -> None:
        """Release files of a project (or create it without files)."""
        self.projects.setdefault(name, []).extend(archives)

    def __enter__(self) -> Self:
        handler = type("Handler", (self.handler(),), {"fixture": self})
        self._server = _Server((self.host, self.port), handler)
        self._thread = threading.Thread(
            target=self._server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True
        )
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._close()

    def handler(self) -> type[IndexHandler]:
        """Return the request handler class."""
        return IndexHandler

    def stop(self) -> None:
        """Stop the server, so that connections are refused."""
        self._close()
        # Otherwise the next server that starts may get this port, and answer in its place.
        with contextlib.suppress(OSError):
            reserve(self.host, self._server.server_port)

    def _close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    @property
    def origin(self) -> str:
        return f"http://{self.host}:{self._server.server_address[1]}"

    @property
    def url(self) -> str:
        """URL of the index, with credentials if they are required."""
        if self.switches.credentials is None:
            return f"{self.origin}/simple/"
        user, password = self.switches.credentials
        return f"{self.origin.replace('http://', f'http://{user}:{password}@')}/simple/"

    def count(self, prefix: str) -> int:
        """Return the number of requests with this path prefix."""
        return sum(seen.path.startswith(prefix) for seen in list(self.requests))

    def file(self, filename: str) -> Archive | None:
        for archives in self.projects.values():
            for archive in archives:
                if archive.filename == filename:
                    return archive
        return None

    def page(self, name: str) -> tuple[str, bytes]:
        """Return the content type and body of a project page."""
        if self.switches.garbage_pages:
            return "application/vnd.pypi.simple.v1+json", b'{"name": "demo", "files": [{"file'
        return self._json(name) if self.switches.json else self._html(name)

    def _file_url(self, archive: Archive) -> str:
        base = self.origin if self.switches.absolute_urls else "../.."
        return f"{base}/packages/{quote(archive.filename)}"

    def _json(self, name: str) -> tuple[str, bytes]:
        page: dict[str, Any] = {
            "meta": {"api-version": "1.4"},
            "name": name,
            "versions": sorted({a.version for a in self.projects[name]}),
            "files": [self._row(archive) for archive in self.projects[name]],
        }
        if self.switches.serial is not None:
            page["meta"]["_last-serial"] = self.switches.serial
        if name in self.status:
            status, why = self.status[name]
            page["project-status"] = {"status": status} | ({"reason": why} if why else {})
        return "application/vnd.pypi.simple.v1+json", json.dumps(page).encode()

    def _row(self, archive: Archive) -> dict[str, Any]:
        row: dict[str, Any] = {
            "filename": archive.filename,
            "url": self._file_url(archive),
            "hashes": {"sha256": archive.sha256} if self.switches.hashes else {},
            "requires-python": archive.requires_python,
            "yanked": False if archive.yanked is None else archive.yanked or True,
        }
        if archive.filename in self.provenance:
            row["provenance"] = f"{self.origin}/integrity/{archive.filename}"
        if self.switches.sizes:
            row["size"] = len(archive.content)
        if self.switches.upload_times:
            row["upload-time"] = archive.upload_time
        if self.switches.metadata and archive.metadata is not None:
            row["core-metadata"] = {"sha256": hashlib.sha256(archive.metadata).hexdigest()}
        return row

    def _html(self, name: str) -> tuple[str, bytes]:
        lines = []
        if name in self.status:
            lines.append(f'<meta name="pypi:project-status" content="{self.status[name][0]}">')
        for archive in self.projects[name]:
            fragment = f"#sha256={archive.sha256}" if self.switches.hashes else ""
            extra = ""
            if archive.requires_python:
                extra += f' data-requires-python="{archive.requires_python.replace(">", "&gt;")}"'
            if archive.yanked is not None:
                extra += f' data-yanked="{archive.yanked}"'
            if self.switches.metadata and archive.metadata is not None:
                digest = hashlib.sha256(archive.metadata).hexdigest()
                extra += f' data-core-metadata="sha256={digest}"'
            url = self._file_url(archive) + fragment
            lines.append(f'<a href="{url}"{extra}>{archive.filename}</a><br/>')
        return "text/html", f"<!DOCTYPE html><html><body>{''.join(lines)}</body></html>".encode()

    def root(self) -> tuple[str, bytes]:
        """Return the content type and body of the project list."""
        names = sorted(self.projects)
        if not self.switches.json:
            rows = "".join(f'<a href="/simple/{name}/">{name}</a>' for name in names)
            return "text/html", f"<!DOCTYPE html><html><body>{rows}</body></html>".encode()
        serial = {} if self.switches.serial is None else {"_last-serial": self.switches.serial}
        page = {
            "meta": {"api-version": "1.4", **serial},
            "projects": [{"name": name, **serial} for name in names],
        }
        return "application/vnd.pypi.simple.v1+json", json.dumps(page).encode()


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *args: Any) -> None:
        """Ignore clients that disconnect."""


class IndexHandler(BaseHTTPRequestHandler):
    fixture: FixtureIndex
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *args: Any) -> None:
        pass

    def do_HEAD(self) -> None:
        self.answer()

    def do_GET(self) -> None:
        self.answer()

    def answer(self) -> None:
        fixture, switches = self.fixture, self.fixture.switches
        path = unquote(urlsplit(self.path).path)
        headers = {key.lower(): value for key, value in self.headers.items()}
        fixture.requests.append(Seen(self.command, path, headers))
        if switches.delay:
            time.sleep(switches.delay)
        if (gate := switches.gate) is not None:
            gate.wait()
        if switches.hangs_up:
            self.close_connection = True
            return None
        if switches.status is not None:
            return self.send(switches.status, "text/plain", b"switched")
        if switches.notice:
            return self.send(200, "text/html", NOTICE)
        if switches.credentials is not None and not self._authorized(switches.credentials):
            return self.send(401, "text/plain", b"who are you")
        if path == "/simple/":
            return self.send(200, *fixture.root())
        if path.startswith("/simple/"):
            return self._page(path.split("/")[2])
        if path.startswith("/integrity/"):
            found = fixture.provenance[path.rpartition("/")[2]]
            return self.send(200, "application/vnd.pypi.integrity.v1+json", found)
        return self._file(path.rpartition("/")[2])

    def _authorized(self, expected: tuple[str, str]) -> bool:
        token = base64.b64encode(":".join(expected).encode()).decode()
        return self.headers.get("Authorization") == f"Basic {token}"

    def _page(self, name: str) -> None:
        if name not in self.fixture.projects:
            return self.send(404, "text/plain", b"no such project")
        kind, body = self.fixture.page(name)
        headers = {}
        if self.fixture.switches.serial is not None:
            headers["X-PyPI-Last-Serial"] = str(self.fixture.switches.serial)
        if self.fixture.switches.max_age is not None:
            headers["Cache-Control"] = f"max-age={self.fixture.switches.max_age}"
        if self.fixture.switches.age:
            headers["Age"] = str(self.fixture.switches.age)
        if self.fixture.switches.vary:
            headers["Vary"] = self.fixture.switches.vary
        if self.fixture.switches.etag:
            headers["ETag"] = f'"{hashlib.md5(body).hexdigest()}"'
            if self.headers.get("If-None-Match") == headers["ETag"]:
                return self.send(304, kind, b"", headers)
        return self.send(200, kind, body, headers)

    def _file(self, filename: str) -> None:
        switches = self.fixture.switches
        archive = self.fixture.file(filename.removesuffix(".metadata"))
        if archive is None:
            return self.send(404, "text/plain", b"no such file")
        if filename.endswith(".metadata"):
            if archive.metadata is None or not switches.metadata:
                return self.send(404, "text/plain", b"no metadata")
            lie = b"lie" if switches.metadata_lies else b""
            return self.send(200, "application/octet-stream", archive.metadata + lie)
        content = noise(len(archive.content), b"wrong") if switches.wrong_bytes else archive.content
        etag = archive.sha256 if switches.etag_is_hash else archive.sha256[:16]
        headers = {"ETag": f'"{etag}"'} if switches.etag else {}
        status, start, end = 200, 0, len(content)
        wanted = re.fullmatch(r"bytes=(\d*)-(\d*)", self.headers.get("Range", ""))
        condition = self.headers.get("If-Range")
        if switches.ranges and wanted and condition in {None, headers.get("ETag")}:
            start, end = _bounds(wanted.group(1), wanted.group(2), len(content))
            if start >= end:
                return self.send(416, "text/plain", b"")
            status = 206
            headers["Content-Range"] = f"bytes {start}-{end - 1}/{len(content)}"
        if switches.ranges:
            headers["Accept-Ranges"] = "bytes"
        return self.send(status, "application/octet-stream", content[start:end], headers)

    def send(
        self, status: int, kind: str, body: bytes, headers: dict[str, str] | None = None
    ) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        if status != 304:
            self.send_header("Content-Length", str(len(body)))
        for key, value in (headers or {}).items():
            self.send_header(key, value)
        self.end_headers()
        if self.command == "HEAD" or status == 304:
            return
        try:
            for piece in self.pieces(body, is_file=kind == "application/octet-stream"):
                self.wfile.write(piece)
        except OSError:
            self.close_connection = True

    def pieces(self, body: bytes, *, is_file: bool) -> Iterator[bytes]:
        switches = self.fixture.switches
        if is_file and switches.truncate is not None and switches.truncate_times != 0:
            switches.truncate_times -= 1
            self.close_connection = True
            yield body[: switches.truncate]
            # aiohttp drops the bytes that nobody has read when the connection ends.
            time.sleep(0.2)
            return
        if not is_file or not switches.slow_piece:
            yield body
            return
        for start in range(0, len(body), 65536):
            time.sleep(switches.slow_piece)
            yield body[start : start + 65536]


def _bounds(first: str, last: str, size: int) -> tuple[int, int]:
    if not first:
        return max(0, size - int(last or 0)), size
    return int(first), min(size, int(last) + 1) if last else size
