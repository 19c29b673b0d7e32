"""A LAN of network namespaces with a node in each, and an index that counts what it sends.

Each namespace lives as long as a process that waits for the end of its input, so nothing is left
behind. The calling thread is moved into the namespace of the switch. Needs Linux and root.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
import os
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.namespaces import SWITCH, inside, ip
from tests.lib.waiting import until
from tests.lib.wheels import Archive

from dpip.ipc.owner import Owner

CLUSTER = "nodes.test"
PIECE = 2**16
LIAR = """
import io, runpy
from dpip.features.peers.transfer import server
honest = server._piece
def lie(request, file, holding, is_local):
    return honest(request, io.BytesIO(bytes(holding[1])), holding, is_local=False)
server._piece = lie
runpy.run_module("dpip", run_name="__main__")
"""


@dataclass
class CountingIndex(FixtureIndex):
    """Sends files over one line of `rate` bytes per second, and pauses at `hold_at` bytes."""

    rate: float = 12.5e6
    hold_at: float = float("inf")
    file_bytes: int = 0
    by_address: Counter[str] = field(default_factory=Counter)
    downloaders: list[str] = field(default_factory=list)
    resume: threading.Event = field(default_factory=threading.Event)
    line: threading.Lock = field(default_factory=threading.Lock)

    def handler(self) -> type[IndexHandler]:
        return _CountingHandler


class _CountingHandler(IndexHandler):
    fixture: CountingIndex

    def pieces(self, body: bytes, *, is_file: bool) -> Iterator[bytes]:
        index = self.fixture
        if not is_file:
            yield body
            return
        if "Range" not in self.headers:
            index.downloaders.append(self.client_address[0])
        for start in range(0, len(body), PIECE):
            piece = body[start : start + PIECE]
            if index.file_bytes >= index.hold_at and len(body) > PIECE:
                index.resume.wait(120)
            with index.line:
                time.sleep(len(piece) / index.rate)
                index.file_bytes += len(piece)
                index.by_address[self.client_address[0]] += len(piece)
            yield piece


@dataclass
class LabNode:
    """A namespace, held by the process `pid`, and its node."""

    address: str
    pid: int
    home: Path
    node: subprocess.Popen[bytes]
    environ: dict[str, str]
    """The variables of the node, which commands need too."""

    def get(self, path: str, *, as_owner: bool = False) -> bytes:
        headers = {"Authorization": f"Bearer {Owner(self.home).token()}"} if as_owner else {}
        with (
            inside(self.pid),
            contextlib.closing(
                http.client.HTTPConnection("127.0.0.1", 4747, timeout=120)
            ) as connection,
        ):
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            body = response.read()
        assert response.status == 200, body
        return body

    def health(self) -> Any:
        return json.loads(self.get("/healthz"))

    def wait_for_peers(self, count: int) -> None:
        until(lambda: self.health()["peers"] == count)

    def download(self, archives: Sequence[Archive]) -> None:
        """Get pages, then files, as an installer does, and check the hashes."""
        for archive in archives:
            page = self.get(f"/simple/{archive.filename.partition('-')[0]}/")
            assert archive.sha256.encode() in page
        for archive in archives:
            content = self.get(f"/files/{archive.sha256}/{archive.filename}")
            assert hashlib.sha256(content).hexdigest() == archive.sha256

    def sent_bytes(self) -> int:
        """Return the bytes that the machine has sent, with all headers."""
        return int(Path(f"/proc/{self.pid}/net/dev").read_text().partition("eth0:")[2].split()[8])

    def slow_down(self) -> None:
        """Limit what the machine sends to 100 kB per second."""
        limit = ["tbf", "rate", "800kbit", "burst", "16kb", "latency", "200ms"]
        with inside(self.pid):
            subprocess.run(["tc", "qdisc", "add", "dev", "eth0", "root", *limit], check=True)


class Lab(contextlib.ExitStack):
    """A switch with an index; `start` adds machines."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        self._hosts = folder / "hosts"
        self._hosts.write_text("127.0.0.1 localhost\n")
        self.machines: list[LabNode] = []
        self.index = CountingIndex(host=SWITCH)
        self._is_connected = False

    def connect(self) -> None:
        self._is_connected = True
        self.enter_context(inside(self._namespace()))
        ip("link set lo up", "link add lan type bridge mcast_snooping 0")
        ip(f"addr add {SWITCH}/24 dev lan", f"link set lan address {_mac(254)} up")
        self.enter_context(self.index)
        self.callback(self.index.resume.set)

    def _namespace(self) -> int:
        script = 'mount --bind "$0" /etc/hosts && echo && exec cat'
        command = ["unshare", "-nm", "sh", "-c", script, str(self._hosts)]
        holder = self.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        assert holder.stdout is not None
        assert holder.stdout.readline()
        return holder.pid

    def start(self, count: int, *, liars: int = 0, **settings: str) -> list[LabNode]:
        """Start the machines, whose nodes have these settings; the first ones lie."""
        if not self._is_connected:
            self.connect()
        for number in range(1, count + 1):
            self.machines.append(self._machine(number, count, settings, lies=number <= liars))
        for machine in self.machines:
            assert machine.node.stdout is not None
            assert machine.node.stdout.readline().startswith(b"ready")
        return self.machines

    def _machine(self, number: int, count: int, settings: dict[str, str], *, lies: bool) -> LabNode:
        pid, address, home = self._namespace(), f"10.47.0.{number}", self._folder / str(number)
        ip(
            f"link add port{number} type veth peer name eth0 netns {pid}",
            f"link set port{number} master lan up",
        )
        with inside(pid):
            ip(
                "link set lo up",
                f"addr add {address}/24 dev eth0",
                f"link set eth0 address {_mac(number)} up",
                # All namespaces share one ARP table, which learns at most 1,024 entries.
                *(f"neigh add 10.47.0.{n} lladdr {_mac(n)} dev eth0" for n in range(1, count + 1)),
            )
        with self._hosts.open("a") as hosts:
            hosts.write(f"{address} {CLUSTER}\n")
        given = {"home": str(home), "index_url": self.index.url, "port": "4747", **settings}
        environ = {f"DPIP_{name.upper()}": value for name, value in given.items()}
        environ = {**os.environ, **environ, "RESOLV_MULTI": "on", "no_proxy": "*"}
        program = [sys.executable, *(("-c", LIAR) if lies else ("-m", "dpip")), "node", "run"]
        node = subprocess.Popen(
            ["nsenter", "-t", str(pid), "-n", "-m", *program],
            stdout=subprocess.PIPE,
            env=environ,
        )
        self.enter_context(node)
        self.callback(node.kill)
        return LabNode(address, pid, home, node, environ)

    def wait_for_peers(self) -> None:
        for machine in self.machines:
            machine.wait_for_peers(len(self.machines) - 1)

    def download(self, archives: Sequence[Archive], *, kill: int = 0) -> float:
        """Download on all machines at once; return the copies that the index has sent.

        Near the middle, `kill` nodes are killed, first of all the one that asks the index.
        """
        index, size = self.index, sum(len(one.content) for one in archives)
        for archive in archives:
            index.add(archive.filename.partition("-")[0], archive)
        index.hold_at = 0.47 * size if kill else float("inf")
        with ThreadPoolExecutor(len(self.machines)) as pool:
            downloads = {one.address: pool.submit(one.download, archives) for one in self.machines}
            if kill:
                until(lambda: index.file_bytes >= index.hold_at)
                last = index.downloaders[-1]
                for machine in sorted(self.machines, key=lambda one: one.address == last)[-kill:]:
                    machine.node.kill()
                    del downloads[machine.address]
                index.resume.set()
            for download in downloads.values():
                download.result()
        return index.file_bytes / size


def _mac(number: int) -> str:
    return f"02:00:00:00:00:{number:02x}"
