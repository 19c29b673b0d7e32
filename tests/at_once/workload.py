"""Runs seeded, random everyday commands, several at a time, on one data directory.

    python -m tests.at_once.workload --count 2000 --seed 1

Each command must succeed with the result that it has alone. `make at-once` runs this.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.at_once.commands import DISTURBING, LONG, Command, prepare
from tests.lib import warm_start
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

PROJECTS = 40
SHORT = {
    "block": Command("block unused==1.0 --why drill"),
    "rules": Command("rules explain package0"),
    "outdated": Command("outdated -r NEEDS"),
}
COMMANDS = LONG | SHORT | DISTURBING


def failures(folder: Path, count: int, seed: int, workers: int) -> list[str]:
    """Run `count` commands in a folder, and return a report for each one that has gone wrong."""
    chance = random.Random(seed)
    names = chance.choices(list(COMMANDS), k=count)
    needs = [chance.sample(range(PROJECTS), 2) for _ in names]
    with FixtureIndex() as index:
        for number in range(PROJECTS):
            size = 2 * 2**20 if number % 5 == 0 else 0
            index.add(f"package{number}", wheel(f"package{number}", "1.0", size=size))
        machine = Machine.create(folder)
        machine.create_environment(activate=True)
        prepare(machine, index.url)
        machine.dpip("config", "set", "store_size", "10MB")

        def run(number: int) -> str | None:
            command, own = COMMANDS[names[number]], machine.project / str(number)
            own.mkdir()
            (own / "needs.txt").write_text("".join(f"package{x}==1.0\n" for x in needs[number]))
            done = command.run(machine, own / "out", str(own / "needs.txt"))
            is_right = done.returncode == 0 and command.is_right(own / "out", done)
            shutil.rmtree(own)
            if is_right and "Traceback" not in done.stderr:
                return None
            return f"{number} {names[number]}: exit {done.returncode}\n{done.stdout}{done.stderr}"

        try:
            with ThreadPoolExecutor(workers) as threads:
                reports = list(filter(None, threads.map(run, range(count))))
            if (verified := machine.dpip("store", "verify", code=None)).returncode:
                reports.append(f"store verify\n{verified.stdout}{verified.stderr}")
        finally:
            machine.stop_node()
    return reports


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--workers", type=int, default=5)
    args = parser.parse_args()
    isolate()
    warm_start.start()
    with contextlib.ExitStack() as stack, tempfile.TemporaryDirectory() as folder:
        stack.callback(warm_start.stop)
        reports = failures(Path(folder), args.count, args.seed, args.workers)
    sys.stdout.writelines(f"{report}\n" for report in reports)
    print(f"{args.count - len(reports)} passed, {len(reports)} failed")
    return int(bool(reports))


if __name__ == "__main__":
    sys.exit(main())
