"""Heads and blocks from gateways: proxies, redirects, failover, reasons and exit codes."""

from __future__ import annotations

import threading
import time
import urllib.error
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.features.published.following.commands import ask, get, run
from tests.ipfs.remote.distant_gateway import distant_gateway
from tests.ipfs.trees import has_all
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.published.tree import put_file
from dpip.ipfs import ipns
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import Unavailable
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.remote import GatewayClient
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.traverse import walk

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

KEY = PrivateKey.from_seed(bytes(32))
NAME = KEY.name.encode("k")
HOUR = 3600 * ipns.SECOND


def head(value: object, sequence: int = 5, lifetime: int = HOUR, key: PrivateKey = KEY) -> bytes:
    expires = time.time_ns() + lifetime
    return ipns.create(key, f"/ipfs/{value}", sequence=sequence, expires=expires).raw


class Gateway(ThreadingHTTPServer):
    """A gateway and proxy. It redirects `/moved` and `/locked`, and fails below `/STATUS`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.by_name = f"http://localhost:{self.server_port}"
        self.store = MemoryBlockstore()
        self.file = put_file(self.store, b"content" * 200_000)
        directory = Directory(self.store)
        directory.set("file", self.file.cid, self.file.tsize)
        self.root = directory.write().cid
        self.record = head(self.root)
        self.limited: set[str] = set()
        """The CIDs and names for which it answers 429."""
        self.asked: list[tuple[str, str | None]] = []


class Handler(BaseHTTPRequestHandler):
    server: Gateway

    def do_GET(self) -> None:
        self.server.asked.append((self.path, self.headers["Authorization"]))
        first, *_, last = urlsplit(self.path).path.split("/")[1:]
        status, body, location = 200, self.server.record, ""
        if first == "moved":
            status, target = 301, self.path.removeprefix("/moved")
            location = f"http://any.localhost:{self.server.server_port}{target}"
        elif first == "locked":
            status, target = 301, self.path.removeprefix("/locked")
            location = f"http://locked.localhost:{self.server.server_port}{target}"
        elif self.headers["Host"].startswith("locked."):
            status, body = 403, b"out of order"
        elif last in self.server.limited:
            status, body = 429, b"slow down"
        elif first.isdigit():
            status, body = int(first), b"out of \x1border\nmore"
        elif first == "ipfs":
            has = self.server.store.has(cid := CID.parse(last))
            status, body = (200, self.server.store.get(cid)) if has else (404, b"")
        self.send_response(status)
        self.send_header("Location", location)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *args: object) -> None:
        pass


@pytest.fixture
def gateway() -> Iterator[Gateway]:
    with Gateway() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def refreshed(home: Path, index: str, code: int = 0) -> str:
    """Return the root, or the slug, message and hint of the error."""
    run(home, "index", "use", index)
    (row,) = ask(home, "index", "refresh", "--wait", code=code)
    return "{error}: {message}: {hint}".format(**row["error"]) if code else str(row["root"])


def test_failures_have_their_reason_and_exit_code(gateway: Gateway, tmp_path: Path) -> None:
    dead = f"http://user:secret@127.0.0.1:{free_port()}"
    said = refreshed(tmp_path, f"{NAME}@{gateway.url}/502+{gateway.url}/404+{dead}", code=1)
    for reason in ("status 502 (out of order)", "status 404", "refused"):
        assert reason in said
    assert "secret" not in said + run(tmp_path, "index", "list", "--json")
    assert "it has no gateway" in refreshed(tmp_path, NAME, code=1)
    gateway.record = head(gateway.root, key=PrivateKey.generate())
    assert "invalid signature" in refreshed(tmp_path, f"{NAME}@{gateway.url}", code=1)
    gateway.record = head(CID.of(b"absent"))
    assert "index-unavailable" in refreshed(tmp_path, f"{NAME}@{gateway.url}", code=1)


@pytest.mark.parametrize("refused", ["the record", "the root"])
def test_after_a_rate_limit_the_same_command_works_later(
    gateway: Gateway, tmp_path: Path, refused: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(*expiring(rate_limit=0).popitem())
    index = f"{NAME}@{gateway.url}/404+{gateway.url}"
    gateway.limited.add(NAME if refused == "the record" else str(gateway.root))
    assert refreshed(tmp_path, index, code=1).endswith("run the command again in a few minutes")
    gateway.limited.clear()
    assert refreshed(tmp_path, index) == f"/ipfs/{gateway.root}"


@pytest.mark.process
def test_an_install_that_meets_a_rate_limit_works_later(gateway: Gateway, tmp_path: Path) -> None:
    lamp = wheel("lamp", "1.0")
    file = put_file(gateway.store, lamp.content)
    link = f'<a href="{lamp.filename}#sha256={lamp.sha256}">{lamp.filename}</a>'
    page = put_file(gateway.store, link.encode())
    project, root = Directory(gateway.store), Directory(gateway.store)
    project.set(lamp.filename, file.cid, file.tsize)
    project.set("index.html", page.cid, page.tsize)
    written = project.write()
    root.set("lamp", written.cid, written.tsize)
    gateway.record = head(root.write().cid)
    home = tmp_path / "home"
    refreshed(home, f"only:{NAME}@{gateway.url}")

    install = ("install", "lamp", "--retries", "0", "--target", str(tmp_path / "target"))
    with node(home, **expiring(rate_limit=0)):
        gateway.limited.add(str(file.cid))
        failed = dpip(*install, DPIP_HOME=str(home))
        assert "run the command again in a few minutes" in failed.stderr, failed.stderr
        assert "name a gateway" not in failed.stderr
        gateway.limited.clear()
        # The node sends nothing before the end of its pause.
        until(lambda: dpip(*install, DPIP_HOME=str(home)).returncode == 0)


def test_redirect_to_a_subdomain_after_a_failing_gateway(gateway: Gateway, tmp_path: Path) -> None:
    index = f"{NAME}@{gateway.url}/502+{gateway.by_name}/moved"
    assert refreshed(tmp_path, index) == f"/ipfs/{gateway.root}"


def test_errors_of_another_server_are_not_repeated(gateway: Gateway, tmp_path: Path) -> None:
    said = refreshed(tmp_path, f"{NAME}@{gateway.by_name}/locked", code=1)
    assert "status 403" in said
    assert "order" not in said


def test_proxy_and_credentials(
    gateway: Gateway, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", gateway.url)
    assert refreshed(tmp_path, f"{NAME}@http://a:b@gateway.invalid") == f"/ipfs/{gateway.root}"
    assert {(path[:26], credentials) for path, credentials in gateway.asked} == {
        ("http://gateway.invalid/ipn", "Basic YTpi"),
        ("http://gateway.invalid/ipf", "Basic YTpi"),
    }


def test_older_head_is_ignored(gateway: Gateway, tmp_path: Path) -> None:
    first = refreshed(tmp_path, f"{NAME}@{gateway.url}")
    gateway.record = head(gateway.file.cid, sequence=4)
    assert refreshed(tmp_path, f"{NAME}@{gateway.url}") == first


def test_expired_head_is_called_expired_with_a_way_on(gateway: Gateway, tmp_path: Path) -> None:
    gateway.record = head(gateway.root, lifetime=-HOUR)
    said = refreshed(tmp_path, f"only:{NAME}@{gateway.url}", code=1)
    assert said.startswith(f"index-expired: the record of the index {NAME} expired on 2")
    for command in said.split("`")[3::2]:
        run(tmp_path, *command.split()[1:])
    (row,) = ask(tmp_path, "index", "refresh", "--wait")
    assert (row["root"], row["only"]) == (f"/ipfs/{gateway.root}", True)


@pytest.mark.promise(name="snapshots")
@pytest.mark.parametrize("is_following", [False, True])
def test_a_replayed_record_does_not_beat_a_newer_one_that_has_expired(
    gateway: Gateway, tmp_path: Path, *, is_following: bool
) -> None:
    index, old = f"{NAME}@{gateway.url}", head(gateway.file.cid, sequence=4)
    if is_following:
        gateway.record = old
        refreshed(tmp_path, index)
    for record in (head(gateway.root, lifetime=-HOUR), old):
        gateway.record = record
        assert refreshed(tmp_path, index, code=1).startswith("index-expired")
        (row,) = ask(tmp_path, "index", "list")
        assert row["root"] == (f"/ipfs/{gateway.root}" if is_following else None)
    gateway.record = head(gateway.root)
    assert refreshed(tmp_path, index) == f"/ipfs/{gateway.root}"


def test_nor_if_two_gateways_send_them_at_once(gateway: Gateway, tmp_path: Path) -> None:
    gateway.record = head(gateway.root, lifetime=-HOUR)
    with distant_gateway(gateway.store) as replaying:
        replaying.record = head(gateway.file.cid, sequence=4)
        said = refreshed(tmp_path, f"{NAME}@{replaying.url}+{gateway.url}", code=1)
    assert said.startswith("index-expired")
    assert ask(tmp_path, "index", "list")[0]["root"] is None


def test_pin_means_stored(gateway: Gateway, tmp_path: Path) -> None:
    leaf = CID.of((b"content" * 200_000)[: 2**20])
    everything, gateway.store = gateway.store, MemoryBlockstore()
    run(tmp_path, "store", "pin", str(gateway.root), code=1)
    gateway.store.put(walk(everything, gateway.root, {leaf.multihash}))
    run(tmp_path, "store", "pin", f"/ipns/{NAME}@{gateway.url}", code=1)
    assert ask(tmp_path, "store", "pins") == []
    gateway.store = everything
    assert ask(tmp_path, "store", "pin", f"{gateway.url}/ipns/{NAME}/") == {
        "pinned": [str(gateway.root)]
    }
    run(tmp_path, "store", "gc", "--cache", "--grace", "0")
    assert has_all(tmp_path, gateway.root)
    assert run(tmp_path, "store", "unpin", f"/ipns/{NAME}") == "Unpinned 1 CID\n"


def test_ipfs_commands_read_a_followed_index(gateway: Gateway, tmp_path: Path) -> None:
    run(tmp_path, "index", "use", f"{NAME}@{gateway.url}")
    assert run(tmp_path, "ipfs", "ls", f"ipns://{NAME}").split()[2] == "file"
    assert not has_all(tmp_path, gateway.root)


def test_lifetime_option(tmp_path: Path) -> None:
    for lifetime in ("0", "soon", "9999999 weeks"):
        run(tmp_path, "index", "publish", "--lifetime", lifetime, code=2)
    for options in (["--lifetime", "52 weeks"], []):
        expires = ipns.parse_time(ask(tmp_path, "index", "publish", *options)["expires"])
        assert round((expires - time.time_ns()) / (24 * HOUR)) == 364


def test_publication_says_that_the_daemon_lacks_it(
    gateway: Gateway,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("DPIP_KUBO", f"/ip4/127.0.0.1/tcp/{gateway.server_port}")
    run(tmp_path, "index", "publish", code=1)
    assert (
        "is published on this node, but the IPFS daemon is not up to date"
        in capsys.readouterr().err
    )


def test_a_block_that_nobody_has_is_waited_for_only_once(gateway: Gateway, tmp_path: Path) -> None:
    has_failed, is_back = threading.Event(), threading.Event()

    def search(_: GatewayClient, cid: CID) -> bytes:
        if not has_failed.is_set():
            raise Unavailable("timed out")
        is_back.wait()
        return gateway.store.get(cid)

    def status() -> int:
        with pytest.raises(urllib.error.HTTPError) as refused:
            get(f"{follower.simple}demo/")
        with refused.value:
            return refused.value.code

    index = f"only:{gateway.root}@{gateway.url}"
    variables = {"DPIP_FOLLOWED_INDEXES": index, **expiring(page_retry=0)}
    with (
        patch("dpip.features.published.following.missing_blocks.LONG_SEARCH", 0),
        patch.object(GatewayClient, "get", search),
        node(tmp_path, "--index-url", f"{gateway.url}/404/", **variables) as follower,
    ):
        assert status() == 503
        has_failed.set()
        try:
            assert status() == 503
        finally:
            is_back.set()
        until(lambda: status() == 404)
