"""What `dpip outdated --follow` costs, and how soon it reports a team's block. Needs Linux.

    make bench-watch
    python -m benchmarks.watch --minutes 60

All settings are the defaults. The index allows its pages to be cached for ten minutes, as PyPI
does. The processor time counts from the end of the first report, and includes all that the node
does anyway; a second node without a watcher shows how much that is.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node_process
from tests.lib.wheels import Archive

if TYPE_CHECKING:
    from collections.abc import Iterator

PACKAGES, RELEASES, MAX_AGE = 300, 50, 600


def processor_time(pid: int) -> float:
    """Return the seconds that a process has run."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def command(home: Path, *argv: str) -> str:
    """Return the output of a command."""
    done = dpip(*argv, DPIP_HOME=str(home))
    done.check_returncode()
    return done.stdout.strip()


@contextmanager
def watcher(home: Path, file: Path) -> Iterator[subprocess.Popen[str]]:
    """Yield the command once it has made its first report, which has one line."""
    argv = [sys.executable, "-m", "dpip", "outdated", "--follow", "-r", str(file)]
    environ = os.environ | {"DPIP_HOME": str(home)}
    with subprocess.Popen(argv, env=environ, stdout=subprocess.PIPE, text=True) as process:
        try:
            expect(process, "is released")
            yield process
        finally:
            process.terminate()


def expect(process: subprocess.Popen[str], text: str) -> None:
    """Wait for the next line of a watcher."""
    assert process.stdout is not None
    if text not in (line := process.stdout.readline()):
        raise SystemExit(f"the watcher has printed {line!r}")


def cost(folder: Path, index: FixtureIndex, file: Path, minutes: float) -> list[str]:
    """Return the rows about a watcher to which nothing happens."""
    with (
        node_process(folder / "idle", "--index-url", index.url) as idle,
        node_process(folder / "alone", "--index-url", index.url) as node,
        watcher(node.home, file) as watching,
    ):
        pids = watching.pid, node.process.pid, idle.process.pid
        index.requests.clear()
        before = [*map(processor_time, pids)]
        time.sleep(minutes * 60)
        after = map(processor_time, pids)
        own, of_node, of_idle = (
            100 * (end - start) / (minutes * 60) for start, end in zip(before, after, strict=True)
        )
    conditional = sum("if-none-match" in seen.headers for seen in index.requests)
    allowed = PACKAGES * int(minutes * 60 // MAX_AGE)
    return [
        f"requests to the index in {minutes:g} minutes | {len(index.requests)} | ≤ {allowed}",
        f"of those, conditional | {conditional} | all",
        f"the command and its node, % of a core | {own + of_node:.2f} | < 1",
        f"of that, the command | {own:.2f} |",
        f"a node without a watcher, % of a core | {of_idle:.2f} |",
    ]


def delay(folder: Path, index: FixtureIndex, file: Path, rounds: int) -> list[str]:
    """Return the rows about the time from `dpip block` on a server to a member's line."""
    seconds = []
    with node_process(folder / "server", "--index-url", index.url) as server:
        invitation = command(server.home, "invite", "ada", "--url", server.url)
        command(folder / "ada", "join", invitation, "--no-setup")
        with (
            node_process(folder / "ada", "--index-url", index.url) as member,
            watcher(member.home, file) as watching,
        ):
            for number in range(rounds):
                # So that blocks fall on different moments between two looks at the rules.
                time.sleep(2 * number / rounds)
                began = time.monotonic()
                command(server.home, "block", f"lamp{number + 1}=={RELEASES}", "--why", "steals")
                expect(watching, "is blocked")
                seconds.append(time.monotonic() - began)
    return [
        f"a team's block reaches a member's watcher, s | {statistics.median(seconds):.1f} | ≤ 5",
        f"the slowest of {rounds} blocks, s | {max(seconds):.1f} | ≤ 5",
    ]


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=12)
    parser.add_argument("--rounds", type=int, default=10)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, FixtureIndex() as index:
        folder, names = Path(name), [f"lamp{number}" for number in range(PACKAGES)]
        index.switches.max_age = MAX_AGE
        for each in names:
            filenames = (f"{each}-{x + 1}-py3-none-any.whl" for x in range(RELEASES))
            index.add(each, *(Archive(filename, filename.encode()) for filename in filenames))
        pins = [f"{names[0]}==1", *(f"{each}=={RELEASES}" for each in names[1:])]
        (file := folder / "requirements.txt").write_text("\n".join(pins))
        os.environ |= {"PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": index.url}
        os.environ.pop("PIP_EXTRA_INDEX_URL", None)
        rows = delay(folder, index, file, args.rounds) + cost(folder, index, file, args.minutes)
    print(f"| {PACKAGES} watched packages | measured | budget |\n|---|---|---|")
    print("\n".join(f"| {row} |" for row in rows))


if __name__ == "__main__":
    main()
