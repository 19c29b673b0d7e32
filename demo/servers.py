"""A team on two servers, one of which is killed: `make demo-servers`.

PostgreSQL, an S3 server, nginx and the servers run on loopback, in a temporary directory, as they
do for the tests. The packages are made up, so a small local index takes the place of PyPI.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.uploading import upload
from tests.lib.wheels import wheel
from tests.servers.cluster import NAMES, Cluster
from tests.servers.postgres import postgres_program

NEEDED = (
    ("PostgreSQL", postgres_program, "`apt install postgresql` or `brew install postgresql`"),
    (
        "nginx",
        lambda: programs.require("nginx", "/usr/sbin/nginx"),
        "`apt install nginx-light` or `brew install nginx`",
    ),
    (
        "MinIO",
        lambda: programs.require("minio"),
        "`micromamba create -p ./.peers/minio -c conda-forge minio-server`",
    ),
)
"""The name of a program, what finds it, and how to install it."""


def say(text: str) -> None:
    """Print a line at once."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def missing_programs() -> list[str]:
    """Return a line for each program that has to be installed first."""
    lines = []
    for name, find, command in NEEDED:
        try:
            find()
        except (pytest.skip.Exception, pytest.fail.Exception):
            lines.append(f"{name} is missing. Install it with {command}.")
    return lines


def install(cluster: Cluster, secret: str) -> None:
    """Install through nginx with plain pip, and print what it has chosen."""
    url = cluster.simple.replace("://", f"://__token__:{secret}@")
    say("  $ pip install acme-tool lamp")
    with tempfile.TemporaryDirectory() as target:
        options = ["--no-cache-dir", "--only-binary=:all:", "--index-url", url, "--target", target]
        done = subprocess.run(
            [sys.executable, "-m", "pip", "install", *options, "acme-tool", "lamp"],
            env=os.environ | {"PIP_CONFIG_FILE": os.devnull},
            capture_output=True,
            text=True,
            check=False,
        )
    if done.returncode:
        raise SystemExit(done.stderr)
    say(f"  {done.stdout.splitlines()[-1]}")


def show(cluster: Cluster, index: FixtureIndex) -> None:
    """Tell the story."""
    first, second = NAMES
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    index.add("acme-tool", wheel("acme-tool", "99.0"))
    say("Starting PostgreSQL, an S3 server, two dpip servers and nginx.")
    cluster.start(index.url)
    say("The public index has lamp 1.0 and 2.0, and a stranger's acme-tool 99.0.")

    say(f"\nOn {first}, the team makes a token, uploads its acme-tool 1.0, and blocks lamp 2.0.")
    secret = cluster.run(first, "private", "token", "add", "ci", "--project=acme-tool")
    status, text = upload(cluster.servers[first], secret, wheel("acme-tool", "1.0"))
    if status != 200:
        raise SystemExit(text)
    cluster.run(first, "block", "lamp==2.0", "--why", "steals keys")
    install(cluster, secret)

    say(f"\n{first} is killed, and its disk is deleted. Only {second} is left.")
    cluster.destroy_server(first)
    install(cluster, secret)

    say(f"\nA new server starts with an empty disk. Then {second} and PostgreSQL are killed too.")
    cluster.start_server(first)
    cluster.destroy_server(second)
    with cluster.postgres.stopped():
        install(cluster, secret)
        say("  $ dpip status")
        lines = cluster.run(first, "status").splitlines()
        for line in lines:
            if line.startswith(("status:", "  database:")):
                say(f"  {line}")
    say("\nTo set this up for your team, read docs/manual/several-servers.md.")


def main() -> int:
    """Run the demo; returns the exit code."""
    # `.ci/run` may have installed the programs already.
    of_ci = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "dpip-peers")
    if not (programs.directory() / "minio").exists():
        os.environ["DPIP_PEERS"] = str(of_ci)
    if missing := missing_programs():
        sys.stderr.writelines(f"error: {line}\n" for line in missing)
        return 1
    for name in [name for name in os.environ if name.startswith(("DPIP_", "PIP_", "AWS_", "PG"))]:
        if name != "DPIP_PEERS":
            del os.environ[name]
    isolate()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with (
            tempfile.TemporaryDirectory(prefix="dpip-demo-") as folder,
            FixtureIndex() as index,
            Cluster(Path(folder)) as cluster,
        ):
            show(cluster, index)
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
