"""Fuzzer for all that strangers may send a node: `make fuzz`, twenty minutes.

Mutated requests, upload forms, archives, closure questions and recipes are answered or refused.
Nothing crashes or writes a traceback, and memory stays bounded. A find is printed with the seed
that repeats it.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import msgspec
from tests.ipfs import fuzz
from tests.isolation import leave_the_network
from tests.simple.fixture_index import sdist, wheel
from tests.simple.test_fuzz import reader as archive_reader
from tests.simple.test_upload import encode, parse

from dpip.errors import DpipError
from dpip.resolution.closure import protocol
from dpip.resolution.closure.server import ClosureApplication
from dpip.resolution.markers.environment import current_target
from dpip.resolution.search.request import ResolveRequest
from dpip.simple.repository import FileNotFound, ProjectNotFound, StoredPage


class Nothing:
    """A node without packages."""

    async def page(self, name: str) -> StoredPage:
        raise ProjectNotFound(f"there is no project {name!r}")

    async def metadata(self, key: str, filename: str) -> bytes:
        raise FileNotFound(f"there is no file {key}/{filename}")

    open = projects = metadata


def readers(folder: Path) -> list[fuzz.Reader]:
    """Return what is fuzzed besides the HTTP server."""

    def read_form(data: bytes) -> None:
        with contextlib.suppress(DpipError):
            parse(data, folder / "field")

    def ask(data: bytes) -> None:
        application = ClosureApplication(pages=Nothing(), files=Nothing())  # type: ignore[arg-type]
        with contextlib.suppress(DpipError):
            asyncio.run(application.respond(data))

    environment = protocol.closure_request(ResolveRequest((), current_target())).environment
    asked = {
        "requirements": ["flask>=1,<3", "x[y] ; python_version > '3'"],
        "constraints": ["a!=1"],
    }
    question = msgspec.json.encode({**asked, "environment": environment})
    forms = [encode([("name", "thing"), ("version", "1.0")]), encode([], content=b"--b0und4ry")]
    return [
        fuzz.Reader("upload form", forms, read_form),
        fuzz.Reader("closure question", [question], ask),
        archive_reader(wheel("thing", "1.0"), folder),
        archive_reader(sdist("thing", "1.0"), folder),
        *fuzz.readers(),
    ]


def main() -> int:
    """Run for a while; exit with 1 if anything was found."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=20)
    minutes = parser.parse_args().minutes
    leave_the_network()
    # The reader of forms logs what it refuses.
    logging.disable(logging.WARNING)
    seed = random.randrange(10**12)
    server = [sys.executable, "-m", "tests.node.fuzz", "--seconds", str(minutes * 60)]
    with subprocess.Popen(server) as http, tempfile.TemporaryDirectory() as folder:
        until = time.monotonic() + minutes * 60
        count, wrong = fuzz.run(readers(Path(folder)), until, seed)
    print(f"{count} inputs from seed {seed} on; {len(wrong)} wrong", *wrong[:50], sep="\n")
    print(f"memory: at most {fuzz.memory() >> 20} MiB")
    return 1 if wrong or http.returncode else 0


if __name__ == "__main__":
    sys.exit(main())
