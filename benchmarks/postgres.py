"""What PostgreSQL and a bucket cost a server: `make bench-postgres`.

It measures the rate of a cached public page beside that of a server on SQLite, and the memory of a
server while many clients download slowly from its bucket.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import psutil
from benchmarks.serve import wrk
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.nodes import NodeProcess, node_process
from tests.lib.wheels import Archive, noise, wheel
from tests.servers.cluster import NAMES, Cluster
from tests.servers.teams import download, get

ROUNDS, CLIENTS = 9, 100
JSON = "application/vnd.pypi.simple.v1+json"


def pages(on_postgres: NodeProcess, on_sqlite: NodeProcess) -> str:
    """Return the medians of alternating runs."""
    servers = (on_postgres, on_sqlite)
    for server in servers:
        get(server, "/simple/lamp/")
    rounds = [[wrk(f"{each.simple}lamp/", JSON) for each in servers] for _ in range(ROUNDS)]
    ours, plain = map(statistics.median, zip(*rounds, strict=True))
    return (
        f"Cached pages: {ours:,.0f} a second with PostgreSQL, {plain:,.0f} with SQLite:"
        f" {ours / plain:.2f} (target: at least 0.8)"
    )


def slow_downloads(server: NodeProcess, large: Archive) -> str:
    """Return the server's memory while each client pauses in the middle of a file."""
    assert download(server, large) == (200, large.content)
    time.sleep(3)  # until the file is in the bucket
    process = psutil.Process(server.process.pid)
    before = process.memory_info().rss
    url, half = f"{server.url}/files/{large.sha256}/{large.filename}", 9_000_000
    with ExitStack() as stack:
        responses = [stack.enter_context(urllib.request.urlopen(url)) for _ in range(CLIENTS)]
        for response in responses:
            response.read(half)
        time.sleep(6)  # longer than the bucket's time-out, which a pause must not trigger
        during = process.memory_info().rss
        assert all(response.read() == large.content[half:] for response in responses)
    return (
        f"{CLIENTS} slow downloads from the bucket: {during / 1e6:.0f} MB, and"
        f" {before / 1e6:.0f} MB before (target: at most 200 MB)"
    )


def main() -> None:
    """Print both results."""
    isolate()
    large = wheel("large", "1.0", files={"data": noise(20_000_000)})
    with (
        tempfile.TemporaryDirectory(prefix="dpip-bench-") as folder,
        FixtureIndex() as index,
        Cluster(Path(folder)) as cluster,
        node_process(
            Path(folder, "alone"), "--index-url", index.url, DPIP_TRUSTED_PROXIES="127.0.0.1"
        ) as alone,
    ):
        index.add("lamp", *(wheel("lamp", f"1.{number}") for number in range(50)))
        index.add("large", large)
        cluster.start(index.url)
        server = cluster.servers[NAMES[0]]
        sys.stdout.write(f"{pages(server, alone)}\n{slow_downloads(server, large)}\n")


if __name__ == "__main__":
    main()
