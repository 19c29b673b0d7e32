"""Public projects on a distant index: `dpip resolve` and uv, with and without a node.

    python -m benchmarks.resolve [--cases poetry,FILE] [--parts resolve,compile,page]
                                 [--rounds 3] [--rtt-ms 50] [--live-cases poetry]
    python -m benchmarks.resolve --situations [fastapi,…] [--baseline OTHER/.venv/bin/dpip]

The first run records the projects (`projects.py`) and the index (`recorded_index.py`) into
`--recording`. Tables of ratios go to standard output, single runs to standard error. At the end,
`--live-cases` run once on the index that pip is configured with. Tools take turns, and always start
with an empty cache. A cold node has just started with an empty home; a warm one has served the
same command before. Linux only.
"""

from __future__ import annotations

import argparse
import os
import subprocess
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

from benchmarks.projects import PROJECTS
from benchmarks.report import Row, print_rows
from benchmarks.runs import RECORDING, Bench, Usage, live, recorded
from benchmarks.situations import print_shares

if TYPE_CHECKING:
    from collections.abc import Iterator

PAGES = ("django", "boto3", "grpcio")
BUDGETS = {
    "dpip resolve": ("uv pip compile", 1.2),
    "memory": ("uv pip compile", 1.2),
    "dpip resolve, cold node": ("dpip resolve", 1.0),
    "dpip resolve, warm node": ("uv pip compile", 0.4),
    "uv pip compile, cold node": ("uv pip compile", 1.2),
    "uv pip compile, warm node": ("uv pip compile", 0.8),
}
"""What each measurement is divided by, and the largest allowed ratio."""
SERIES = (
    ("resolve", ("uv pip compile", "dpip resolve"), "dpip resolve"),
    ("compile", ("uv pip compile",), "uv pip compile"),
)
"""The part, the tools that run without a node, and the one that runs through it."""


def measure(bench: Bench, case: Path, parts: list[str], rounds: int) -> dict[str, list[Usage]]:
    series = [each for each in SERIES if each[0] in parts]
    runs: defaultdict[str, list[Usage]] = defaultdict(list)
    for tool in ("uv pip compile", "dpip resolve") if series else ():
        bench.run(tool, case)  # records what is missing
    for _, direct, through in series * rounds:
        with bench.node() as node:
            node.wait_until_idle()
            for tool in direct:
                runs[tool].append(bench.run(tool, case))
            cold = bench.run(through, case, node)
            node.wait_until_idle()
            warm = bench.run(through, case, node)
        if not cold.result == warm.result == runs[direct[-1]][-1].result:
            print(f"{case.stem}: {through} has ANOTHER RESULT through a node\n", flush=True)
        runs[f"{through}, cold node"].append(cold)
        runs[f"{through}, warm node"].append(warm)
    return runs


def ratios_of(runs: dict[str, list[Usage]]) -> dict[str, float]:
    seconds = {name: median(run.seconds for run in each) for name, each in runs.items()}
    memory = {name: median(run.megabytes for run in each) for name, each in runs.items()}
    ratios = {name: seconds[name] / seconds[BUDGETS[name][0]] for name in runs if name in BUDGETS}
    if "dpip resolve" in runs:
        ratios["memory"] = memory["dpip resolve"] / memory["uv pip compile"]
    return ratios


def outcome_of(runs: dict[str, list[Usage]]) -> str:
    """Return how the pins compare with those of uv, or which tool failed."""
    failed = sorted({name.partition(",")[0] for name in runs if runs[name][0].result is None})
    if failed:
        return f"{', '.join(failed)} failed"
    if "dpip resolve" not in runs:
        return ""
    ours, peer = (
        runs[tool][0].result or frozenset() for tool in ("dpip resolve", "uv pip compile")
    )
    return f"{len(ours)} pins, {'equal' if ours == peer else f'{len(ours - peer)} differ'}"


def print_ratios(cases: dict[str, dict[str, list[Usage]]]) -> None:
    """Print a row for each case. Missed budgets are bold."""
    rows = {name: ratios_of(runs) for name, runs in cases.items() if runs}
    columns = {name: [row[name] for row in rows.values() if name in row] for name in BUDGETS}
    columns = {name: ratios for name, ratios in columns.items() if ratios}
    rows["median"] = {name: median(ratios) for name, ratios in columns.items()}
    rows["worst"] = {name: max(ratios) for name, ratios in columns.items()}
    print(f"| | {' | '.join(columns)} | result |\n{'|---' * (len(columns) + 2)}|")
    print("| budget |", *(f"{BUDGETS[name][1]} of {BUDGETS[name][0]} |" for name in columns), "|")
    for case, row in rows.items():
        cells = (_cell(row[name], BUDGETS[name][1]) if name in row else "" for name in columns)
        print(f"| {case} | {' | '.join(cells)} | {outcome_of(cases.get(case, {}))} |")
    print()


def _cell(ratio: float, budget: float) -> str:
    return f"{ratio:.2f}" if ratio <= budget else f"**{ratio:.2f}**"


def page_times(bench: Bench, index: str) -> list[float]:
    """Return the milliseconds for each of PAGES, on an open connection."""
    argv = ["curl", "-sSf", "--compressed", "-w", "%{stderr}%{time_total} "]
    argv += ["-H", "Accept: application/vnd.pypi.simple.v1+json"]
    argv += [f"{index}{name}/" for name in ("six", *PAGES)]
    done = subprocess.run(
        argv, env=bench.environ, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=True
    )
    return [1000 * float(seconds) for seconds in done.stderr.split()[1:]]


def cold_pages(bench: Bench, rounds: int) -> list[Row]:
    page_times(bench, bench.index)
    direct, cold = [], []
    for _ in range(rounds):
        with bench.node() as node:
            node.wait_until_idle()
            direct.append(page_times(bench, bench.index))
            cold.append(page_times(bench, f"{node.url}/simple/"))
    ours, peer = (map(median, zip(*each, strict=True)) for each in (cold, direct))
    return [
        Row(f"page of {name}, cold node", through, without + 30, "ms", "direct + 30", "≤ 1.0")
        for name, through, without in zip(PAGES, ours, peer, strict=True)
    ]


def report(bench: Bench, cases: Iterator[Path], parts: list[str], rounds: int) -> None:
    print_ratios({case.stem: measure(bench, case, parts, rounds) for case in cases})
    if "page" in parts:
        print_rows(cold_pages(bench, rounds))
    print(f"\nLoad: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", default=",".join(["jupyter", *PROJECTS]))
    parser.add_argument("--live-cases", default="jupyter,poetry")
    parser.add_argument("--parts", default="resolve,compile,page")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rtt-ms", default="50")
    parser.add_argument("--recording", type=Path, default=RECORDING)
    cases = "fastapi,wagtail,mkdocs-material,apache-airflow,jupyter,source-archives"
    parser.add_argument("--situations", nargs="?", const=cases, help="see situations.py")
    parser.add_argument("--baseline", help="the dpip of another commit, for --situations")
    args = parser.parse_args()
    if args.situations:
        print_shares(args.recording, args.situations.split(","), args.rounds, args.baseline)
        return
    parts = args.parts.split(",")
    with recorded(args.recording, args.rtt_ms) as bench:
        print(f"Recorded index, {args.rtt_ms} ms away:\n")
        report(bench, bench.requirements(args.cases), parts, args.rounds)
    if args.live_cases:
        with live(args.recording) as bench:
            print("Live index:\n")
            report(bench, bench.requirements(args.live_cases), parts, 1)


if __name__ == "__main__":
    main()
