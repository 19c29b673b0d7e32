"""The cases that are least favourable to dpip: empty caches, and a stack with large binaries.

This is the part `empty-caches` of `benchmarks.install`. As in a Docker build, each command begins
with no cache, and dpip has to start its node. The same command then runs twice more, and the last
run counts as the one with warm caches. Each environment is deleted after it was measured, because
one with PyTorch has several gigabytes. That case needs about 35 GB of free disk space.

The part `new-machine` measures the install alone, where dpip has no data directory and no settings.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
import venv
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks import first_start
from benchmarks.first_start import DEFAULT, FILLING_ROUNDS, PLAIN_UV, Program
from benchmarks.runs import DPIP, UV, Bench

COMPILING_UV, NO_CACHE = "uv pip install --compile-bytecode", "dpip install --no-cache-dir"
COMMANDS = (PLAIN_UV, COMPILING_UV, DEFAULT, "dpip install --no-compile")
TARGETS = {
    NO_CACHE: {"httpie": 1.25, "web-service": 1.3},
    DEFAULT: {"httpie": 1.6, "web-service": 1.25},
}
"""On a new machine, as a share of the time of a uv that compiles."""
PROGRAMS = first_start.PROGRAMS | {"pytorch": Program("torch numpy", "torch", {})}


class Run(NamedTuple):
    install: float
    """Seconds."""
    first_import: float
    """Seconds."""
    environment: float
    """Megabytes on the disk."""
    with_cache: float
    """Megabytes of the environment and the cache together. Hard links count once."""
    copy: float
    """Seconds for `cp -r` of the environment: the floor for an install that makes copies."""


def print_table(bench: Bench, names: list[str], rounds: int) -> None:
    """Print the rows for some of `PROGRAMS`. Raises CalledProcessError."""
    print(f"Install and first start, beginning with empty caches; rounds: {rounds}.\n")
    print(
        "| project | caches | command | install + first start | share of uv's time"
        " | environment | with the cache |"
    )
    print("|---" * 7 + "|")
    for name in names:
        with tempfile.TemporaryDirectory() as folder:
            pins = first_start.pins_of(bench, name, PROGRAMS[name], Path(folder))
            runs: dict[str, dict[str, list[Run]]] = defaultdict(lambda: defaultdict(list))
            for _ in range(rounds):
                for command in COMMANDS:
                    empty, *_, warm = _runs(bench, name, command, pins)
                    runs["empty"][command].append(empty)
                    runs["warm"][command].append(warm)
        for caches, by_command in runs.items():
            for command, measured in by_command.items():
                columns = _columns(measured, of_uv=by_command[PLAIN_UV])
                print(f"| {name} | {caches} | `{command}` | {columns} |", flush=True)
        warm_runs = runs["warm"][DEFAULT]
        share = median(run.install / run.copy for run in warm_runs)
        seconds = median(run.copy for run in warm_runs)
        print(f"| {name} | warm | `cp -r` | {seconds:.2f} s; dpip takes {share:.2f} of it | | | |")


def _runs(bench: Bench, name: str, command: str, pins: Path) -> list[Run]:
    """Install into one new environment after another, with a cache that is empty at first."""
    runs, environment = [], pins.with_name("environment")
    with tempfile.TemporaryDirectory(dir=pins.parent) as cache:
        # The node must not need the usual port, which the user's own node may have.
        Path(cache, "config.toml").write_text(f'port = 0\nindex_url = "{bench.index}"\n')
        try:
            for number in range(FILLING_ROUNDS + 1):
                install, first_import = first_start.install_and_import(
                    bench, command, pins, environment, cache, imports=PROGRAMS[name].imports
                )
                sizes = (
                    first_start.megabytes(environment),
                    first_start.megabytes(environment, cache),
                )
                is_compared = command == DEFAULT and number == FILLING_ROUNDS
                copy = _seconds_of_copy(environment) if is_compared else 0
                runs.append(Run(install, first_import, *sizes, copy))
                print(f"{name}: {command}: {runs[-1]}", file=sys.stderr)
                shutil.rmtree(environment)
        finally:
            if command.startswith("dpip"):
                stop = [DPIP, "node", "stop", "--home", cache]
                subprocess.run(stop, env=bench.environ, capture_output=True, check=False)
    return runs


def _seconds_of_copy(environment: Path) -> float:
    with tempfile.TemporaryDirectory(dir=environment.parent) as folder:
        os.sync()
        began = time.perf_counter()
        subprocess.run(["cp", "-r", environment, folder], check=True)
        return time.perf_counter() - began


def _columns(runs: list[Run], *, of_uv: list[Run]) -> str:
    typical = Run(*map(median, zip(*runs, strict=True)))
    share = median(
        (run.install + run.first_import) / (uv.install + uv.first_import)
        for run, uv in zip(runs, of_uv, strict=True)
    )
    return (
        f"{typical.install:.2f} + {typical.first_import:.2f} s | {share:.2f}"
        f" | {typical.environment:,.0f} MB | {typical.with_cache:,.0f} MB"
    )


def print_new_machine(bench: Bench, names: list[str], rounds: int) -> None:
    """Print the rows for the install alone. Raises CalledProcessError."""
    print(f"The install alone, without a data directory or settings; rounds: {rounds}.\n")
    print("| project | command | install | share of uv's time | target |")
    print("|---" * 5 + "|")
    for name in names:
        times = defaultdict(list)
        with tempfile.TemporaryDirectory() as folder:
            pins = first_start.pins_of(bench, name, PROGRAMS[name], Path(folder))
            # The debug log would slow the counted runs.
            _, log = on_new_machine(bench, f"{NO_CACHE} -vv", pins)
            if "starting no node" not in log or "starting again with a node" in log:
                raise SystemExit(f"`{NO_CACHE}` has started a node")
            for _ in range(rounds):
                for command in (COMPILING_UV, *TARGETS):
                    times[command].append(on_new_machine(bench, command, pins)[0])
        for command, runs in times.items():
            share = median(x / uv for x, uv in zip(runs, times[COMPILING_UV], strict=True))
            target = TARGETS.get(command, {}).get(name)
            verdict = f"≤ {target}: {'met' if share <= target else 'missed'}" if target else ""
            print(f"| {name} | `{command}` | {median(runs):.2f} s | {share:.2f} | {verdict} |")


def on_new_machine(bench: Bench, command: str, pins: Path, dpip: str = DPIP) -> tuple[float, str]:
    """Return the seconds of an install, and its standard error."""
    tool, *arguments = command.split()
    with tempfile.TemporaryDirectory(dir=pins.parent) as folder:
        environment, cache = Path(folder, "environment"), f"{folder}/cache"
        venv.create(environment, symlinks=True)
        environ = bench.environ | {"VIRTUAL_ENV": str(environment), "DPIP_PORT": "0"}
        environ |= {"DPIP_HOME": cache, "UV_CACHE_DIR": cache, "UV_DEFAULT_INDEX": bench.index}
        del environ["DPIP_INDEX_URL"]
        argv = [dpip if tool == "dpip" else UV, *arguments, "-r", str(pins)]
        os.sync()  # Otherwise a command would wait for the writes of the one before.
        began = time.perf_counter()
        try:
            done = subprocess.run(argv, env=environ, cwd=folder, capture_output=True, check=True)
            seconds = time.perf_counter() - began
        finally:
            if command == DEFAULT:
                subprocess.run(
                    [dpip, "node", "stop"], env=environ, capture_output=True, check=False
                )
        first_start.require_installer(environment, command)
    return seconds, done.stderr.decode()
