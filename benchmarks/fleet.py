"""A cold fleet in network namespaces, beside the same nodes without peers. Needs Linux and root.

    make bench-fleet
    python -m benchmarks.fleet --nodes 50 --modes faults
    python -m benchmarks.fleet --nodes 21 --modes lan
    python -m benchmarks.fleet --nodes 12 --size 500000000 --second-index

All nodes download the same wheels at once, over one line of 100 Mbit/s to the index. With "faults",
a tenth of them is killed in the middle, one lies, and one sends 100 kB per second.

With `--second-index`, real pip and uv ask another index than upstream for one wheel, in four ways.
That takes up to three times its size on the disk for each node, which is freed after each way.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.features.peers.transfer.lab import CLUSTER, CountingIndex, Lab, LabNode
from tests.lib import programs
from tests.lib.namespaces import SWITCH
from tests.lib.wheels import Archive, wheel

MODES = {
    "alone": {},
    "lan": {"lan": "on"},
    "cluster": {"cluster": CLUSTER},
    "faults": {"cluster": CLUSTER},
}
COLUMNS = (
    "nodes",
    "mode",
    "copies",
    "of these by the lying and the slow node",
    "last node, s",
    "sent by nodes, MB",
    "idle: all, B/s",
    "idle: each, % CPU",
    "idle: each, MB",
    "idle after downloads: each, MB",
    "load",
)
WAYS = ("--index-url", "--extra-index-url", "uv.lock", "#sha256=")
SETTLE = 20.0
"""Seconds for the announcements of new nodes to end."""


def processor_time(machine: LabNode) -> float:
    """Return the seconds that a node has run."""
    fields = Path(f"/proc/{machine.node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def private_memory(machine: LabNode) -> float:
    """Return the megabytes that a node shares with no other process."""
    text = Path(f"/proc/{machine.node.pid}/smaps_rollup").read_text()
    return sum(map(int, re.findall(r"Private_\w+: +(\d+)", text))) * 1024 / 1e6


def idle(machines: list[LabNode], seconds: float) -> list[str]:
    """Return traffic, processor time and memory of nodes that have nothing to do."""
    if not seconds:
        return ["", "", ""]
    time.sleep(SETTLE)
    sent, used = sum(map(LabNode.sent_bytes, machines)), sum(map(processor_time, machines))
    time.sleep(seconds)
    return [
        f"{(sum(map(LabNode.sent_bytes, machines)) - sent) / seconds:.0f}",
        f"{100 * (sum(map(processor_time, machines)) - used) / seconds / len(machines):.2f}",
        f"{statistics.median(map(private_memory, machines)):.1f}",
    ]


def measure(count: int, mode: str, args: argparse.Namespace) -> list[str]:
    """Return one row of the table."""
    archives = [wheel(f"demo{number}", "1.0", size=args.size) for number in range(args.files)]
    has_faults = mode == "faults"
    # The maintenance process of a killed node may still be writing.
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        Lab(Path(folder)) as lab,
    ):
        machines = lab.start(count, liars=has_faults, **MODES[mode])
        if mode != "alone":
            lab.wait_for_peers()
        if has_faults:
            machines[1].slow_down()
        at_rest = idle(machines, args.idle if mode in {"lan", "cluster"} else 0)
        started, sent = time.monotonic(), sum(map(LabNode.sent_bytes, machines))
        copies = lab.download(archives, kill=count // 10 if has_faults else 0)
        load = os.getloadavg()[0]
        by_faulty = sum(lab.index.by_address[one.address] for one in machines[:2])
        return [
            *(str(count), mode, f"{copies:.2f}"),
            f"{copies * by_faulty / lab.index.file_bytes:.2f}" if has_faults else "",
            f"{time.monotonic() - started:.1f}",
            f"{(sum(map(LabNode.sent_bytes, machines)) - sent) / 1e6:.0f}",
            *at_rest,
            idle(machines, 1)[2] if any(at_rest) else "",
            f"{load:.0f}",
        ]


def peak_memory(machine: LabNode) -> float:
    """Return the most megabytes that a node has had in memory."""
    text = Path(f"/proc/{machine.node.pid}/status").read_text()
    return int(text.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def ask_for(machine: LabNode, archive: Archive, index: CountingIndex, way: str) -> None:
    """Have pip or uv get the wheel of a second index through the node of a machine."""
    (folder := machine.home.with_suffix(".project")).mkdir()
    url = f"{index.origin}/packages/{archive.filename}"
    command = ["download", "-q", "--no-deps", "--no-cache-dir", "--trusted-host", SWITCH]
    if way == "uv.lock":
        project = 'name = "app"\nversion = "1"\n'
        (folder / "pyproject.toml").write_text(f'[project]\n{project}dependencies = ["demo"]\n')
        (folder / "uv.lock").write_text(
            'version = 1\nrequires-python = ">=3.11"\n'
            f'[[package]]\n{project}source = {{ virtual = "." }}\n'
            'dependencies = [{ name = "demo" }]\n'
            f'[[package]]\nname = "demo"\nversion = "1.0"\n'
            f'source = {{ registry = "{index.url}" }}\n'
            f'wheels = [{{ url = "{url}", hash = "sha256:{archive.sha256}" }}]\n'
        )
        command = ["run", "--", str(programs.require("uv")), "sync", "-q", "--frozen", "--no-cache"]
    elif way == "#sha256=":
        command.append(f"{url}#sha256={archive.sha256}")
    else:
        command += [way, index.url, "demo"]
    environ = {name: value for name, value in machine.environ.items() if name != "PIP_FIND_LINKS"}
    subprocess.run(
        ["nsenter", "-t", str(machine.pid), "-n", sys.executable, "-m", "dpip", *command],
        cwd=folder,
        env=environ | {"TMPDIR": str(folder), "UV_PYTHON": sys.executable},
        check=True,
    )


def measure_way(count: int, way: str, archive: Archive) -> list[str]:
    """Return one row of the table for a second index."""
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        Lab(Path(folder)) as lab,
    ):
        lab.connect()
        index = lab.enter_context(CountingIndex(host=SWITCH))
        index.add("demo", archive)
        machines = lab.start(count, cluster=CLUSTER, public_hosts=index.origin)
        lab.wait_for_peers()
        started = time.monotonic()
        with ThreadPoolExecutor(count) as pool:
            list(pool.map(lambda machine: ask_for(machine, archive, index, way), machines))
        return [
            *(str(count), way, f"{index.file_bytes / len(archive.content):.2f}"),
            f"{time.monotonic() - started:.1f}",
            f"{max(map(peak_memory, machines)):.0f}",
        ]


def second_index(args: argparse.Namespace) -> None:
    """Print the table for a second index."""
    archive = wheel("demo", "1.0", size=args.size)
    print("| nodes | way | copies | last node, s | largest node, MB |\n" + "|---" * 5 + "|")
    for count in args.nodes:
        for way in WAYS:
            print("|", " | ".join(measure_way(count, way, archive)), "|", flush=True)


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[2, 10, 50])
    parser.add_argument("--modes", choices=MODES, nargs="+", default=["alone", "cluster", "faults"])
    parser.add_argument("--files", type=int, default=8)
    parser.add_argument("--size", type=int, default=2 * 10**6, help="bytes of each file")
    parser.add_argument("--idle", type=float, default=60, help="seconds to measure idle nodes")
    parser.add_argument("--second-index", action="store_true", help="compare the four ways")
    args = parser.parse_args()
    if args.second_index:
        second_index(args)
        return
    columns = [name for name in COLUMNS if args.idle or not name.startswith("idle")]
    print("|", " | ".join(columns), "|\n" + "|---" * len(columns) + "|")
    for count in args.nodes:
        for mode in args.modes:
            if mode != "faults" or count >= 50:
                row = dict(zip(COLUMNS, measure(count, mode, args), strict=True))
                print("|", " | ".join(row[name] for name in columns), "|", flush=True)


if __name__ == "__main__":
    main()
