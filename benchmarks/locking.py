"""A first lock, and one added package: `dpip resolve` beside pip-compile and `uv pip compile`.

    python -m benchmarks.locking [--cases web-service,FILE] [--add celery] [--rounds 3]

The index is the one that pip is configured with, and there is no node. The first lock starts with
an empty cache. The second run has that lock and that cache. Tools take turns. Linux only.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

from benchmarks.report import Row, print_rows
from benchmarks.runs import DPIP, RECORDING, UV, Bench, live
from benchmarks.solver import PEERS

TOOLS = {
    "dpip": (DPIP, "resolve"),
    "pip-compile": (str(PEERS / "pip-tools" / "bin" / "pip-compile"),),
    "uv": (UV, "pip", "compile", "--python", sys.executable),
}
FIRST, ADDED = "first lock", "one added package"
BUDGETS = {
    ("web-service", FIRST, "pip-compile"): "≤ 0.19",
    ("web-service", ADDED, "pip-compile"): "≤ 0.13",
}


def lock_twice(bench: Bench, tool: str, requirements: str, added: str) -> dict[str, float]:
    """Return the seconds of both steps."""
    argv = [*TOOLS[tool], "r.in", "-o", "r.txt", "-q", "--strip-extras", "--index-url", bench.index]
    seconds = {}
    with tempfile.TemporaryDirectory() as folder:
        environ = bench.environ | {"DPIP_HOME": folder, "XDG_CACHE_HOME": folder}
        for step, text in ((FIRST, requirements), (ADDED, f"{requirements}\n{added}")):
            Path(folder, "r.in").write_text(text)
            started = time.perf_counter()
            subprocess.run(argv, cwd=folder, env=environ, check=True)
            seconds[step] = time.perf_counter() - started
    return seconds


def compare(bench: Bench, case: Path, added: str, rounds: int) -> list[Row]:
    runs: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    for tool in list(TOOLS) * rounds:
        for step, seconds in lock_twice(bench, tool, case.read_text(), added).items():
            print(f"{case.stem}, {step}: {tool}: {seconds:.2f} s", file=sys.stderr)
            runs[tool, step].append(seconds)
    rows = []
    for peer in ("pip-compile", "uv"):
        for step in (FIRST, ADDED):
            ours, theirs = median(runs["dpip", step]), median(runs[peer, step])
            budget = BUDGETS.get((case.stem, step, peer), "")
            rows.append(Row(f"{case.stem}, {step}", ours, theirs, "s", peer, budget))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", default="web-service")
    parser.add_argument("--add", default="celery")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    rows = []
    with live(RECORDING) as bench:
        for case in bench.requirements(args.cases):
            rows += compare(bench, case, args.add, args.rounds)
    print_rows(rows)
    print(f"\nLoad: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")


if __name__ == "__main__":
    main()
