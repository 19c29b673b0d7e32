"""A cold fleet in network namespaces, beside the same nodes without peers. Needs Linux and root.

    make bench-fleet
    python -m benchmarks.fleet --nodes 50 --modes faults
    python -m benchmarks.fleet --nodes 21 --modes lan

All nodes download the same wheels at once, over one line of 100 Mbit/s to the index. With "faults",
a tenth of them is killed in the middle, one lies, and one sends 100 kB per second.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import tempfile
import time
from pathlib import Path

from tests.features.peers.transfer.lab import CLUSTER, Lab, Machine
from tests.simple.fixture_index import wheel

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
    "full pages",
    "last node, s",
    "sent by nodes, MB",
    "idle: all, B/s",
    "idle: each, % CPU",
    "idle: each, MB",
    "idle after downloads: each, MB",
    "load",
)
SETTLE = 20.0
"""Seconds for the announcements of new nodes to end."""


def processor_time(machine: Machine) -> float:
    """Return the seconds that a node has run."""
    fields = Path(f"/proc/{machine.node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def private_memory(machine: Machine) -> float:
    """Return the megabytes that a node shares with no other process."""
    text = Path(f"/proc/{machine.node.pid}/smaps_rollup").read_text()
    return sum(map(int, re.findall(r"Private_\w+: +(\d+)", text))) * 1024 / 1e6


def idle(machines: list[Machine], seconds: float) -> list[str]:
    """Return traffic, processor time and memory of nodes that have nothing to do."""
    if not seconds:
        return ["", "", ""]
    time.sleep(SETTLE)
    sent, used = sum(map(Machine.sent_bytes, machines)), sum(map(processor_time, machines))
    time.sleep(seconds)
    return [
        f"{(sum(map(Machine.sent_bytes, machines)) - sent) / seconds:.0f}",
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
        started, sent = time.monotonic(), sum(map(Machine.sent_bytes, machines))
        copies = lab.download(archives, kill=count // 10 if has_faults else 0)
        load = os.getloadavg()[0]
        by_faulty = sum(lab.index.by_address[one.address] for one in machines[:2])
        return [
            *(str(count), mode, f"{copies:.2f}"),
            f"{copies * by_faulty / lab.index.file_bytes:.2f}" if has_faults else "",
            f"{lab.index.full_pages / args.files:.2f}",
            f"{time.monotonic() - started:.1f}",
            f"{(sum(map(Machine.sent_bytes, machines)) - sent) / 1e6:.0f}",
            *at_rest,
            idle(machines, 1)[2] if any(at_rest) else "",
            f"{load:.0f}",
        ]


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[2, 10, 50])
    parser.add_argument("--modes", choices=MODES, nargs="+", default=["alone", "cluster", "faults"])
    parser.add_argument("--files", type=int, default=8)
    parser.add_argument("--size", type=int, default=2 * 10**6, help="bytes of each file")
    parser.add_argument("--idle", type=float, default=60, help="seconds to measure idle nodes")
    args = parser.parse_args()
    columns = [name for name in COLUMNS if args.idle or not name.startswith("idle")]
    print("|", " | ".join(columns), "|\n" + "|---" * len(columns) + "|")
    for count in args.nodes:
        for mode in args.modes:
            if mode != "faults" or count >= 50:
                row = dict(zip(COLUMNS, measure(count, mode, args), strict=True))
                print("|", " | ".join(row[name] for name in columns), "|", flush=True)


if __name__ == "__main__":
    main()
