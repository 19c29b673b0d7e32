"""A stand-in for Slurm: `sbatch --wait` on a login node runs a script on a new compute node."""

from __future__ import annotations

import os
import re
import subprocess
import threading
from itertools import count
from pathlib import Path

from tests.lib.lan import LanMachine, Network

_SBATCH = """#!/bin/bash
echo "$PWD/${{@: -1}}" > {queue}
exit "$(cat {results})"
"""


def login_node(network: Network, jobs: int = 3) -> LanMachine:
    """Add a login node, and a compute node without internet for each of its jobs."""
    login = network.machine("login")
    nodes = [
        network.machine(f"compute{number}", has_index=False, home_of=login)
        for number in range(jobs)
    ]
    folder = login.home.with_name("slurm")
    folder.mkdir()
    queue, results = folder / "queue", folder / "results"
    for pipe in (queue, results):
        os.mkfifo(pipe)
    (folder / "sbatch").write_text(_SBATCH.format(queue=queue, results=results))
    (folder / "sbatch").chmod(0o755)
    login.environ["PATH"] += f":{folder}"

    def schedule() -> None:
        for number, node in zip(count(1), nodes):
            script = Path(queue.read_text().strip())
            results.write_text(str(_run(script, node, number)))

    threading.Thread(target=schedule, daemon=True).start()
    return login


def _run(script: Path, node: LanMachine, number: int) -> int:
    [name] = re.findall(r"#SBATCH .*--output=(\S+)", script.read_text())
    node.project = script.parent
    script.chmod(0o755)
    with script.with_name(name).open("w") as output:
        return subprocess.run(
            [*node.launcher, script], env=node.environ | {"SLURM_JOB_ID": str(number)}, check=False,
            stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT,
        ).returncode  # fmt: skip
