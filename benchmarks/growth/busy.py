"""How long a cached page takes while the node's home is being maintained."""

from __future__ import annotations

import http.client
import random
import select
import statistics
import subprocess
import sys
import time
from typing import TYPE_CHECKING

from benchmarks.growth.homes import WIDE, cached_name
from benchmarks.growth.site import PORT, own_seconds

if TYPE_CHECKING:
    from collections.abc import Sequence

    from benchmarks.growth.site import Site

BUDGET = 100
"""Milliseconds at the 99th percentile."""
PAGES, PAUSE, SHORTEST = 200, 0.02, 8
"""The pages to ask for, the seconds between two requests, and the least that a row takes."""
NOTHING = "--version"
LINES = (
    NOTHING,
    f"rules explain {WIDE}",
    "store gc",
    "store verify",
    "node backup backup.tar",
    "mirror sync",
    "index publish",
)


def print_table(site: Site, texts: Sequence[str]) -> None:
    """Run each command beside a client. A short one is repeated, to get enough requests."""
    site.dpip("config set page_max_age 86400")
    site.dpip("node start")
    print("| during | s | requests | median, ms | 99th percentile | longest | node's work | |")
    print("|---|---|---|---|---|---|---|---|")
    for line in LINES:
        if texts and not any(text in line for text in texts):
            continue
        if line == "mirror sync":
            site.dpip("mirror init --index-url {index} --yes")
        [node] = site.wait_until_quiet(window=2)
        pipe = subprocess.PIPE
        with subprocess.Popen(
            [sys.executable, "-m", __name__, str(node)], stdin=pipe, stdout=pipe, text=True
        ) as client:
            assert client.stdout is not None
            client.stdout.readline()
            began = time.monotonic()
            while time.monotonic() - began < SHORTEST:
                (site.folder / "backup.tar").unlink(missing_ok=True)
                site.dpip(line)
            seconds = time.monotonic() - began
            work, *taken = (1000 * float(each) for each in client.communicate()[0].split())
        slow = statistics.quantiles(taken, n=100, method="inclusive")[98]
        figures = (seconds, len(taken), statistics.median(taken), slow, max(taken), work)
        verdict = "met" if slow <= BUDGET else "**missed**"
        print(f"| `{line}` | {' | '.join(f'{x:,.0f}' for x in figures)} | {verdict} |", flush=True)


def ask_for_pages(node: int) -> None:
    """Ask at a steady rate until standard input ends; print the seconds that each page took.

    They count from when the request was due, so that a long stall counts for all that it delays.
    Before them comes the most processor time that the node has used during one request. Unlike the
    others, that figure does not depend on what else the machine does.
    """
    connection, chance = http.client.HTTPConnection("127.0.0.1", PORT), random.Random(1)

    def get(number: int) -> None:
        connection.request("GET", f"/simple/{cached_name(number)}/")
        with connection.getresponse() as response:
            assert (response.status, bool(response.read())) == (200, True)

    for number in range(PAGES):
        get(number)
    print(flush=True)
    due, taken, work = time.monotonic(), [], 0.0
    while not select.select([sys.stdin], [], [], max(0, due - time.monotonic()))[0]:
        before = own_seconds(node)
        get(chance.randrange(PAGES))
        work = max(work, own_seconds(node) - before)
        taken.append(time.monotonic() - due)
        due += PAUSE
    print(work, *taken)


if __name__ == "__main__":
    ask_for_pages(int(sys.argv[1]))
