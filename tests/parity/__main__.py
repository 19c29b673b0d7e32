"""Run commands with and without dpip, and compare. See docs/development/parity.md."""

from __future__ import annotations

import argparse
import collections
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import textwrap
import time
import traceback
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import pytest
from tests.lib import costs
from tests.lib.isolation import isolate
from tests.lib.network import Certificates, Network
from tests.parity import cases
from tests.parity.cases import DIMENSIONS, Case
from tests.parity.compare import Outcome, differences
from tests.parity.known import KNOWN, verdict
from tests.parity.reports import REPORTS
from tests.parity.scenarios import SCENARIOS, combination
from tests.parity.servers import Servers
from tests.parity.sides import Side

GOOD = ("same", "known", "skipped")
STEPS = SCENARIOS | REPORTS
SLOW = ["long-timeout"]
"""Scenarios that wait longer than all others take together. The full level of CI runs them."""
GROUPS = {
    "everyday": [case.scenario for case in SCENARIOS if case.scenario not in SLOW],
    "slow": SLOW,
    "reports": [case.scenario for case in REPORTS],
}


def select(argv: list[str], count: int | None, seed: int) -> list[Case]:
    """Return the cases for arguments such as `tool=pip,uv`. Raises ValueError."""
    wanted = {name: text.split(",") for name, _, text in (arg.partition("=") for arg in argv)}
    names = wanted.pop("scenario", None)
    selection = cases.parse(wanted)
    scenarios = [case for case in SCENARIOS if case.is_in(selection)]
    if names is not None and names != ["none"]:
        names = [each for name in names for each in GROUPS.get(name, [name])]
        if unknown := set(names) - {"all", *(case.scenario for case in STEPS)}:
            raise ValueError(f"no scenario {', '.join(sorted(unknown))}")
        return [x for x in STEPS if x.is_in(selection) and {"all", x.scenario} & set(names)]
    if count is not None or len(selection) == len(DIMENSIONS):
        return cases.seeded(count or 1, seed, selection)
    combinations = [case for case in cases.pairwise() if case.is_in(selection)]
    return combinations if names else scenarios + combinations


class Runner:
    def __init__(self, folder: Path, servers: Servers, *, verbose: bool, keep: bool) -> None:
        self.folder, self.servers, self.verbose, self.keep = folder, servers, verbose, keep
        self.certificates = Certificates(folder)
        self.seconds: dict[Case, float] = {}

    def check(self, case: Case) -> tuple[str, str]:
        """Return the verdict on a case, and what there is to say about it."""
        began = time.monotonic()
        try:
            return self._check(case)
        except pytest.skip.Exception as missing:
            return "skipped", str(missing)
        except (Exception, pytest.fail.Exception):  # noqa: BLE001
            return "BROKEN", traceback.format_exc(limit=-3)
        finally:
            self.seconds[case] = time.monotonic() - began

    def _check(self, case: Case) -> tuple[str, str]:
        steps, folder = STEPS.get(case, combination), Path(tempfile.mkdtemp(dir=self.folder))
        with Network(self.certificates).running() as network, contextlib.ExitStack() as stack:
            if not self.keep:
                stack.callback(shutil.rmtree, folder)
            plain = Side(case, folder / "plain", network, self.servers, is_dpip=False)
            expected, last = steps(plain), plain.outcomes[-1]
            if expected not in last.summary:
                text = f"the plain tool gave {last.summary}, not {expected}"
                return "BROKEN", f"{text}\n{self._details('plain', last)}"
            dpip = Side(case, folder / "dpip", network, self.servers, is_dpip=True)
            try:
                steps(dpip)
            finally:
                dpip.stop()
            found = [*differences(plain.outcomes, dpip.outcomes), *dpip.differences, *dpip.leaks()]
        word, notes = verdict(case, {each.kind for each in found}, KNOWN)
        lines = [f"{each.kind}, command {each.step + 1}: {each.text}" for each in found] + notes
        step = found[0].step if found else -1
        if self.verbose:
            lines.append(self._details("plain", plain.outcomes[step]))
        if found or self.verbose:
            lines.append(self._details("dpip", dpip.outcomes[step]))
        return word, "\n".join([*lines, *[f"files: {folder}"] * self.keep])

    def _details(self, side: str, outcome: Outcome) -> str:
        lines = [line for line in outcome.stderr.splitlines() if line.strip()]
        if self.verbose:
            lines += outcome.requests
        else:
            lines = [line[:240] for line in lines[-5:]]
        return "\n".join(f"{side}| {line}" for line in lines)


def main() -> int:
    dimensions = "\n".join(f"  {name}={','.join(values)}" for name, values in DIMENSIONS.items())
    parser = argparse.ArgumentParser(
        prog="python -m tests.parity",
        description="Compare commands with and without dpip: scenarios and a pairwise selection.",
        epilog=f"dimensions:\n{dimensions}\n  scenario=NAME,everyday,slow,reports,all,none",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("selection", nargs="*", metavar="DIMENSION=VALUE,…", help="only cases with these values")
    add("--count", type=int, help="run this many random combinations instead")
    add("--seed", type=int, default=1, help="for --count")
    # Cases often wait.
    add("-j", "--jobs", type=int, default=2 * (os.cpu_count() or 1), help="cases at a time")
    add("-x", "--exit-first", action="store_true", help="stop at the first failure")
    add("-v", "--verbose", action="store_true", help="show both sides' stderr and requests")
    add("--known", action="store_true", help="report known differences, too")
    add("--keep", action="store_true", help="keep the folders, with dpip's home and its log")
    add("--list", action="store_true", help="print the cases, and run nothing")
    options = parser.parse_args()
    try:
        chosen = select(options.selection, options.count, options.seed)
    except ValueError as error:
        parser.error(str(error))
    if not chosen:
        parser.error("no such case; --count also finds those outside the pairwise selection")
    if options.list:
        print(*chosen, sep="\n")
        return 0
    isolate()
    # The cases that have begun still stop their nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return run(chosen, options)


def run(chosen: list[Case], options: argparse.Namespace) -> int:
    counts: collections.Counter[str] = collections.Counter()
    folder = Path(tempfile.mkdtemp(prefix="parity-"))
    with contextlib.ExitStack() as stack:
        if not options.keep:
            stack.callback(shutil.rmtree, folder)
        runner = Runner(folder, Servers(folder, stack), verbose=options.verbose, keep=options.keep)
        pool = ThreadPoolExecutor(options.jobs)
        stack.callback(pool.shutdown, cancel_futures=True)
        futures = {pool.submit(runner.check, case): case for case in chosen}
        for future in as_completed(futures):
            word, text = future.result()
            counts[f"skipped ({text})" if word == "skipped" else word] += 1
            is_wanted = options.verbose or options.keep or (options.known and word == "known")
            if word not in GOOD or is_wanted:
                print(f"{word}: python -m tests.parity {futures[future]}")
                print(textwrap.indent(text.rstrip(), "    "), flush=True)
            if word not in GOOD and options.exit_first:
                break
    print("seconds  slowest cases")
    for case, seconds in collections.Counter(runner.seconds).most_common(costs.ROWS):
        print(f"{seconds:7.1f}  {case}")
    _, processor, processes = costs.so_far()
    totals = ", ".join(f"{count} {word}" for word, count in sorted(counts.items()))
    print(f"{processes} processes, and {processor:.0f} s of processor time without nodes")
    print(f"{len(chosen)} cases: {totals}")
    return int(any(not word.startswith(GOOD) for word in counts))


if __name__ == "__main__":
    sys.exit(main())
