"""Following a published index through a distant gateway. `make bench-following`.

The index has the real wheels of pandas, flask and scipy with their dependencies, which are fetched
from pip's index. A proxy in front of each gateway counts the requests, and delays each by 150 ms.
The gateways are a node of dpip, Kubo, and a Kubo that answers only trustless requests. Needs the
peer kubo. Name parts to run only those: `python -m benchmarks.following gateways`.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import queue
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from functools import cache, partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from benchmarks.attacks import processor_time
from benchmarks.ipfs import node
from tests.ipfs import swarms
from tests.ipfs.kubo import daemon
from tests.lib.nodes import NodeProcess, node_process
from tests.lib.programs import directory as peers_directory
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.published.tree import PublishedFile, put_file, write_project
from dpip.home import Home
from dpip.ipfs import CID, MemoryBlockstore, car, ipns, unixfs
from dpip.ipfs.disk import PARTIAL
from dpip.simple.model import File, Project
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import opened
from dpip.store.archives.pin_names import WHOLE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

PROJECTS = ("pandas", "flask", "scipy")
DELAY = 0.15
"""Seconds that the proxy adds to each request."""
SWARM_DELAY = 0.1
"""Seconds of a round trip between two Kubos."""
ROUNDS = 3
SMALL_PROJECTS = 3000
IDLE = 0.03
"""Processor seconds in a second below which a node has nothing left to do."""
NOWHERE = "http://127.0.0.1:9/simple/"
_numbers = count()


class Counts(NamedTuple):
    requests: int
    in_a_row: int
    """The longest chain of requests of which each began after the one before had ended."""
    seconds: float


class CountingProxy(ThreadingHTTPServer):
    """Passes requests on to a gateway after a delay, and notes when each began and ended."""

    request_queue_size = 128

    def __init__(self, gateway: str) -> None:
        super().__init__(("127.0.0.1", 0), _Forward)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.gateway = urlsplit(gateway).netloc
        self.spans: list[tuple[float, float]] = []

    def measure(self, work: Callable[[], object]) -> Counts:
        self.spans, began = [], time.monotonic()
        work()
        seconds, in_a_row, free_from = time.monotonic() - began, 0, 0.0
        for start, end in sorted(self.spans, key=lambda span: span[1]):
            if start >= free_from:
                in_a_row, free_from = in_a_row + 1, end
        return Counts(len(self.spans), in_a_row, seconds)

    def handle_error(self, *_: object) -> None:
        """A client may leave a stream before its end."""


class _Forward(BaseHTTPRequestHandler):
    server: CountingProxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        began = time.monotonic()
        time.sleep(DELAY)
        with contextlib.closing(http.client.HTTPConnection(self.server.gateway)) as connection:
            headers = {name: value for name, value in self.headers.items() if name != "Host"}
            connection.request(self.command, self.path, headers=headers)
            response = connection.getresponse()
            self.server.spans.append((began, time.monotonic()))
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                self.send_header(name, value)
            self.end_headers()
            while piece := response.read1(2**18):
                self.wfile.write(
                    b"%x\r\n%b\r\n" % (len(piece), piece) if response.chunked else piece
                )
            if response.chunked and self.command == "GET":
                self.wfile.write(b"0\r\n\r\n")

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def distant(gateway: str) -> Iterator[CountingProxy]:
    with CountingProxy(gateway) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        yield proxy
        proxy.shutdown()


def run(*argv: str | Path, **variables: str) -> str:
    command = [sys.executable, "-m", *map(str, argv)]
    done = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)}:\n{done.stderr}")
    return done.stdout


class Follower:
    """A new data directory that reaches no other index than the followed one."""

    def __init__(self, work: Path) -> None:
        self.folder = work / f"follower-{next(_numbers)}"
        home = str(self.folder / "home")
        self.dpip = partial(
            run,
            "dpip",
            DPIP_HOME=home,
            DPIP_INDEX_URL=NOWHERE,
            PIP_INDEX_URL=NOWHERE,
            PIP_NO_CACHE_DIR="1",
        )

    def __enter__(self) -> Follower:
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(SystemExit):
            self.dpip("node", "stop")
        shutil.rmtree(self.folder, ignore_errors=True)


class Publication(NamedTuple):
    """The real wheels, in the data directory of their publisher."""

    home: Path
    name: str
    root: str
    wheels: Path

    def as_car(self) -> bytes:
        path = self.home.with_name("index.car")
        run("dpip", "ipfs", "car", "export", self.root, "-o", path, DPIP_HOME=str(self.home))
        return path.read_bytes()

    def add_with(self, kubo: daemon.Kubo, *options: str) -> str:
        """Return the root that `ipfs add -r` gives an index of these wheels."""
        site = self.home.with_name("site")
        for path in self.wheels.iterdir():
            folder = site / (project_from_filename(path.name) or "")
            folder.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, folder)
            (folder / "index.html").write_text(f'<a href="{path.name}">{path.name}</a>')
        return kubo.run("add", "-rQ", *options, str(site)).decode().strip()


def publish(work: Path) -> Publication:
    dpip = partial(run, "dpip", DPIP_HOME=str(work / "publisher"), PIP_NO_CACHE_DIR="1")
    dpip("download", "--only-binary", ":all:", "-d", work / "wheels", *PROJECTS)
    dpip("node", "stop")
    head = json.loads(dpip("index", "publish", "--json"))
    root = head["root"].removeprefix("/ipfs/")
    return Publication(work / "publisher", head["name"], root, work / "wheels")


def add_project(
    store: MemoryBlockstore, directory: unixfs.Directory, name: str, *versions: str
) -> None:
    files, stored = [], {}
    for archive in (wheel(name, version) for version in versions):
        link = put_file(store, archive.content)
        files.append(File(archive.filename, "", {"sha256": archive.sha256}))
        stored[archive.filename] = PublishedFile(link.cid, link.tsize, archive.metadata)
    link = write_project(store, Project(name, tuple(files)), stored)
    directory.set(name, link.cid, link.tsize)


def small_projects() -> tuple[CID, bytes]:
    """Return the root and the CAR file of an index with thousands of projects of one wheel."""
    store = MemoryBlockstore()
    directory = unixfs.Directory(store)
    for number in range(SMALL_PROJECTS):
        add_project(store, directory, f"project{number}", "1.0")
    root = directory.write().cid
    return root, b"".join(car.write([root], unixfs.walk(store, root)))


def print_row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def median_of(rounds: list[Counts]) -> Counts:
    requests, in_a_row, seconds = map(statistics.median, zip(*rounds, strict=True))
    return Counts(int(requests), int(in_a_row), seconds)


def measure_command(work: Path, proxy: CountingProxy, index: str, *argv: str) -> Counts:
    """Measure a follower's first command, with the start of its node and the search for a head."""
    with Follower(work) as follower:
        follower.dpip("index", "use", "--only", f"{index}@{proxy.url}")
        output = ["-d", str(follower.folder / "out")] if argv[0] == "download" else []
        return proxy.measure(lambda: follower.dpip(*argv, *output))


def measure_pip(work: Path, proxy: CountingProxy, path: str) -> Counts:
    with tempfile.TemporaryDirectory(dir=work) as output:
        options = ["--no-cache-dir", "--disable-pip-version-check", "-d", output]
        index = ["--index-url", f"{proxy.url}{path}/"]
        return proxy.measure(lambda: run("pip", "download", *options, *index, *PROJECTS))


def downloads(work: Path, label: str, gateway: str, index: str, *, has_html: bool) -> None:
    path = f"/ipns/{index}" if index.startswith("k51") else f"/ipfs/{index}"
    with distant(gateway) as proxy:
        ours, pips = [], []
        for _ in range(ROUNDS):
            ours.append(measure_command(work, proxy, index, "download", *PROJECTS))
            pips += [measure_pip(work, proxy, path)] if has_html else []
        mine, share = median_of(ours), ""
        if pips:
            pip = median_of(pips)
            share = f"{mine.seconds / pip.seconds:.2f}"
            print_row(label, "plain pip", pip.requests, pip.in_a_row, f"{pip.seconds:.1f}", "")
        print_row(label, "`dpip download`", *mine[:2], f"{mine.seconds:.1f}", share)
        resolved = measure_command(work, proxy, index, "resolve", *PROJECTS)
        print_row(label, "`dpip resolve`", *resolved[:2], f"{resolved.seconds:.1f}", "")
        keep(work, label, proxy, index, "`--keep`")


def keep(work: Path, label: str, proxy: CountingProxy, index: str, what: str) -> None:
    with Follower(work) as follower:
        kept = proxy.measure(
            lambda: follower.dpip("index", "use", "--keep", f"{index}@{proxy.url}")
        )
    print_row(label, what, *kept[:2], f"{kept.seconds:.1f}", "")


def gateways(work: Path, published: Publication) -> None:
    print_row("gateway", "command", "requests", "in a row", "seconds", "÷ plain pip")
    print_row(*["---"] * 6)
    small_root, small_car = small_projects()
    (work / "small.car").write_bytes(small_car)
    run("dpip", "ipfs", "car", "import", work / "small.car", DPIP_HOME=str(published.home))
    many = f"`--keep` of {SMALL_PROJECTS:,} projects"
    with node(published.home) as url:
        downloads(work, "dpip", url, published.name, has_html=True)
        with distant(url) as proxy:
            keep(work, "dpip", proxy, str(small_root), many)
        with contextlib.closing(http.client.HTTPConnection(urlsplit(url).netloc)) as connection:
            connection.request("GET", f"/ipns/{published.name}?format=ipns-record")
            record = connection.getresponse().read()
    for label, has_html in (("Kubo", True), ("Kubo, trustless", False)):
        settings = {"NoFetch": True, "DeserializedResponses": has_html}
        kubo = daemon.create(peers_directory() / "kubo/bin/kubo", work / label, Gateway=settings)
        kubo.start()
        try:
            for content in (published.as_car(), small_car):
                kubo.rpc("dag/import", body=content, pin_roots=False)
            kubo.rpc("name/put", published.name, body=record, allow_offline=True)
            downloads(work, label, kubo.gateway, published.name, has_html=has_html)
            with distant(kubo.gateway) as proxy:
                keep(work, label, proxy, str(small_root), many)
            if has_html:
                added = published.add_with(kubo)
                downloads(work, "Kubo, `ipfs add -r`", kubo.gateway, added, has_html=True)
        finally:
            kubo.stop()


def delayed_address(address: str, ending: contextlib.ExitStack) -> str:
    """Return a multiaddr that leads to another one, with a round trip of `SWARM_DELAY`."""
    _, _, host, _, port, *rest = address.split("/")
    listener = ending.enter_context(socket.create_server(("127.0.0.1", 0)))

    def receive(source: socket.socket, line: queue.SimpleQueue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(2**18):
                line.put((time.monotonic() + SWARM_DELAY / 2, data))
        line.put((0, b""))

    def deliver(line: queue.SimpleQueue[tuple[float, bytes]], target: socket.socket) -> None:
        with contextlib.suppress(OSError), target:
            for due, data in iter(line.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                ends = listener.accept()[0], socket.create_connection((host, int(port)))
                for source, target in (ends, ends[::-1]):
                    line: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                    threading.Thread(target=receive, args=(source, line), daemon=True).start()
                    threading.Thread(target=deliver, args=(line, target), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return "/".join(("", "ip4", "127.0.0.1", "tcp", str(listener.getsockname()[1]), *rest))


def swarm(work: Path, published: Publication) -> None:
    def pin(add: Callable[[daemon.Kubo], str]) -> float:
        (folder := work / f"swarm-{next(_numbers)}").mkdir()
        with contextlib.ExitStack() as ending:
            through = partial(delayed_address, ending=ending)
            first, second = ending.enter_context(swarms.pair(folder, pubsub=False, through=through))
            root, began = add(first), time.monotonic()
            second.rpc("pin/add", root)
            return time.monotonic() - began

    def import_ours(kubo: daemon.Kubo) -> str:
        kubo.rpc("dag/import", body=published.as_car())
        return published.root

    def add_large_leaves(kubo: daemon.Kubo) -> str:
        return published.add_with(kubo, "--cid-version=1", "--chunker=size-1048576")

    ways = import_ours, published.add_with, add_large_leaves
    rounds = [list(map(pin, ways)) for _ in range(ROUNDS)]
    ours, default, large = map(statistics.median, zip(*rounds, strict=True))
    print(
        f"\n`ipfs pin add` between two Kubos, {SWARM_DELAY * 1000:.0f} ms apart: {ours:.1f} s for"
        f" dpip's index. After `ipfs add -r` it takes {default:.1f} s (a ratio of"
        f" {ours / default:.2f}), and with leaves of 1 MiB {large:.1f} s ({ours / large:.2f})."
    )


def update_cost(work: Path, projects: int) -> tuple[float, float]:
    """Return a follower's processor time for one release, and for its next start."""
    store, key = MemoryBlockstore(), ipns.PrivateKey.generate()
    directory, name = unixfs.Directory(store), key.name.encode("k")
    publisher, home = work / f"publisher-{projects}", work / f"keeper-{projects}"
    for number in range(projects):
        add_project(store, directory, f"project{number}", "1.0")

    def release() -> CID:
        root, now = directory.write().cid, time.time_ns()
        with opened(publisher) as archives:
            archives.store.put(unixfs.walk(store, root))
            archives.pins.add(root)
        sequence, expires = ipns.next_sequence(0, now), now + ipns.DEFAULT_LIFETIME
        record = ipns.create(key, f"/ipfs/{root}", sequence=sequence, expires=expires)
        ipns.DiskRecords(Home(publisher).ipns_records).put(key.name, record.raw, now)
        return root

    def has_only(root: CID) -> bool:
        with opened(home) as archives:
            return all(archives.pins.named(kind + name) == [root] for kind in (WHOLE, PARTIAL))

    def time_when_idle(follower: NodeProcess) -> float:
        before, now = -1.0, processor_time(follower)
        while now - before > IDLE:
            time.sleep(1)
            before, now = now, processor_time(follower)
        return now

    release()
    dpip = partial(run, "dpip", DPIP_HOME=str(home), DPIP_INDEX_URL=NOWHERE)
    with node(publisher) as url:
        dpip("index", "use", "--only", "--keep", f"{name}@{url}")
        with node_process(home, "--index-url", NOWHERE) as follower:
            add_project(store, directory, "project7", "1.0", "2.0")
            root, before = release(), time_when_idle(follower)
            dpip("index", "refresh", "--wait")
            until(lambda: has_only(root))
            update = time_when_idle(follower) - before
        with node_process(home, "--index-url", NOWHERE) as follower:
            return update, time_when_idle(follower)


def updates(work: Path) -> None:
    print_row("projects kept", "one release, processor seconds", "a start")
    print_row(*["---"] * 3)
    for projects in (1000, 10_000):
        print_row(f"{projects:,}", *(f"{seconds:.2f}" for seconds in update_cost(work, projects)))


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="bench-following-") as folder:
        work = Path(folder)
        published = cache(partial(publish, work))
        parts = {
            "gateways": lambda: gateways(work, published()),
            "swarm": lambda: swarm(work, published()),
            "updates": lambda: updates(work),
        }
        for name in sys.argv[1:] or parts:
            parts[name]()


if __name__ == "__main__":
    main()
