"""Installs through a node, divided by the plain tool: `uv sync`, `pip download`, `pip install`.

    python -m benchmarks.install [--short] [--cases httpie,FILE] [--rounds 3]
                                 [--parts setup,uv,download,install,use-pip,uv-bytecode,idle,…]
                                 [--indexes near,distant]
    python -m benchmarks.install --indexes near --cases web-service --parts setup,uv,idle
    python -m benchmarks.install --short --indexes near --parts whole-python,pip-conf,upgrade
    python -m benchmarks.install --indexes near --parts first-start [--cases science]
    python -m benchmarks.install --indexes near --parts empty-caches --cases httpie,pytorch
    python -m benchmarks.install --choices [--cases poetry,FILE]

The near index is the one that pip is configured with. The distant one replays it, 50 ms away at
100 Mbit/s (`recorded_index.py`). Tools take turns, and always start with an empty cache. A cold
node has just started with an empty home; a warm one has served the same command before. Tables go
to standard output, single runs to standard error. The exit code is 1 if a command has failed, or
has chosen other files through a node. Linux only.

The part `first-start` has a table of its own, with warm caches: see `first_start.py`. So has the
part `empty-caches` (`empty_caches.py`). The part `new-machine` is in that module too, and also
measures `--no-cache-dir`.

`make bench-install OPTIONS="…"` installs uv first, and then runs this module with those options.

`--choices` measures nothing. It compares the files that pip chooses with and without dpip, or its
errors, for the applications and for all public projects in `projects.py`.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks import empty_caches, first_start
from benchmarks.projects import APPLICATIONS, PROJECTS
from benchmarks.runs import (
    PIP_CONF,
    RECORDING,
    UPGRADE,
    WHOLE_PYTHON,
    Bench,
    StartedNode,
    Usage,
    live,
    recorded,
)

from dpip.base.http.urls import index_root
from dpip.base.pip.indexes import public_index


class Part(NamedTuple):
    """Two commands, and by index the largest allowed ratios of wall time: cold and warm."""

    plain: str
    ours: str
    budgets: dict[str, tuple[float, ...]]
    states: tuple[str, ...] = ("cold node", "warm node")


TWO_RUNS = ("first run", "second run")
"""Without a node. The second run has the tool's own cache from the first."""
ALL_WARM = ("warm node and caches",)
"""Each tool has its own cache from earlier runs. Both still ask an index that allows no caching."""
NGINX = shutil.which("nginx")
WITH_NGINX = ("cold node", "warm node", *(["nginx"] if NGINX else []))
"""nginx, if it is installed, serves the same files from a folder: the best that a node could do."""
PARTS = {
    "setup": Part("uv sync", "uv sync after setup", {"near": (1.8, 0.9)}, WITH_NGINX),
    "uv": Part("uv sync", "dpip run uv sync", {"near": (1.9, 1.25), "distant": (1.05, 0.3)}),
    "download": Part("pip download", "dpip download", {"near": (0.55, 0.35)}),
    "install": Part("pip install", "dpip install", {"near": (0.55, 0.2), "distant": (0.38, 0.2)}),
    "use-pip": Part("pip install", "dpip install --use-pip", {}),
    "uv-bytecode": Part("pip install", "uv pip install --compile-bytecode", {}, TWO_RUNS),
    "uv-plain": Part("pip install", "uv pip install", {}, TWO_RUNS),
    "proposal": Part("pip download", "dpip resolve", {}, TWO_RUNS),
    "resolve": Part("uv pip compile", "dpip resolve", {"near": (1.2,)}, ("no node",)),
    "resolve-again": Part("uv pip compile", "dpip resolve", {"near": (1.1,)}, ALL_WARM),
}
SITUATIONS = {
    "whole-python": (WHOLE_PYTHON, (0.55, 0.2)),
    "pip-conf": (PIP_CONF, (0.55, 0.2)),
    "upgrade": (UPGRADE, (0.7, 0.35)),
}
"""Further parts for the web service, with their budgets. The upgrade is from pins that are half a
year old to those of today."""
FLOORS = (
    Part("uv sync", "uv from a folder", {}, ("no node",)),
    Part("pip download", "pip download from a folder", {}, ("no node",)),
    Part("pip install", "dpip install from a folder", {}, ("cold node",)),
)
"""The time that no cache can save: the tool has only the files that it needs, on the disk."""
IDLE_SYNC = Part("uv sync --only-dev", "dpip run uv sync --only-dev", {})
"""Nothing to install, in a project with a lock file of the usual size."""
MEDIAN_BUDGETS = {"dpip download": (0.8, 0.5), "dpip install": (0.7, 0.2)}
"""For the median of all projects on the near index. Those in `PARTS` are for the web service."""
FIRST_START = "first-start"
EMPTY_CACHES = "empty-caches"
NEW_MACHINE = "new-machine"
SHORT = {"cases": "web-service", "rounds": 1}
BIG5_BYTECODE = "joblib/test/__pycache__/test_func_inspect_special_encoding."
IDLE_ROUNDS = 21
MEMORY_BUDGET = 200
"""Megabytes of the node."""


class Comparison:
    """The runs against one index."""

    def __init__(self, bench: Bench, index: str, rounds: int) -> None:
        self._bench = bench
        self._index = index
        self._rounds = rounds
        self._recorded: set[Path] = set()
        self._plain: dict[tuple[Path, str], list[Usage]] = defaultdict(list)
        """Several parts are compared with the same runs of pip."""
        self._ratios: dict[tuple[str, str], list[float]] = defaultdict(list)
        self.peak_megabytes = 0.0
        self.is_same = True

    def print_rows(self, case: Path, part: Part) -> None:
        program = NGINX if "nginx" in part.states else None
        with self._bench.nginx(program, case) if program else contextlib.nullcontext() as nginx:
            runs, budgets = self._measure(case, part, nginx), part.budgets.get(self._index)
        wall, processor = _medians(runs["plain"])
        for number, state in enumerate(part.states):
            seconds, used = _medians(runs[state])
            results = {run.result for run in (*runs["plain"], *runs[state])}
            more = _more_bytecode(runs["plain"][0], runs[state][0])
            results = {each and each - more for each in results}
            # Two resolvers may both be right.
            may_differ = state in {"no node", *TWO_RUNS, *ALL_WARM}
            is_same = None not in results and (len(results) == 1 or may_differ)
            self.is_same &= is_same
            self._ratios[part.ours, state].append(seconds / wall)
            has_budget = part.ours not in MEDIAN_BUDGETS or case.stem == "web-service"
            has_budget &= state != "nginx"
            verdict = _verdict(seconds / wall, budgets[number]) if budgets and has_budget else ""
            result = "failed" if None in results else "same" if len(results) == 1 else "differs"
            result += f", and {len(more)} more `.pyc`" if more else ""
            if (part in FLOORS or state in TWO_RUNS) and is_same:
                result = ""  # uv records where a file came from, and a resolve gives no files
            print(
                f"| {case.stem} | `{part.ours}`, {state} | {wall:.2f} / {processor:.2f} s"
                f" | {seconds / wall:.2f} | {used / processor:.2f} | {verdict} | {result} |",
                flush=True,
            )

    def print_medians(self) -> None:
        for (ours, state), ratios in self._ratios.items():
            budgets = MEDIAN_BUDGETS.get(ours) if self._index == "near" else None
            verdict = _verdict(median(ratios), budgets[state == "warm node"]) if budgets else ""
            if len(ratios) > 1:
                print(f"| median | `{ours}`, {state} | | {median(ratios):.2f} | | {verdict} | |")

    def _measure(self, case: Path, part: Part, nginx: StartedNode | None) -> dict[str, list[Usage]]:
        if part.states == ALL_WARM:
            return self._measure_warm(case, part)
        bench, runs = self._bench, defaultdict(list)
        if self._index == "distant" and case not in self._recorded:
            self._recorded.add(case)
            # These record what is missing, and the replay keeps the pages in memory.
            for tool in ("uv pip compile", "dpip resolve", "uv sync"):
                bench.run(tool, case)
        # The speed of a machine drifts within a minute, so the plain tool runs in each round. Only
        # pip takes too long for that.
        if part.plain.startswith("pip"):
            runs["plain"] = self._plain[case, part.plain]

        def run_plain() -> None:
            if len(runs["plain"]) < self._rounds:
                runs["plain"].append(bench.run(part.plain, case))

        for _ in range(self._rounds):
            if part.states == TWO_RUNS:
                run_plain()
                with tempfile.TemporaryDirectory() as cache:
                    for state in TWO_RUNS:
                        runs[state].append(bench.run(part.ours, case, cache=cache))
                continue
            if part.states == ("no node",):
                run_plain()
                runs["no node"].append(bench.run(part.ours, case))
                continue
            with bench.node() as node:
                # The time of a run depends on what came just before, so each gets the same delay.
                bench.settle(node)
                run_plain()
                for state in part.states:
                    bench.settle(node)
                    server = nginx if nginx and state == "nginx" else node
                    runs[state].append(bench.run(part.ours, case, server))
                self.peak_megabytes = max(self.peak_megabytes, node.peak_megabytes())
        return runs

    def _measure_warm(self, case: Path, part: Part) -> dict[str, list[Usage]]:
        bench, plain, ours = self._bench, [], []
        with bench.node() as node, tempfile.TemporaryDirectory() as caches:
            # The first round fills the caches, and does not count.
            for _ in range(1 + self._rounds):
                bench.settle(node)
                plain.append(bench.run(part.plain, case, cache=f"{caches}/plain"))
                ours.append(bench.run(part.ours, case, node, cache=f"{caches}/ours"))
            self.peak_megabytes = max(self.peak_megabytes, node.peak_megabytes())
        return {"plain": plain[1:], ALL_WARM[0]: ours[1:]}


def print_idle(bench: Bench) -> None:
    """Print what dpip adds to commands that have nothing to install."""
    with tempfile.TemporaryDirectory() as folder, bench.node() as node:
        node.wait_until_idle()
        (service,), only_pip = bench.requirements("web-service"), Path(folder, "pip.in")
        only_pip.write_text("pip")
        for part, case in ((IDLE_SYNC, service), (PARTS["install"], only_pip)):
            pairs = [
                (bench.run(part.plain, case), bench.run(part.ours, case, node))
                for _ in range(IDLE_ROUNDS)
            ]
            plain, ours = (_medians(list(runs)) for runs in zip(*pairs, strict=True))
            print(
                f"With nothing to do, `{part.ours}` adds {ours[0] - plain[0]:.2f} s,"
                f" and {ours[1] - plain[1]:.2f} s of processor time."
            )


def print_choices(bench: Bench, cases: str) -> bool:
    """Print whether pip chooses the same files through a node; return whether it always does."""
    print("| project | pip | through dpip |\n|---|---|---|")
    is_always_same = True
    with bench.node() as node:
        for case in bench.requirements(cases):
            plain = bench.run("pip install --dry-run", case)
            ours = bench.run("dpip install --dry-run", case, node)
            is_same = (plain.result, plain.errors) == (ours.result, ours.errors)
            is_always_same &= is_same
            outcome = "fails" if plain.result is None else f"{len(plain.result)} files"
            print(f"| {case.stem} | {outcome} | {'same' if is_same else 'differs'} |", flush=True)
    return is_always_same


def _more_bytecode(plain: Usage, ours: Usage) -> frozenset[str]:
    """Return the bytecode of the source that pip is known to skip (`bytecode.py`)."""
    more = ours.result - plain.result if ours.result and plain.result else ()
    return frozenset(path for path in more if BIG5_BYTECODE in path)


def _medians(runs: list[Usage]) -> tuple[float, float]:
    return median(run.seconds for run in runs), median(run.processor for run in runs)


def _verdict(value: float, budget: float) -> str:
    return f"≤ {budget}: {'met' if value <= budget else 'missed'}"


def report(bench: Bench, index: str, args: argparse.Namespace) -> bool:
    """Print the table of an index; return whether all results were the same."""
    comparison, parts = Comparison(bench, index, args.rounds), args.parts.split(",")
    print(f"The {index} index; rounds: {args.rounds}.\n")
    print("| project | command | plain: wall / processor | wall | processor | budget | result |")
    print("|---" * 7 + "|")
    for case in bench.requirements(args.cases):
        for name in filter(PARTS.__contains__, parts):
            if name == "setup" and index_root(bench.index) != index_root(public_index().url):
                # The settings of `dpip setup` send only uv's requests for that index to the node.
                print("setup: skipped, because this is not the public index", file=sys.stderr)
            else:
                comparison.print_rows(case, PARTS[name])
        for name in filter(SITUATIONS.__contains__, parts if case.stem == "web-service" else ()):
            situation, budgets = SITUATIONS[name]
            pip = f"pip install # {situation}"
            uv = f"uv pip install --compile-bytecode # {situation}"
            comparison.print_rows(case, Part(pip, f"dpip install # {situation}", {"near": budgets}))
            comparison.print_rows(case, Part(pip, uv, {}, TWO_RUNS))
        for part in FLOORS if "floor" in parts else ():
            comparison.print_rows(case, part)
    comparison.print_medians()
    peak = comparison.peak_megabytes
    print(f"\nThe node took at most {peak:.0f} MB ({_verdict(peak, MEMORY_BUDGET)})." * bool(peak))
    if "idle" in parts and index == "near":
        print_idle(bench)
    print(f"Load: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores\n", flush=True)
    return comparison.is_same


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--short", action="store_true", help="one project, one round")
    parser.add_argument("--choices", action="store_true", help="only compare what pip chooses")
    parser.add_argument("--cases", default=",".join(APPLICATIONS), help="the projects to install")
    parser.add_argument(
        "--parts",
        default=",".join([*PARTS, *SITUATIONS, "idle", "floor", FIRST_START]),
        help="the comparisons to make",
    )
    parser.add_argument("--indexes", default="near,distant", help="near, distant, or both")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each command")
    parser.add_argument("--recording", type=Path, default=RECORDING)
    if parser.parse_args().short:
        parser.set_defaults(**SHORT)
    if parser.parse_args().choices:
        parser.set_defaults(cases=",".join([*APPLICATIONS, *PROJECTS]))
    args, is_same = parser.parse_args(), True
    if args.choices:
        with live(args.recording) as bench:
            return 0 if print_choices(bench, args.cases) else 1
    for index in args.indexes.split(","):
        opened = live(args.recording) if index == "near" else recorded(args.recording, "50", "100")
        with opened as bench:
            parts = set(args.parts.split(","))
            if parts - {FIRST_START, EMPTY_CACHES, NEW_MACHINE}:
                is_same &= report(bench, index, args)
            names = [name for name in args.cases.split(",") if name in empty_caches.PROGRAMS]
            if EMPTY_CACHES in parts:
                empty_caches.print_table(bench, names, args.rounds)
            if NEW_MACHINE in parts:
                empty_caches.print_new_machine(bench, names, args.rounds)
            if FIRST_START in parts and index == "near":
                named = args.cases.split(",")
                is_all = named == list(APPLICATIONS)
                programs = [name for name in first_start.PROGRAMS if is_all or name in named]
                first_start.print_table(bench, programs, args.rounds)
                # PyPI lets caches use its pages for ten minutes, which helps uv more than dpip.
                with recorded(args.recording, "15", max_age="600") as fresh:
                    first_start.print_table(fresh, programs, args.rounds, has_fresh_pages=True)
    return 0 if is_same else 1


if __name__ == "__main__":
    sys.exit(main())
