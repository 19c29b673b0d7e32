"""From an empty environment to a running program: an install plus the first import, beside uv.

This is the part `first-start` of `benchmarks.install`. Each tool has a cache of its own, and they
take turns at installing the same pins into new environments. The first two rounds fill the caches,
and do not count. No environment is deleted before the end, so that nobody waits for that.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import time
import venv
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.projects import APPLICATIONS
from benchmarks.runs import DPIP, UV, Bench


class Program(NamedTuple):
    requirements: str
    imports: str
    budgets: dict[str, float]
    """By command, as a share of plain uv's time."""


PLAIN_UV, DEFAULT, HARDLINK = (
    "uv pip install",
    "dpip install",
    "DPIP_LINK_MODE=hardlink dpip install",
)
COMMANDS = (PLAIN_UV, "uv pip install --compile-bytecode", DEFAULT, HARDLINK)
PROGRAMS = {
    "web-service": Program(
        APPLICATIONS["web-service"],
        "fastapi, sqlalchemy.orm, boto3, pandas, pytest",
        {DEFAULT: 0.7, HARDLINK: 0.7},
    ),
    "science": Program(
        "scikit-learn matplotlib seaborn",
        "sklearn.ensemble, seaborn",
        {DEFAULT: 0.55, HARDLINK: 0.6},
    ),
    "httpie": Program(APPLICATIONS["httpie"], "httpie.core", {DEFAULT: 0.9}),
}
FILLING_ROUNDS = 2
ENVIRONMENTS = 5


def print_table(
    bench: Bench, names: list[str], rounds: int, *, has_fresh_pages: bool = False
) -> None:
    """Print the rows for some of `PROGRAMS`. Raises CalledProcessError.

    `has_fresh_pages`: the index lets caches use its pages, so that neither tool has to ask it.
    """
    commands = (PLAIN_UV, DEFAULT) if has_fresh_pages else COMMANDS
    title = "\nThe same with fresh pages" if has_fresh_pages else "Install and first start"
    kind = subprocess.check_output(["findmnt", "-no", "FSTYPE", "-T", tempfile.gettempdir()])
    print(f"{title}, on {kind.decode().split()[-1]}; rounds: {rounds}.\n")
    print(
        "| project | command | install + first start | share of uv's time | budget"
        " | five environments | with the cache |"
    )
    print("|---" * 7 + "|")
    for name in names:
        with tempfile.TemporaryDirectory() as folder:
            _print_rows(bench, name, commands, Path(folder), rounds)


def pins_of(bench: Bench, name: str, program: Program, folder: Path) -> Path:
    """Return a file that pins the newest versions of a program's requirements."""
    wanted = folder / f"{name}.in"
    wanted.write_text("\n".join(program.requirements.split()))
    return bench.pins(wanted, days_ago=0)


def _print_rows(
    bench: Bench, name: str, commands: tuple[str, ...], folder: Path, rounds: int
) -> None:
    program = PROGRAMS[name]
    pins = pins_of(bench, name, program, folder)
    times: dict[str, list[tuple[float, float]]] = defaultdict(list)
    environments: dict[str, list[Path]] = defaultdict(list)
    sizes = {}
    with contextlib.ExitStack() as stack:
        nodes = {each: stack.enter_context(bench.node()) for each in commands if "dpip" in each}
        caches = {
            each: nodes[each].home if each in nodes else tempfile.mkdtemp(dir=folder)
            for each in commands
        }
        for number in range(max(FILLING_ROUNDS + rounds, ENVIRONMENTS)):
            for node in nodes.values() if number == FILLING_ROUNDS else ():
                bench.settle(node)
            for command in commands:
                environment = Path(tempfile.mkdtemp(dir=folder))
                environments[command].append(environment)
                cache = caches[command]
                seconds = install_and_import(
                    bench, command, pins, environment, cache, imports=program.imports
                )
                print(f"{name}: {command}: {seconds[0]:.2f} + {seconds[1]:.2f} s", file=sys.stderr)
                times[command].append(seconds)
                if number + 1 == ENVIRONMENTS:
                    made = environments[command]
                    sizes[command] = megabytes(*made), megabytes(*made, cache)
    counted = {each: times[each][FILLING_ROUNDS:][:rounds] for each in commands}
    for command, runs in counted.items():
        install, start = map(median, zip(*runs, strict=True))
        share = median(sum(x) / sum(uv) for x, uv in zip(runs, counted[PLAIN_UV], strict=True))
        budget = program.budgets.get(command)
        verdict = f"≤ {budget}: {'met' if share <= budget else 'missed'}" if budget else ""
        print(
            f"| {name} | `{command}` | {install:.2f} + {start:.2f} s | {share:.2f} | {verdict}"
            f" | {sizes[command][0]:,.0f} MB | {sizes[command][1]:,.0f} MB |",
            flush=True,
        )


def install_and_import(
    bench: Bench, command: str, pins: Path, environment: Path, cache: str, *, imports: str
) -> tuple[float, float]:
    """Return the seconds of an install into a new environment, and of the first import."""
    venv.create(environment, symlinks=True)
    variables = dict(word.split("=") for word in command.split() if "=" in word)
    tool, *arguments = (word for word in command.split() if "=" not in word)
    variables |= {"VIRTUAL_ENV": str(environment), "UV_DEFAULT_INDEX": bench.index}
    variables |= {"DPIP_HOME" if tool == "dpip" else "UV_CACHE_DIR": cache}
    os.sync()  # Otherwise a command would wait for the writes of the one before.

    def seconds_of(*argv: str | Path) -> float:
        began = time.perf_counter()
        subprocess.run(argv, env=bench.environ | variables, cwd=environment, check=True)
        return time.perf_counter() - began

    install = seconds_of(DPIP if tool == "dpip" else UV, *arguments, "-q", "-r", pins)
    require_installer(environment, command)
    return install, seconds_of(environment / "bin" / "python", "-c", f"import {imports}")


def require_installer(environment: Path, command: str) -> None:
    """Exit unless the tool of a command has installed all packages itself."""
    installers = {path.read_text().strip() for path in environment.glob("lib/*/*/*/INSTALLER")}
    if installers != {"dpip" if "dpip" in command else "uv"}:
        raise SystemExit(f"`{command}` has left the job to pip; add -v to see why")


def megabytes(*folders: Path | str) -> float:
    """Return the disk space of folders. Hard links count once, but each clone in full."""
    output = subprocess.check_output(["du", "--summarize", "--total", "--block-size=1", *folders])
    return int(output.splitlines()[-1].split()[0]) / 10**6
