"""A laptop that moves: the first command after each change of the network. Needs Linux and root.

    python -m benchmarks.day.moving [--rounds 3]

Each step installs two small packages with uv or pip after `dpip setup`, and then with the same tool
without dpip. `tests/faults/laptop_day.py` has the steps. The node has its usual time-outs.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from statistics import median

from tests.faults.laptop_day import TOOLS, Step, laptop_day

BUDGET = 3.0
"""Seconds that no step may cost more than without dpip."""
COLUMNS = ("tool", "step", "plain, s", "with dpip, s", "more, s", "result", "budget")
VARIABLES = {"DPIP_TIMEOUTS": "confirmed_page=0"}
"""Releases follow each other faster than anywhere else, and each has to be seen."""


def result_of(step: Step) -> str:
    """Return how the result through dpip compares with the plain one."""
    if step.with_dpip.installed == step.plain.installed:
        return "same" if step.plain.installed else "both fail"
    return "only with dpip" if step.plain.installed is None else "DIFFERS"


def main() -> int:
    """Print the table. Fails if a result differs, or a step misses the budget."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    print(f"| {' | '.join(COLUMNS)} |\n" + "|---" * len(COLUMNS) + "|")
    is_right = True
    for tool in TOOLS:
        measured: dict[str, list[Step]] = defaultdict(list)
        for _ in range(rounds):
            with (
                contextlib.redirect_stdout(sys.stderr),
                tempfile.TemporaryDirectory() as folder,
                laptop_day(Path(folder), tool, VARIABLES) as day,
            ):
                for step in day.steps():
                    measured[step.name].append(step)
        for name, steps in measured.items():
            plain = median(step.plain.seconds for step in steps)
            ours = median(step.with_dpip.seconds for step in steps)
            results = sorted(set(map(result_of, steps)))
            is_met = ours - plain < BUDGET
            times = f"{plain:.2f} | {ours:.2f} | {ours - plain:+.2f}"
            verdicts = f"{', '.join(results)} | {'met' if is_met else 'missed'}"
            print(f"| {tool} | {name} | {times} | {verdicts} |", flush=True)
            is_right &= is_met and "DIFFERS" not in results
    print(f"\nRounds: {rounds}. Load: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores.")
    return 0 if is_right else 1


if __name__ == "__main__":
    sys.exit(main())
