"""Fuzzes all readers of outside data, and the HTTP server beside them: `make fuzz`.

A fault is printed with the options that repeat it and show its traceback.
"""

from __future__ import annotations

import argparse
import logging
import os
import random
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.attacks.fuzzing.readers import SUBJECTS
from tests.lib.fuzzing import faults_of
from tests.lib.isolation import isolate

SEEDS_AT_ONCE = 50


def main() -> int:
    """Run for a while; exit with 1 if anything was found."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=20)
    parser.add_argument("--subject", choices=SUBJECTS, action="append")
    parser.add_argument("--reader")
    parser.add_argument("--seed", type=int)
    args = parser.parse_args()
    isolate()
    logging.disable(logging.WARNING)  # Readers log what they refuse.
    with ExitStack() as stack:
        http = None
        if not (args.subject or args.reader):
            seconds = str(args.minutes * 60)
            server = [sys.executable, "-m", "tests.node.http.fuzz", "--seconds", seconds]
            http = stack.enter_context(subprocess.Popen(server))
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.environ.update(HOME=str(root), DPIP_HOME=str(root / "home"))
        readers = []
        for name in args.subject or SUBJECTS:
            (root / name).mkdir()
            readers += stack.enter_context(SUBJECTS[name](root / name))
        readers = [each for each in readers if args.reader in {None, each.name}]
        if args.seed is not None:
            for reader in readers:
                data = reader.mutate(reader.samples, random.Random(args.seed))
                print(data)
                reader.read(data)
            return 0

        seed = first = random.randrange(10**12)
        until = time.monotonic() + args.minutes * 60
        places = set()
        while time.monotonic() < until:
            for reader in readers:
                for fault in faults_of(reader, range(seed, seed + SEEDS_AT_ONCE)):
                    if (place := fault.split(": ")[1]) not in places:
                        places.add(place)
                        print(fault, flush=True)
            seed += SEEDS_AT_ONCE
    print(f"{seed - first} inputs for each of {len(readers)} readers; {len(places)} faults")
    return 1 if places or (http and http.returncode) else 0


if __name__ == "__main__":
    sys.exit(main())
