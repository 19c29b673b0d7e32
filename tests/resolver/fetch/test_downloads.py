"""Downloads: resumed, verified, and shared between threads."""

from __future__ import annotations

import contextlib
import hashlib
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from tests.lib.systems import not_on_windows

from dpip.base.errors import DpipError
from dpip.base.http.errors import HttpFailure
from dpip.base.http.transport import Transport
from dpip.base.system import locks
from dpip.resolver.errors import HashMismatch
from dpip.resolver.fetch import downloads
from dpip.resolver.fetch.downloads import fetch

BODY = bytes(range(256)) * 4096
DIGEST = hashlib.sha256(BODY).hexdigest()


class Origin:
    """Serves BODY slowly, by range where asked; counts requests."""

    def __init__(self) -> None:
        self.asked: list[str | None] = []
        origin = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                wanted = self.headers.get("Range")
                origin.asked.append(wanted)
                if self.path == "/none":
                    self.send_error(404)
                    return
                start = int(wanted.removeprefix("bytes=").rstrip("-")) if wanted else 0
                self.send_response(206 if wanted else 200)
                if wanted:
                    span = f"bytes {start}-{len(BODY) - 1}/{len(BODY)}"
                    self.send_header("Content-Range", span)
                if self.path.endswith(".tar.gz"):
                    self.send_header("Content-Encoding", "gzip")
                self.send_header("Content-Length", str(len(BODY) - start))
                self.end_headers()
                for at in range(start, len(BODY), 1 << 18):
                    self.wfile.write(BODY[at : at + (1 << 18)])
                    time.sleep(0.05)

            def log_message(self, *_: Any) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,))
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


@pytest.fixture
def origin() -> Iterator[Origin]:
    found = Origin()
    yield found
    found.close()


def get(origin: Origin, target: Path, digest: str | None = DIGEST, path: str = "/f") -> None:
    transport = Transport(attempts=1)
    try:
        fetch(transport, origin.url + path, target, digest)
    finally:
        transport.close()


def test_concurrent_downloads_of_one_file_share_a_transfer(origin: Origin, tmp_path: Path) -> None:
    failures: list[DpipError] = []

    def want() -> None:
        try:
            get(origin, tmp_path / "f")
        except DpipError as error:
            failures.append(error)

    threads = [threading.Thread(target=want) for _ in range(6)]
    for thread in threads:
        thread.start()
        time.sleep(0.02)
    for thread in threads:
        thread.join()
    assert not failures
    assert (tmp_path / "f").read_bytes() == BODY
    assert origin.asked == [None]
    assert [each.name for each in tmp_path.iterdir()] == ["f"]


def test_interrupted_download_is_resumed(origin: Origin, tmp_path: Path) -> None:
    (tmp_path / "f.part").write_bytes(BODY[:1000])
    get(origin, tmp_path / "f")
    assert origin.asked == ["bytes=1000-"]
    assert (tmp_path / "f").read_bytes() == BODY


def test_partial_file_of_another_url_is_discarded(origin: Origin, tmp_path: Path) -> None:
    (tmp_path / "f.part").write_bytes(b"x" * 1000)
    get(origin, tmp_path / "f")
    assert origin.asked == ["bytes=1000-", None]
    assert (tmp_path / "f").read_bytes() == BODY


@not_on_windows("the lock is on a second file there")
def test_a_download_that_starts_over_keeps_its_lock(origin: Origin, tmp_path: Path) -> None:
    part, held = tmp_path / "f.part", set()
    part.write_bytes(b"x" * 1000)
    with contextlib.closing(Transport(attempts=1)) as transport:
        fetch(
            transport, origin.url, tmp_path / "f", DIGEST, lambda _: held.add(locks.is_held(part))
        )
    assert (origin.asked, held) == (["bytes=1000-", None], {True})


@not_on_windows("the lock is on a second file there")
def test_a_finished_download_leaves_the_file_of_the_next_writer_alone(
    origin: Origin, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with contextlib.ExitStack() as next_writer:

        def replace(part: Path, target: Path) -> None:
            part.replace(target)
            next_writer.enter_context(locks.writing(part))

        monkeypatch.setattr(downloads, "replace", replace)
        get(origin, tmp_path / "f")
        assert locks.is_held(tmp_path / "f.part")


def test_a_content_encoding_does_not_change_an_archive(origin: Origin, tmp_path: Path) -> None:
    get(origin, tmp_path / "f", path="/f.tar.gz")
    assert (tmp_path / "f").read_bytes() == BODY


def test_wrong_bytes_are_deleted(origin: Origin, tmp_path: Path) -> None:
    with pytest.raises(HashMismatch):
        get(origin, tmp_path / "f", "0" * 64)
    with pytest.raises(HttpFailure):
        get(origin, tmp_path / "g", path="/none")
    assert not list(tmp_path.iterdir())
