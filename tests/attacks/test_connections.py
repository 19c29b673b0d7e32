"""One client holds connections open and does nothing; the others are served as before."""

from __future__ import annotations

import contextlib
import http.client
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, node_process
from tests.lib.wheels import wheel

if sys.platform != "win32":
    import resource

pytestmark = [pytest.mark.process, pytest.mark.promise(name="availability")]

HELD = 1500
PATIENCE = 10
"""Seconds: a quiet machine needs a tenth of one, a node without places some twenty."""
WAITS = {
    "silent": b"",
    "half a head": b"GET /simple/demo/ HTTP/1.1\r\nHost: localhost\r\n",
    "half a body": b"POST /team HTTP/1.1\r\nHost: localhost\r\n"
    b"Content-Type: application/json\r\nContent-Length: 1000\r\n\r\n{",
    "answered": b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n",
}


@pytest.fixture(autouse=True)
def _many_files() -> Iterator[None]:
    """Let this process open as many connections as it attacks with."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = HELD + 200
    if soft < needed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture(params=["soft", "hard"])
def limited(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[NodeProcess]:
    """Run a node that starts with a limit of 1,024 open files."""
    flag = "-S -n" if request.param == "soft" else "-n"
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nulimit {flag} 1024 && exec "{sys.executable}" "$@"\n')
    python.chmod(0o755)
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        monkeypatch.setattr(sys, "executable", str(python))
        with node_process(tmp_path / "home", "--index-url", index.url) as running:
            monkeypatch.undo()
            yield running


def fetch(running: NodeProcess, path: str, source: str) -> int:
    parts = urlsplit(running.url)
    assert parts.hostname is not None
    client = http.client.HTTPConnection(
        parts.hostname, parts.port, timeout=PATIENCE, source_address=(source, 0)
    )
    with contextlib.closing(client):
        client.request("GET", path)
        answer = client.getresponse()
        answer.read()
        return answer.status


@pytest.mark.full_except("soft-silent", "hard-half a head", "hard-half a body", "hard-answered")
@pytest.mark.parametrize("sent", WAITS.values(), ids=list(WAITS))
def test_idle_connections_do_not_block_other_clients(limited: NodeProcess, sent: bytes) -> None:
    address = urlsplit(limited.url).hostname, urlsplit(limited.url).port
    with contextlib.ExitStack() as held:
        for _ in range(HELD):
            connection = held.enter_context(socket.create_connection(address, 10))
            with contextlib.suppress(ConnectionError):
                connection.sendall(sent)
        for source in ("127.0.0.2", "127.0.0.1"):
            assert fetch(limited, "/healthz", source) == 200
            assert fetch(limited, "/simple/demo/", source) == 200
    log = (limited.home / "node.log").read_text()
    assert "Traceback" not in log
    assert "unable to open" not in log
