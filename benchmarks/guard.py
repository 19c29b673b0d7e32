"""Cost of the guard: `python -m benchmarks.guard [feed] [pages] [spread]`. Linux only."""

from __future__ import annotations

import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import zipfile
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.report import Row, alternate, print_rows
from tests.features.guard.records import aged, ask, command, path_of, record
from tests.features.peers.processes import rid
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, node_process
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

if TYPE_CHECKING:
    from collections.abc import Iterator

RECORDS = 50_000
NODES = 20
PAGES = 40
FILES = 300


def feed(folder: Path) -> Iterator[Row]:
    """Load 50,000 records of malware, in processor time."""
    # A child process starts with the peak memory of its parent, so this one must stay small.
    with ProcessPoolExecutor(1) as pool:
        pool.submit(_write_feed, folder / "all.zip").result()
    argv = [sys.executable, "-m", "dpip", "rules", "osv", "update", "--home", str(folder / "home")]
    environ = os.environ | {"DPIP_OSV_FEEDS": str(folder / "all.zip")}
    with subprocess.Popen(argv, env=environ, stdout=sys.stderr) as run:
        _, status, used = os.wait4(run.pid, 0)
    assert status == 0
    name = f"{RECORDS:,} records"
    yield Row(f"load {name}", used.ru_utime + used.ru_stime, 10, "s", "budget", "≤ 1")
    yield Row(f"memory for {name}", used.ru_maxrss * 1024 / 1e6, 200, "MB", "budget", "≤ 1")


def _write_feed(path: Path) -> None:
    template = json.dumps(record("MAL-2026-NUMBER", "NAME", "1.0.0", "1.0.1"))
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for number in range(RECORDS):
            name = f"bad-{number * 2654435761 % 2**32:x}"
            text = template.replace("NUMBER", str(number)).replace("NAME", name)
            archive.writestr(f"MAL-2026-{number}.json", text)


def pages(folder: Path) -> Iterator[Row]:
    """Serve pages with and without rules. Each page has files in cooldown: the worst case."""
    (folder / "feed").write_text(json.dumps(record("MAL-2026-1", "p0", "1")))
    command(folder / "with", "block", "a" * 64, "--why", "benchmark")
    with FixtureIndex() as index, ExitStack() as stack:
        for name in (f"p{number}" for number in range(5 * PAGES)):
            names = [f"{name}-{version}-py3-none-any.whl" for version in range(FILES)]
            files = [Archive(each, each.encode()) for each in names]
            index.add(name, *files[:-2], *(aged(each, 1) for each in files[-2:]))
        flags, osv = ("--index-url", index.url), str(folder / "feed")
        ruled = node_process(folder / "with", *flags, DPIP_COOLDOWN="7 days", DPIP_OSV_FEEDS=osv)
        both = [
            stack.enter_context(each) for each in (ruled, node_process(folder / "without", *flags))
        ]
        for what, repeat in (("first request for a page", 1), ("page in memory", 40)):
            ours, plain = (partial(_serve, each, count(), repeat) for each in both)
            yield Row(what, *alternate(ours, plain), "µs", "no rules", "≤ 1.2")


def _serve(one: NodeProcess, numbers: Iterator[int], repeat: int) -> float:
    """Return the processor time that a node takes for each of the next pages."""

    def used() -> int:
        command(one.home, "status")  # waits for what the node does in the background
        threads = Path(f"/proc/{one.process.pid}/task").glob("*/schedstat")
        return sum(int(each.read_text().split()[0]) for each in threads)

    before, accept = used(), {"Accept": "application/vnd.pypi.simple.v1+json"}
    with closing(http.client.HTTPConnection(one.url.removeprefix("http://"))) as connection:
        for number in [next(numbers) for _ in range(PAGES)] * repeat:
            connection.request("GET", f"/simple/p{number}/", headers=accept)
            assert b"files" in connection.getresponse().read()
    return (used() - before) / 1000 / PAGES / repeat


def spread(folder: Path) -> Iterator[Row]:
    """Time from `dpip block` until all nodes refuse the file."""

    def refuses(url: str) -> bool:
        return ask(url, cache_control="only-if-cached")[0] == 403

    with ExitStack() as stack:
        first = stack.enter_context(node_process(folder / "0", "--offline"))
        flags, key = ("--offline", "--first-contact", first.url), rid(first.url)
        others = (
            node_process(folder / str(n), *flags, DPIP_TRUSTED_NODES=key) for n in range(1, NODES)
        )
        nodes, seconds = [first, *map(stack.enter_context, others)], []
        for version in range(7):
            time.sleep(3)
            began = time.monotonic()
            command(first.home, "block", f"demo=={version}", "--why", "benchmark")
            for one in nodes:
                until(partial(refuses, one.url + path_of(wheel("demo", str(version)))))
            seconds.append(time.monotonic() - began)
        print("seconds:", *(f"{each:.2f}" for each in seconds), file=sys.stderr)
    yield Row(f"{NODES} nodes refuse a file", statistics.median(seconds), 1, "s", "budget", "≤ 1")


if __name__ == "__main__":
    rows: list[Row] = []
    for part in (feed, pages, spread):
        if part.__name__ in sys.argv or len(sys.argv) == 1:
            with tempfile.TemporaryDirectory() as directory:
                rows += part(Path(directory))
    print_rows(rows)
