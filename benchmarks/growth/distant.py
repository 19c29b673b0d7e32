"""One server whose PostgreSQL is 30 ms away: what its requests take, and their round trips."""

from __future__ import annotations

import socket
import socketserver
import statistics
import tempfile
import threading
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from tests.ipfs.s3 import s3_server
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip_process, node_process
from tests.lib.uploading import upload
from tests.lib.wheels import wheel
from tests.servers.postgres import postgres_server
from tests.servers.teams import download, get

if TYPE_CHECKING:
    from collections.abc import Callable

ROUND_TRIP = 0.03
NAMES = 100


class Line(socketserver.ThreadingTCPServer):
    """Passes connections on to a port, delays the answers, and counts how often they turn."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.target, self.delay, self.round_trips = port, 0.0, 0
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Connection(socketserver.BaseRequestHandler):
    server: Line

    def handle(self) -> None:
        self.is_answered = True
        answers: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
        with socket.create_connection(("127.0.0.1", self.server.target)) as far, suppress(OSError):
            for end in (far, self.request):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._receive, args=(far, answers), daemon=True).start()
            threading.Thread(target=self._deliver, args=(answers,), daemon=True).start()
            while data := self.request.recv(2**16):
                self.server.round_trips += self.is_answered
                self.is_answered = False
                far.sendall(data)

    def _receive(self, far: socket.socket, answers: SimpleQueue[tuple[float, bytes]]) -> None:
        with suppress(OSError):
            while data := far.recv(2**16):
                answers.put((time.monotonic() + self.server.delay, data))
        answers.put((0, b""))

    def _deliver(self, answers: SimpleQueue[tuple[float, bytes]]) -> None:
        with suppress(OSError):
            for due, data in iter(answers.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                self.is_answered = True
                self.request.sendall(data)


def _measure(line: Line, request: Callable[[], object], rounds: int, pause: float) -> list[float]:
    """Return the median and the longest time in ms, and the mean round trips of the server."""
    taken, trips = [], 0
    for _ in range(rounds):
        time.sleep(pause)
        before, began = line.round_trips, time.monotonic()
        request()
        taken.append(1000 * (time.monotonic() - began))
        trips += line.round_trips - before
    return [statistics.median(taken), max(taken), trips / rounds]


def print_table() -> None:
    """Time each request with a near database, and with a distant one."""
    lamp, numbers = wheel("lamp", "1.0"), count()
    with (
        tempfile.TemporaryDirectory() as folder,
        FixtureIndex() as index,
        postgres_server() as postgres,
        s3_server(Path(folder, "s3")) as s3,
        Line(urlsplit(url := postgres.database()).port or 0) as line,
    ):
        index.add("lamp", lamp)
        home = Path(folder, "home")
        variables = {
            "DPIP_DATABASE_URL": url.replace(f":{line.target}/", f":{line.server_address[1]}/"),
            "DPIP_ARCHIVE_URL": s3.bucket("packages"),
            "DPIP_INDEX_URL": index.url,
        }

        def run(*argv: str) -> str:
            done = dpip_process(*argv, DPIP_HOME=str(home), **variables)
            assert done.returncode == 0, done.stderr
            return done.stdout.strip()

        def ok(answer: tuple[int, object]) -> None:
            assert answer[0] == 200, answer

        def send() -> None:
            ok(upload(server, token, wheel("acme", f"1.{next(numbers)}")))

        def block(names: int) -> None:
            run("block", *(f"lamp==2.{next(numbers)}" for _ in range(names)), "--why", "malware")

        run("node", "migrate")
        token = run("private", "token", "add", "ci", "--project", "acme")
        with node_process(home, **variables) as server:
            send()
            ok(get(server, "/simple/lamp/"))
            ok(download(server, lamp))
            rows: dict[str, tuple[Callable[[], object], int, float]] = {
                "a cached page, 50 a second": (lambda: ok(get(server, "/simple/lamp/")), 200, 0.02),
                "a cached page after a pause": (lambda: ok(get(server, "/simple/lamp/")), 15, 0.37),
                "a private page": (lambda: ok(get(server, "/simple/acme/", token)), 100, 0.02),
                "a stored file": (lambda: ok(download(server, lamp)), 100, 0.02),
                "an upload": (send, 3, 0),
                "`block`, one name": (lambda: block(1), 3, 0),
                f"`block`, {NAMES} names": (lambda: block(NAMES), 3, 0),
                "a second without requests": (lambda: time.sleep(1), 3, 0),
            }
            print("| what | near, ms | 30 ms away | longest | round trips waited for | all |")
            print("|---|---|---|---|---|---|")
            for what, arguments in rows.items():
                line.delay = 0
                near, *_ = _measure(line, *arguments)
                line.delay = ROUND_TRIP
                far, longest, trips = _measure(line, *arguments)
                waited = max(0, far - near) / ROUND_TRIP / 1000
                cells = [f"{each:,.0f}" for each in (near, far, longest, waited)]
                print(f"| {what} | {' | '.join(cells)} | {trips:.1f} |", flush=True)
