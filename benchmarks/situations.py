"""`resolve.py --situations`: locking with a lock file or a cache, as a share of uv's time."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.runs import DPIP, UV, Bench, recorded
from tests.features.resolve.resolving import pins_in

ADDED = "humanize"


class Situation(NamedTuple):
    name: str
    kind: str
    """That of the index, see `recorded_index.py`."""
    rtt_ms: int
    target: float
    has_lock: bool = True
    has_cache: bool = False
    """Its pages are stale, unless there is a node."""
    arguments: tuple[str, ...] = ()
    adds: bool = False
    has_node: bool = False
    case: str = ""
    """The only input that it is for."""


SITUATIONS = (
    Situation("CI with a lock, 100 ms", "pypi", 100, 0.5),
    Situation("CI with a lock, 30 ms", "pypi", 30, 0.85),
    Situation("CI with a lock, slow index", "slow", 30, 0.4),
    Situation("a package is added, slow index", "slow", 30, 0.45, has_cache=True, adds=True),
    Situation("--upgrade, 100 ms", "pypi", 100, 0.6, has_cache=True, arguments=("--upgrade",)),
    Situation("a first lock, 100 ms", "pypi", 100, 0.9, has_lock=False),
    Situation("a first lock, 100 ms", "pypi", 100, 0.5, has_lock=False, case="apache-airflow"),
    Situation("a first lock, 30 ms", "pypi", 30, 1.5, has_lock=False, case="jupyter"),
    Situation("four kept source archives", "pypi", 30, 1.1, case="source-archives"),
    Situation("the same again, with a node", "pypi", 30, 2, has_cache=True, has_node=True),
)


def run(bench: Bench, program: str, case: Path, situation: Situation) -> tuple[float, object]:
    """Bring about a situation in a new folder; return the seconds of one command, and its pins."""
    is_uv = program == UV
    command = ["pip", "compile", "--python", sys.executable] if is_uv else ["resolve"]
    command += ["in.txt", "-o", "out.txt", "-q", "--cache-dir", "cache", "--python-version", "3.12"]
    with (
        tempfile.TemporaryDirectory() as made,
        bench.node(program) if situation.has_node and not is_uv else nullcontext() as node,
    ):
        folder = Path(made)
        home = node.home if node else str(folder / "home")
        environ = bench.environ | {"DPIP_HOME": home, "UV_DEFAULT_INDEX": bench.index}

        def resolve(*more: str) -> float:
            began = time.perf_counter()
            subprocess.run([program, *command, *more], env=environ, cwd=folder, check=True)
            return time.perf_counter() - began

        shutil.copy(case, folder / "in.txt")
        if situation.has_lock:
            resolve()
            if not situation.has_cache:
                shutil.rmtree(folder / "cache")
        if situation.adds:
            (folder / "in.txt").write_text(f"{case.read_text()}\n{ADDED}\n")
        return resolve(*situation.arguments), pins_in((folder / "out.txt").read_text())


def print_shares(recording: Path, cases: list[str], rounds: int, baseline: str | None) -> None:
    """Print a row for each situation and case. `baseline` is the program of another commit."""
    programs = [UV, DPIP, *filter(None, [baseline])]
    columns = ["share of uv's time", "uv, s", "dpip", *["baseline"] * bool(baseline)]
    print(f"| {' | '.join(columns)} | target | pins |\n" + "|---" * (len(columns) + 2) + "|")
    for situation in SITUATIONS:
        if situation.case:
            names = [situation.case] if situation.case in cases else []
        else:
            names = [name for name in cases if all(name != each.case for each in SITUATIONS)]
        max_age = "600" if situation.has_node else "0"
        with recorded(recording, str(situation.rtt_ms), "100", max_age, situation.kind) as bench:
            for case in bench.requirements(",".join(names)):
                # The first round records what is missing.
                _, *runs = (
                    [run(bench, program, case, situation) for program in programs]
                    for _ in range(rounds + 1)
                )
                of_uv, *ours = (median(x for x, _ in each) for each in zip(*runs, strict=True))
                shares = " | ".join(f"{each / of_uv:.2f}" for each in ours)
                pins = "equal" if runs[0][0][1] == runs[0][1][1] else "DIFFER"
                cells = f"{of_uv:.2f} | {shares} | {situation.target} | {pins}"
                print(f"| {case.stem}: {situation.name} | {cells} |", flush=True)
    print(f"\nLoad: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
