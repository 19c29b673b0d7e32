"""Fuzzer for all that strangers may send a node: `make fuzz`, twenty minutes.

Mutated requests, upload forms, archives and recipes are answered or refused.
Nothing crashes or writes a traceback, and memory stays bounded. A find is printed with the seed
that repeats it.
"""

from __future__ import annotations

import argparse
import contextlib
import logging
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.ipfs import fuzz
from tests.lib.isolation import isolate
from tests.lib.wheels import sdist, wheel
from tests.simple.fuzz import reader as archive_reader
from tests.simple.upload_forms import encode, parse

from dpip.base.errors import DpipError


def readers(folder: Path) -> list[fuzz.Reader]:
    """Return what is fuzzed besides the HTTP server."""

    def read_form(data: bytes) -> None:
        with contextlib.suppress(DpipError):
            parse(data, folder / "field")

    forms = [encode([("name", "thing"), ("version", "1.0")]), encode([], content=b"--b0und4ry")]
    return [
        fuzz.Reader("upload form", forms, read_form),
        archive_reader(wheel("thing", "1.0"), folder),
        archive_reader(sdist("thing", "1.0"), folder),
        *fuzz.readers(),
    ]


def main() -> int:
    """Run for a while; exit with 1 if anything was found."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=20)
    minutes = parser.parse_args().minutes
    isolate()
    # The reader of forms logs what it refuses.
    logging.disable(logging.WARNING)
    seed = random.randrange(10**12)
    server = [sys.executable, "-m", "tests.node.http.fuzz", "--seconds", str(minutes * 60)]
    with subprocess.Popen(server) as http, tempfile.TemporaryDirectory() as folder:
        until = time.monotonic() + minutes * 60
        count, wrong = fuzz.run(readers(Path(folder)), until, seed)
    print(f"{count} inputs from seed {seed} on; {len(wrong)} wrong", *wrong[:50], sep="\n")
    print(f"memory: at most {fuzz.memory() >> 20} MiB")
    return 1 if wrong or http.returncode else 0


if __name__ == "__main__":
    sys.exit(main())
