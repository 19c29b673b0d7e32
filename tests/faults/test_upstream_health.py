"""Readiness while upstream is down, and after it has come back."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from tests.faults.asking import ask, parts
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.cache.configured import LONGEST_BACKOFF

pytestmark = pytest.mark.process
PROMPT = expiring(upstream_check=0.01, page_retry=0)
"""Variables for a node that soon asks a failing upstream again."""


class OnePage(BaseHTTPRequestHandler):
    """An index that has a page for every project."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<a href='demo-1.0.tar.gz'>demo-1.0.tar.gz</a>")

    def log_message(self, *args: object) -> None:
        """Say nothing."""


@contextlib.contextmanager
def answering(port: int) -> Iterator[None]:
    with ThreadingHTTPServer(("127.0.0.1", port), OnePage) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def test_upstream_outage_and_recovery(tmp_path: Path) -> None:
    assert LONGEST_BACKOFF < 10, "seconds until a node notices that upstream is back"
    port = free_port()
    with node(tmp_path, "--index-url", f"http://127.0.0.1:{port}/simple/", **PROMPT) as running:
        assert parts(running) == []
        assert ask(f"{running.simple}demo/")[0] >= 400
        until(lambda: parts(running) == ["upstream"])
        assert b"dpip_upstream_up 0.0" in ask(f"{running.url}/metrics")[1]
        said = dpip("status", "--home", str(tmp_path))
        assert said.returncode == 0
        assert "upstream" in said.stdout
        assert "hint: " in said.stdout
        assert "/simple/demo/" in (tmp_path / "node.log").read_text()
        with answering(port):
            until(lambda: parts(running) == [])
            assert ask(f"{running.simple}demo/")[0] == 200
        assert b"dpip_upstream_up 1.0" in ask(f"{running.url}/metrics")[1]


def errors(switches: Switches) -> None:
    switches.status = 503


def unresponsive(switches: Switches) -> None:
    switches.delay = 3600


@pytest.mark.parametrize("trouble", [errors, unresponsive])
def test_an_upstream_that_answers_nothing_useful(
    tmp_path: Path, trouble: Callable[[Switches], None]
) -> None:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        flags = ("--index-url", index.url)
        with node(tmp_path, *flags, DPIP_UPSTREAM_TIMEOUT="0.5", **PROMPT) as running:
            trouble(index.switches)
            assert ask(f"{running.simple}demo/")[0] >= 400
            until(lambda: parts(running) == ["upstream"])
            index.switches.status, index.switches.delay = None, 0.0
            until(lambda: parts(running) == [])


def test_a_name_that_became_private_is_not_asked_for_again(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.switches.status = 503
        with node(tmp_path, "--index-url", index.url, **PROMPT) as running:
            assert ask(f"{running.simple}acme-tool/")[0] >= 400
            assert parts(running) == ["upstream"]
            dpip("rules", "route", "set", "acme-tool", "private", DPIP_HOME=str(tmp_path))
            # Until the node asks for the root list, a question may still be under way.
            until(lambda: "/simple/" in [seen.path for seen in list(index.requests)])
            index.requests.clear()
            until(lambda: index.count("/simple/") >= 2)
            assert index.count("/simple/acme-tool") == 0
            index.switches.status = None
            until(lambda: parts(running) == [])
            assert index.count("/simple/acme-tool") == 0


def test_an_offline_node_is_ready(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as running:
        assert ask(f"{running.simple}demo/")[0] >= 400
        running.run_tasks()
        assert ask(f"{running.url}/readyz") == (200, {"status": "ok"})
