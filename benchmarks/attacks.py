"""How a member fares while a stranger attacks a server. Needs Linux.

    make bench-attacks
    python -m benchmarks.attacks --seconds 5 gateway-bomb

Each attack gets a new server on loopback that has opened everything. Some are repeated against a
closed one. A member installs a private package with pip, first on the quiet server, and then again
and again during the attack. The attacker runs in threads of this process, on the same processors.
The column "attack" shows that it has reached the server.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import os
import re
import runpy
import secrets
import socket
import ssl
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from tests.ipfs import costly
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node_process
from tests.lib.ports import free_port
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel, zip_bytes
from tests.node.http.serving import with_tls

from dpip.base.system.processes import allow_open_files
from dpip.features.peers.client import HELLO
from dpip.settings import PUBLIC_SERVICES
from dpip.store.archives.content_store import opened

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.lib.nodes import NodeProcess

# A KOI-net peer that sends what it is told to. koinode's tests are not importable from here.
raw = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[1] / "koinode/tests/raw.py")))

HEADER = (
    "| what | attack | quiet install, s | during the attack, s | slowest, s | ratio "
    "| peak memory, MB | disk growth, MB | 5 s later, % CPU | targets |"
)
MAX_RATIO = 3
"""The median install during an attack, divided by that on the quiet server."""
MAX_MEMORY = 300
"""Megabytes of the server."""
MAX_GROWTH = (2 * 32 + 16 + 16 + 25 + 20) * 2**20
"""Bytes on the disk: the sum of the quotas in docs/reference/limits.md. They are for profiles and
their updates, events that wait in either direction, signatures, and the write-ahead log."""
MAX_IDLE_CPU = 5
"""Percent of one processor. A node's periodic tasks take about one."""
TRUSTED_KEY = "0" * 64
PEER_ADDRESS = "127.0.0.2"
"""Stands for another machine: the one address on loopback at which the server calls peers."""
PRIVATE, PUBLIC = wheel("acme-tool", "1.0", size=2**20), wheel("lamp", "1.0", size=2**23)


@dataclass
class Target:
    """A server under attack. `seen` counts the answers to the attacker."""

    server: NodeProcess
    tls_port: int
    upstream: FixtureIndex
    listed_host: FixtureIndex
    bomb: str
    rid: str
    secret: str
    """The token of a member."""
    has_ended: threading.Event = field(default_factory=threading.Event)
    seen: Counter[str] = field(default_factory=Counter)
    failures: set[str] = field(default_factory=set)

    def connect(self, timeout: float) -> http.client.HTTPConnection:
        """Return a connection to the server."""
        return http.client.HTTPConnection(urlsplit(self.server.url).netloc, timeout=timeout)

    def open_socket(self, source: str = "127.0.0.1") -> socket.socket:
        """Return a socket for requests that `http.client` would not send."""
        address = "127.0.0.1", urlsplit(self.server.url).port or 0
        return socket.create_connection(address, 15, (source, 0))

    def request_and_stay(
        self, held: contextlib.ExitStack, path: str, source: str = "127.0.0.1"
    ) -> None:
        """Send a request, and read nothing. The connection stays open as long as `held`."""
        try:
            client = held.enter_context(self.open_socket(source))
            client.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            self.seen["sent"] += 1
        except OSError:
            self.seen["refused or held up"] += 1

    def publish(self, name: str, archives: list[Archive]) -> list[str]:
        """Put files on upstream, have a member read their page, and return their paths."""
        self.upstream.add(name, *archives)
        self.server.ask(f"/simple/{name}/", authorization=f"Bearer {self.secret}")
        return [f"/files/{archive.sha256}/{archive.filename}" for archive in archives]

    def get(self, path: str, timeout: float, secret: str = "") -> bytes:
        """Return a body, or nothing after hanging up. `secret` is the token of a member."""
        headers = {"authorization": f"Bearer {secret}"} if secret else {}
        try:
            with contextlib.closing(self.connect(timeout)) as connection:
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                body = response.read()
        except (OSError, http.client.HTTPException):
            self.seen["broken off"] += 1
            return b""
        self.seen[f"status {response.status}"] += 1
        return body

    def broadcast(self, peer: Any, events: list[Any]) -> None:
        """Send signed events of KOI-net."""
        try:
            answer = peer.broadcast(f"{self.server.url}/koi-net", self.rid, events)
        except (OSError, http.client.HTTPException):
            self.seen["broken off"] += 1
        else:
            self.seen[f"status {answer.status}"] += 1

    def subscribe(self, peer: Any, edge_type: str) -> None:
        """Introduce a peer, and have it ask for the events about nodes."""
        self.broadcast(peer, peer.introduction())
        edge = {"source": self.rid, "target": peer.rid, "edge_type": edge_type}
        proposal = edge | {"status": "PROPOSED", "rid_types": [raw.NODE]}
        self.broadcast(peer, [raw.event("NEW", raw.edge_rid(self.rid, peer.rid), proposal)])

    def repeat(self, step: Callable[[], object], threads: int = 1) -> None:
        """Call a function again and again in some threads, until the attack ends."""

        def work() -> None:
            while not self.has_ended.wait(0.02):
                step()

        with ThreadPoolExecutor(threads) as pool:
            for working in [pool.submit(work) for _ in range(threads)]:
                working.result()


def queued_events(target: Target) -> None:
    """Subscribe 200 keys that never poll, and then send profiles of 15 kB."""
    for _ in range(200):
        if not target.has_ended.is_set():
            target.subscribe(raw.Peer(), "POLL")
    rid_types = tuple(f"orn:padding.{'x' * 80}{number}" for number in range(150))

    def introduce() -> None:
        peer = raw.Peer(event=rid_types)
        target.broadcast(peer, peer.introduction())

    target.repeat(introduce)


def unfinished_bodies(target: Target) -> None:
    """Leave 60 bodies of 16 MB unfinished."""
    body = b"[" + b"[]," * 5_300_000

    def send() -> None:
        with contextlib.closing(target.connect(timeout=2)) as connection:
            try:
                headers = {"content-length": str(len(body) + 3)}
                connection.request("POST", "/koi-net/events/broadcast", body, headers)
                target.seen["sent"] += 1
            except OSError:
                target.seen["refused or held up"] += 1
            target.has_ended.wait(20)

    target.repeat(send, threads=60)


def loopback_url(target: Target) -> None:
    """Give a path on the server's loopback as the address of a subscriber."""
    with socket.create_server(("127.0.0.1", 0)) as trap:
        url = f"http://127.0.0.1:{trap.getsockname()[1]}/admin/shutdown"
        target.repeat(
            lambda: target.subscribe(raw.Peer(base_url=url + secrets.choice(["#", ""])), "WEBHOOK")
        )
        trap.setblocking(False)
        with contextlib.suppress(BlockingIOError), trap.accept()[0]:
            target.failures.add("the server has called its own loopback")


def gateway_bomb(target: Target) -> None:
    """Request a file that takes minutes to decode on eight connections, and hang up."""
    target.repeat(lambda: target.get(f"/ipfs/{target.bomb}", timeout=3), threads=8)


def made_up_hashes(target: Target) -> None:
    """Request a listed host's file with random hashes. Meanwhile, a member needs that file."""
    host = urlsplit(target.listed_host.origin).netloc
    path = f"/upstream/{host}/packages/{PUBLIC.filename}?sha256="

    def as_member() -> None:
        if target.get(path + PUBLIC.sha256, timeout=60, secret=target.secret) != PUBLIC.content:
            target.failures.add("a member has not got the file")

    member = threading.Timer(0.5, as_member)
    member.start()
    target.repeat(lambda: target.get(path + secrets.token_hex(32), timeout=3), threads=4)
    member.join()


def reset_connections(target: Target) -> None:
    """Request a private page and reset the connection, so that the server loses the address."""

    def send() -> None:
        with contextlib.suppress(OSError), target.open_socket() as client:
            client.sendall(b"GET /private/acme-tool/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            target.seen["reset"] += 1

    target.repeat(send, threads=4)
    # The attacker sees no response, but the metrics count them. The member never asks for this.
    for line in target.get("/metrics", timeout=10).decode().splitlines():
        if 'route="private"' in line and '"200"' in line:
            target.failures.add("the stranger has counted as a reader")


def cookies(target: Target) -> None:
    """Send 31 kB of session cookies on 40 connections."""
    cookie = f"dpip-{urlsplit(target.server.url).port}=.;".encode()
    header = b"Cookie: %b\r\n" % (cookie * (7800 // len(cookie)))
    request = b"GET /simple/acme-tool/ HTTP/1.1\r\nHost: localhost\r\n%b\r\n" % (header * 4)

    def send() -> None:
        try:
            with target.open_socket() as client:
                client.sendall(request)
                status = client.recv(12)[-3:].decode()
        except OSError:
            status = ""
        target.seen[f"status {status}" if status else "broken off"] += 1

    target.repeat(send, threads=40)


def many_unfinished_bodies(target: Target) -> None:
    """Leave 800 bodies of 1 MB unfinished at a route that even a closed server has."""
    head = b"POST /team/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000001\r\n\r\n"
    with contextlib.ExitStack() as held:
        for _ in range(800):
            try:
                held.enter_context(target.open_socket()).sendall(head + bytes(10**6))
                target.seen["sent"] += 1
            except OSError:
                target.seen["refused or held up"] += 1
        target.has_ended.wait()


class _EndlessPeer(BaseHTTPRequestHandler):
    """Claims to have every file, and sends zeros."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        is_hello = self.path == HELLO
        body = b'{"id": "0000000000000000", "port": 0}' if is_hello else bytes(2**23)
        self.send_response(200)
        self.send_header("dpip-holding", f"complete {2**33}")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET  # noqa: N815 - the name that the base class looks for

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: object) -> None:
        pass


def endless_files(target: Target) -> None:
    """Become a peer, request made-up files of a listed host, and send zeros for them."""
    host = urlsplit(target.listed_host.origin).netloc
    with ThreadingHTTPServer((PEER_ADDRESS, 0), _EndlessPeer) as listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        peer = raw.Peer(base_url=f"http://{PEER_ADDRESS}:{listener.server_port}/koi-net")
        target.broadcast(peer, peer.introduction())

        def request() -> None:
            path = f"/upstream/{host}/{secrets.token_hex(8)}/x-1-py3-none-any.whl"
            target.get(f"{path}?sha256={secrets.token_hex(32)}", timeout=3)

        target.repeat(request, threads=4)
        listener.shutdown()


def events_without_contents(target: Target) -> None:
    """Announce a trusted node's block again and again without contents, and never answer."""
    with socket.create_server((PEER_ADDRESS, 0)) as silent:
        peer = raw.Peer(base_url=f"http://{PEER_ADDRESS}:{silent.getsockname()[1]}/koi-net")
        target.broadcast(peer, peer.introduction())
        rid = f"orn:pypi.verdict:{TRUSTED_KEY}/public/lamp==2"

        def announce() -> None:
            events = [raw.event("UPDATE", rid) for _ in range(100)]
            # This one waits behind them, and is twenty times as large once it is decoded.
            events.append(raw.event("UPDATE", rid, {"padding": [[]] * 100_000}))
            target.broadcast(peer, events)

        target.repeat(announce)


def faulty_archives(target: Target) -> None:
    """Have 16 wheels of 65,000 members and no metadata stored, and request their metadata."""
    content = zip_bytes({str(number): b"" for number in range(65_000)})
    # The last two bytes of a zip file are the length of its comment, which makes each one differ.
    archives = [
        Archive(f"many-{n}-py3-none-any.whl", content[:-2] + bytes([1, 0, n])) for n in range(16)
    ]
    target.upstream.switches.metadata = False
    paths = target.publish("many", archives)
    for path in paths:
        target.get(path, timeout=30)
    target.repeat(lambda: target.get(f"{secrets.choice(paths)}.metadata", timeout=30), threads=32)


def https_bodies(target: Target) -> None:
    """Send a body of 600 kB on each of 1,000 HTTPS connections, read the answer, and stay."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    head = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: 600000\r\n\r\n"
    with contextlib.ExitStack() as held:
        for _ in range(1000):
            try:
                plain = socket.create_connection(("127.0.0.1", target.tls_port), 15)
                client = held.enter_context(context.wrap_socket(plain))
                client.sendall(head + bytes(600_000))
                target.seen[f"status {client.recv(12)[-3:].decode()}"] += 1
            except OSError:
                target.seen["broken off"] += 1
        target.has_ended.wait()


def _slow_files(target: Target) -> list[str]:
    """Return the paths of 60 wheels, each of which takes upstream over a minute to send."""
    target.upstream.switches.slow_piece = 4.0
    return target.publish("big", [wheel("big", str(number), size=2**20) for number in range(60)])


def abandoned_downloads(target: Target) -> None:
    """Request 60 slow files, and hang up. Then a member needs a file that is not stored."""
    small = wheel("small", "1.0")
    [wanted], paths = target.publish("small", [small]), _slow_files(target)
    with contextlib.ExitStack() as held:
        for path in paths:
            target.request_and_stay(held, path)
        time.sleep(2)
    if target.get(wanted, timeout=15, secret=target.secret) != small.content:
        target.failures.add("a member has not got the file")
    target.has_ended.wait()


def waiting_requests(target: Target) -> None:
    """Request 60 slow files, then the last one 4,200 times from two addresses, and stay."""
    paths = _slow_files(target)
    with contextlib.ExitStack() as held:
        for path in paths:
            target.request_and_stay(held, path)
        for source in ("127.0.0.1", PEER_ADDRESS) * 2100:
            target.request_and_stay(held, paths[-1], source)
        target.has_ended.wait()


ALSO_WHEN_CLOSED = (faulty_archives, https_bodies, abandoned_downloads, waiting_requests)
ATTACKS = {
    attack.__name__.replace("_", "-"): attack
    for attack in (
        queued_events,
        unfinished_bodies,
        loopback_url,
        gateway_bomb,
        made_up_hashes,
        reset_connections,
        cookies,
        many_unfinished_bodies,
        endless_files,
        events_without_contents,
        *ALSO_WHEN_CLOSED,
    )
}


def install(target: Target, secret: str) -> float:
    """Install the private package with pip; return the seconds that it took."""
    index = target.server.simple.replace("://", f"://__token__:{secret}@")
    pip = [sys.executable, "-m", "pip", "--isolated", "--disable-pip-version-check", "install"]
    with tempfile.TemporaryDirectory() as folder:
        began = time.monotonic()
        options = ["--no-cache-dir", "--retries=0", "--index-url", index, "--target", folder]
        done = subprocess.run([*pip, *options, "acme-tool"], capture_output=True, check=False)
        if done.returncode != 0:
            target.failures.add("an install has failed")
        return time.monotonic() - began


def processor_time(server: NodeProcess) -> float:
    """Return the seconds that a server has run."""
    text = Path(f"/proc/{server.process.pid}/stat").read_text()
    return sum(map(int, text.rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")


def peak_memory(server: NodeProcess) -> float:
    """Return the largest resident size of a server, in megabytes."""
    text = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s+(\d+)", text)[0]) * 1024 / 1e6


def disk_usage(home: Path) -> int:
    """Return the bytes of all files in a home."""
    size = 0
    for path in home.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size
    return size


def start_server(stack: contextlib.ExitStack, *, is_open: bool) -> Target:
    """Start a server with all services or with none for strangers. It has the blocks of a bomb."""
    home = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "server"
    upstream, listed_host = (stack.enter_context(FixtureIndex()) for _ in range(2))
    listed_host.add("lamp", PUBLIC)
    listed_host.switches.slow_piece = 0.005
    with opened(home) as archives:
        # A server that deduplicates stores such blocks if they are members of a public wheel.
        bomb = costly.bomb(archives.store)
    tls_port = free_port()
    settings: dict[str, Any] = {
        **with_tls(home.parent, tls_port),
        "DPIP_PUBLIC_HOSTS": listed_host.origin,
        "DPIP_PEER_NETWORKS": f"{PEER_ADDRESS}/32",
        "DPIP_PUBLIC_URL": "https://pypi.example",
        # No client is in this network. An empty value would mean the default, which is loopback.
        "DPIP_PRIVATE_READERS": "192.0.2.0/24",
    }
    if is_open:
        settings["DPIP_PUBLIC_SERVICES"] = ",".join(PUBLIC_SERVICES)
        settings["DPIP_TRUSTED_NODES"] = TRUSTED_KEY
    server = stack.enter_context(node_process(home, "--index-url", upstream.url, **settings))
    # Its log must not fill the pipe.
    threading.Thread(target=list, args=[server.process.stderr], daemon=True).start()
    status = dpip("peers", "status", "--json", "--home", str(home))
    rid = json.loads(status.stdout)["rid"]
    return Target(server, tls_port, upstream, listed_host, str(bomb), rid, token(server))


def measure(name: str, seconds: float, *, is_open: bool) -> tuple[str, bool]:
    """Return one row of the table, and whether the targets are met."""
    with contextlib.ExitStack() as stack:
        target = start_server(stack, is_open=is_open)
        server, secret = target.server, target.secret
        assert upload(server, secret, PRIVATE)[0] == 200
        with contextlib.closing(target.connect(timeout=10)) as stranger:
            stranger.request("GET", "/simple/acme-tool/")
            status = stranger.getresponse().status
            assert status == (404 if is_open else 401), "the attacker must not be a reader"
        quiet = statistics.median(install(target, secret) for _ in range(3))
        disk_before, times, growth = disk_usage(server.home), [], 0
        with ThreadPoolExecutor(1) as attacker:
            attack = attacker.submit(ATTACKS[name], target)
            threading.Timer(seconds, target.has_ended.set).start()
            while not target.has_ended.is_set():
                times.append(install(target, secret))
                growth = max(growth, disk_usage(server.home) - disk_before)
            attack.result()
        time.sleep(5)
        used = processor_time(server)
        time.sleep(2)
        idle = 100 * (processor_time(server) - used) / 2
        growth = max(growth, disk_usage(server.home) - disk_before)
        memory, attacked = peak_memory(server), statistics.median(times)
    met = {
        "time": attacked <= MAX_RATIO * quiet,
        "memory": memory < MAX_MEMORY,
        "disk": growth <= MAX_GROWTH,
        "idle": idle <= MAX_IDLE_CPU,
    }
    missed = [f"{what} missed" for what, is_met in met.items() if not is_met]
    missed += sorted(target.failures)
    seen = ", ".join(f"{count:,} {what}" for what, count in sorted(target.seen.items()))
    what = name if is_open else f"{name}, closed"
    row = (
        f"| {what} | {seen} | {quiet:.2f} | {attacked:.2f} | {max(times):.2f} "
        f"| {attacked / quiet:.1f} | {memory:.0f} | {growth / 1e6:.1f} | {idle:.0f} "
        f"| {'; '.join(missed) or 'met'} |"
    )
    return row, not missed


def main() -> None:
    """Print a Markdown table; exit with 1 if a target is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("attacks", nargs="*", help=f"default: {', '.join(ATTACKS)}")
    parser.add_argument("--seconds", type=float, default=60, help="duration of each attack")
    args = parser.parse_args()
    if unknown := set(args.attacks) - ATTACKS.keys():
        parser.error(f"there is no attack {min(unknown)}")
    print(HEADER)
    print("|---" * (HEADER.count("|") - 1) + "|")
    allow_open_files(5000)
    all_met = True
    for name in args.attacks or ATTACKS:
        for is_open in (True, False) if ATTACKS[name] in ALSO_WHEN_CLOSED else (True,):
            row, is_met = measure(name, args.seconds, is_open=is_open)
            print(row, flush=True)
            all_met &= is_met
    sys.exit(0 if all_met else 1)


if __name__ == "__main__":
    main()
