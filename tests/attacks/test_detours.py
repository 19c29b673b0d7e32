"""Ways around a check: what is looked at and what is then done are not quite the same."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
from tests.attacks.web_pages import BROWSER
from tests.lib import programs
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import AnyNode, dpip, node, node_process
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.system.files import user_id

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0")
PRIVATE = wheel("acme-tool", "1.0")
PROVENANCE = b'{"version":1,"attestation_bundles":[]}'
OUTSIDE = "http://index.invalid/simple/"
"""An index that is reached by a proxy."""


@pytest.fixture(scope="module")
def company() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.switches.credentials = ("user", "password")
        index.provenance[PRIVATE.filename] = PROVENANCE
        index.add("acme-tool", PRIVATE)
        yield index


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, company: FixtureIndex) -> Iterator[AnyNode]:
    with (
        FixtureIndex() as public,
        node(
            tmp_path_factory.mktemp("detours") / "home",
            "--index-url",
            public.url,
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as found,
    ):
        route(found, company)
        yield found


def route(running: AnyNode, company: FixtureIndex) -> None:
    routed = dpip("rules", "route", "set", "acme-*", company.url, DPIP_HOME=str(running.home))
    assert routed.returncode == 0
    until(lambda: ask(running.url, "/simple/acme-tool/").status == 200)


@pytest.mark.promise(name="web-sites")
def test_host_name_that_starts_with_the_nodes_address_is_refused(running: AnyNode) -> None:
    for host in ("127.0.0.1%2A.evil.example", "127.0.0.1%20.evil.example:80", "0.0.0.0%2A.evil"):
        found = ask(running.url, "/simple/", Host=host)
        assert (found.status, b"acme" in found.body) == (400, False)


@pytest.mark.promise(name="web-sites")
@pytest.mark.full
def test_browser_is_refused_under_a_lookalike_host_name(running: AnyNode, tmp_path: Path) -> None:
    """Whoever owns evil.example may point all names below it at this machine."""
    port = running.url.rpartition(":")[2]
    url = f"http://127.0.0.1*.evil.example:{port}/simple/"
    browser = [str(programs.require("chromium")), *BROWSER, f"--user-data-dir={tmp_path}"]
    shown = subprocess.check_output([*browser, "--dump-dom", url], text=True, timeout=60)
    assert "invalid Host header" in shown
    assert "acme" not in shown


@pytest.mark.promise(name="private-files")
def test_a_path_is_decoded_once(running: AnyNode) -> None:
    path = f"{PRIVATE.sha256}/{PRIVATE.filename}"
    twice = f"%25{ord(path[0]):x}{path[1:]}"
    assert ask(running.url, f"/integrity/{path}").body == PROVENANCE
    for spelled in (path, twice, path.replace("/", "%2F"), path.replace("/", "%252F")):
        found = ask(running.url, f"/integrity/{spelled}", Origin="http://evil.example")
        assert found.status == 404


@pytest.mark.promise(name="other-users")
@pytest.mark.skipif(user_id() != 0, reason="only root can act as another user")
def test_another_user_cannot_open_the_link_of_the_owner(tmp_path: Path) -> None:
    """It stands in the command line of the owner's browser, for everybody to read."""
    # All threads of a process have the same user.
    with node_process(tmp_path / "home", "--offline", DPIP_TRUSTED_PROXIES="127.0.0.1") as running:
        link = dpip("node", "open", "--print", DPIP_HOME=str(running.home)).stdout.strip()
        path = link.removeprefix(running.url)
        os.seteuid(65534)
        try:
            assert ask(running.url, path).status == 403
            claim: dict[str, Any] = {"X-Forwarded-For": "192.0.2.1"}
            assert ask(running.url, path, **claim).status == 403
        finally:
            os.seteuid(0)
        assert ask(running.url, path).status == 303


class Hostile(FixtureIndex):
    """Its project `demo` has one file, which lies elsewhere."""

    elsewhere = ""

    def _json(self, name: str) -> tuple[str, bytes]:
        kind, _ = super()._json(name)
        file = {"filename": DEMO.filename, "url": self.elsewhere, "hashes": {}}
        page = {"meta": {"api-version": "1.0"}, "name": name, "files": [file]}
        return kind, json.dumps(page).encode()

    def handler(self) -> type[IndexHandler]:
        return _Redirecting


class _Redirecting(IndexHandler):
    def answer(self) -> None:
        _, redirected, target = self.path.partition("/redirect/")
        if not redirected:
            return super().answer()
        self.send_response(302)
        self.send_header("Location", target)
        self.send_header("Content-Length", "0")
        return self.end_headers()


@pytest.mark.promise(name="credentials")
def test_a_public_page_does_not_lead_into_the_index_of_a_company(
    tmp_path: Path, company: FixtureIndex
) -> None:
    """The node has a password for that index, and may ask it at a private address."""
    with Hostile() as public:
        public.add("demo")
        public.elsewhere = f"{company.origin}/packages/{PRIVATE.filename}"
        before = company.count("/packages/")
        with outside(tmp_path, public) as running:
            route(running, company)
            assert_refused(running)
            assert company.count("/packages/") == before
            own = ask(running.url, f"/files/{PRIVATE.sha256}/{PRIVATE.filename}")
            assert own.body == PRIVATE.content


@pytest.mark.promise(name="internal-addresses")
def test_a_proxy_is_not_redirected_into_our_network(tmp_path: Path) -> None:
    with Hostile() as public:
        public.add("demo", DEMO)
        inside = f"{public.origin}/packages/{DEMO.filename}"
        public.elsewhere = f"http://files.invalid/redirect/{inside}"
        with outside(tmp_path, public) as running:
            assert_refused(running)
        assert public.count("/packages/") == 0


def outside(home: Path, proxy: FixtureIndex) -> AbstractContextManager[AnyNode]:
    """Run a node that reaches its index by a proxy, and this machine without."""
    return node(home, "--index-url", OUTSIDE, http_proxy=proxy.origin, no_proxy="127.0.0.1")


def assert_refused(running: AnyNode) -> None:
    [file] = json.loads(ask(running.url, "/simple/demo/").body)["files"]
    for suffix in ("", ".metadata"):
        found = ask(running.url, file["url"].removeprefix("../..") + suffix)
        assert (found.status, b"forbidden-address" in found.body) == (403, True)


def status(running: AnyNode, *lines: str) -> int:
    """Send the head of a request as it is; return the status of the answer."""
    with socket.create_connection(("127.0.0.1", int(running.url.rpartition(":")[2]))) as client:
        client.sendall("\r\n".join([*lines, "", ""]).encode())
        with client.makefile("rb") as answer:
            return int(answer.readline().split()[1])


@pytest.mark.promise(name="web-sites")
def test_host_in_the_request_target_is_checked(running: AnyNode) -> None:
    """HTTP/1.0 needs no Host header, and a proxy may send it the whole URL."""
    assert status(running, "GET http://evil.example/simple/demo/ HTTP/1.0") == 421


@pytest.mark.promise(name="private-files")
def test_clients_of_a_proxy_are_untrusted(running: AnyNode) -> None:
    """Nginx with nothing but `proxy_pass`, and proxies that say little of a client."""
    host, path = f"Host: {running.url.removeprefix('http://')}", "/simple/acme-tool/"
    assert status(running, f"GET {path} HTTP/1.1", host) == 200
    assert status(running, f"GET {path} HTTP/1.0", host, "Connection: close") == 404
    for name in ("Proto", "Host", "For", "Port"):
        assert status(running, f"GET {path} HTTP/1.1", host, f"X-Forwarded-{name}: x") == 404
