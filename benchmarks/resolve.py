"""Public projects on a distant index: `dpip resolve`, and uv and pip with and without a node.

    python -m benchmarks.resolve [--cases poetry,FILE] [--parts resolve,compile,install,pip,page]
                                 [--rounds 3] [--rtt-ms 50] [--live-cases poetry]

The index is recorded at the first run (`recorded_index.py`), into `--recording`. At the end,
`--live-cases` run once on the index that pip is configured with. Tools take turns, and always start
with an empty cache. A cold node has just started with an empty home; a warm one has served the
same command before. Processor times include those of the node. Linux only.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.report import Row, print_rows
from benchmarks.solver import PEERS

from dpip.node.tools.certificates import certificate_for, trusted
from dpip.node.tools.pip_config import pip_indexes
from dpip.settings import load

if TYPE_CHECKING:
    from collections.abc import Iterator

CASES = {
    "ansible-lint": "ansible-lint",
    "poetry": "poetry",
    "mitmproxy": "mitmproxy",
    "notebook": "notebook[test,docs]",
    "nova": "nova",
    "great-expectations": "great-expectations[bigquery]",
    "repo2docker": "jupyter-repo2docker",
    "wagtail": "wagtail",
}
PAGES = ("django", "boto3", "grpcio")
DPIP = str(Path(sys.executable).parent / "dpip")
UV = str(PEERS / "uv" / "bin" / "uv")
COMPARISONS = (
    ("dpip resolve", "uv pip compile", "≤ 1.2"),
    ("dpip resolve, cold node", "dpip resolve", "≤ 1.0"),
    ("dpip resolve, warm node", "uv pip compile", "≤ 0.4"),
    ("uv pip compile, cold node", "uv pip compile", "≤ 1.2"),
    ("uv pip compile, warm node", "uv pip compile", "≤ 0.8"),
    ("uv pip install, cold node", "uv pip install", "≤ 1.2"),
    ("uv pip install, warm node", "uv pip install", "≤ 1.0"),
    ("dpip download, cold node", "pip download", "≤ 0.8"),
    ("dpip download, warm node", "pip download", "≤ 0.9"),
)
NAME_SERVER = """
import _socket, _thread, time
pending, real = set(), _socket.getaddrinfo
def getaddrinfo(host, *rest):
    if host in ("localhost", b"localhost"):
        pending.add(_thread.get_ident())
        time.sleep(5 if len(pending) > 10 else 0.005)
        pending.discard(_thread.get_ident())
    return real(host, *rest)
_socket.getaddrinfo = getaddrinfo
"""
"""A name server that drops look-ups in a burst, for Python's `socket`. uv is not affected."""


class Usage(NamedTuple):
    seconds: float
    processor: float
    megabytes: float


class StartedNode(NamedTuple):
    url: str
    home: str
    pid: int

    def processor(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def wait_until_idle(self) -> None:
        before = -1.0
        while (now := self.processor()) - before > 0.02:
            before = now
            time.sleep(1)


class Bench:
    """Runs commands against one index."""

    def __init__(self, index: str, folder: Path, certificates: Path) -> None:
        self.index = index
        self._folder = folder
        own = ("PIP_", "UV_", "DPIP_", "SSL_", "PYTHON")
        self._environ = {k: v for k, v in os.environ.items() if not k.startswith(own)} | {
            **dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), str(certificates)),
            "CURL_CA_BUNDLE": str(certificates),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_INDEX_URL": index,
            "DPIP_INDEX_URL": index,
            "PYTHONPATH": str(folder),
            "UV_NO_CONFIG": "1",
            "UV_PYTHON": sys.executable,
            "VIRTUAL_ENV": sys.prefix,
        }

    def run(self, tool: str, requirements: Path, node: StartedNode | None = None) -> Usage:
        index = ("--index-url", f"{node.url}/simple/" if node else self.index)
        command = {
            "dpip resolve": (DPIP, "resolve", *(("--node", node.url) if node else index), "-r"),
            "uv pip compile": (UV, "pip", "compile", *index),
            "uv pip install": (UV, "pip", "install", "--target", "site", *index, "-r"),
            "pip download": (sys.executable, "-m", "pip", "download", "-r"),
            "dpip download": (DPIP, "download", "-r"),
        }[tool]
        words = [*command, str(requirements), "-q", "--cache-dir", "cache"]
        with tempfile.TemporaryDirectory(dir=self._folder) as empty:
            environ = self._environ | {"DPIP_HOME": node.home if node else empty}
            before, started = node.processor() if node else 0, time.perf_counter()
            process = subprocess.Popen(words, stdout=subprocess.DEVNULL, env=environ, cwd=empty)
            _, process.returncode, used = os.wait4(process.pid, 0)
            seconds = time.perf_counter() - started
            of_node = node.processor() - before if node else 0
        if process.returncode:
            raise SystemExit(f"failed: {' '.join(words)}")
        return Usage(seconds, used.ru_utime + used.ru_stime + of_node, used.ru_maxrss / 1024)

    def page_times(self, index: str) -> list[float]:
        """Return the milliseconds for each of PAGES, on an open connection."""
        words = ["curl", "-sSf", "--compressed", "-w", "%{stderr}%{time_total} "]
        words += ["-H", "Accept: application/vnd.pypi.simple.v1+json"]
        words += [f"{index}{name}/" for name in ("six", *PAGES)]
        done = subprocess.run(
            words, env=self._environ, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=True
        )
        return [1000 * float(seconds) for seconds in done.stderr.split()[1:]]

    @contextlib.contextmanager
    def node(self) -> Iterator[StartedNode]:
        with tempfile.TemporaryDirectory(dir=self._folder) as home:
            words = [DPIP, "node", "run", "--port", "0", "--home", home, "--index-url", self.index]
            environ = self._environ | {"DPIP_LOG_LEVEL": "error"}
            with subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env=environ) as process:
                assert process.stdout is not None
                try:
                    yield StartedNode(process.stdout.readline().split()[1], home, process.pid)
                finally:
                    process.kill()


PARTS = {
    "resolve": (("uv pip compile", "dpip resolve"), "dpip resolve"),
    "compile": (("uv pip compile",), "uv pip compile"),
    "install": (("uv pip install",), "uv pip install"),
    "pip": (("pip download",), "dpip download"),
}
"""The tools that run without a node, and the one that runs through it."""


def compare(bench: Bench, requirements: Path, parts: list[str], rounds: int) -> list[Row]:
    runs: defaultdict[str, list[Usage]] = defaultdict(list)
    bench.run("uv pip compile", requirements)  # records what is missing
    for direct, through in [PARTS[part] for part in parts if part != "page"] * rounds:
        with bench.node() as node:
            for tool in direct:
                runs[tool].append(bench.run(tool, requirements))
            for state in ("cold", "warm"):
                node.wait_until_idle()
                runs[f"{through}, {state} node"].append(bench.run(through, requirements, node))
    found = {
        name: Usage(*map(statistics.median, zip(*each, strict=True))) for name, each in runs.items()
    }
    rows = []
    for name, beside, budget in COMPARISONS:
        if name in found:
            what, ours, peer = f"{requirements.stem}: {name}", found[name], found[beside]
            rows.append(Row(what, ours.seconds, peer.seconds, "s", beside, budget))
            rows.append(Row(what, ours.processor, peer.processor, "s processor", beside))
            if name == "dpip resolve":
                rows.append(Row(what, ours.megabytes, peer.megabytes, "MB", beside, "≤ 1.2"))
    return rows


def cold_pages(bench: Bench, rounds: int) -> list[Row]:
    bench.page_times(bench.index)
    direct, cold = [], []
    for _ in range(rounds):
        with bench.node() as node:
            node.wait_until_idle()
            direct.append(bench.page_times(bench.index))
            cold.append(bench.page_times(f"{node.url}/simple/"))
    ours, peer = (map(statistics.median, zip(*each, strict=True)) for each in (cold, direct))
    return [
        Row(f"page of {name}, cold node", through, without + 30, "ms", "direct + 30", "≤ 1.0")
        for name, through, without in zip(PAGES, ours, peer, strict=True)
    ]


def report(bench: Bench, cases: list[Path], parts: list[str], rounds: int) -> None:
    rows = [row for case in cases for row in compare(bench, case, parts, rounds)]
    ratios = [row.ratio for row in rows if row.what.endswith(": dpip resolve") and row.unit == "s"]
    if len(ratios) > 1:
        rows.append(Row("median: dpip resolve", statistics.median(ratios), 1, "", "uv", "≤ 1.2"))
        rows.append(Row("worst: dpip resolve", max(ratios), 1, "", "uv", "≤ 2"))
    if "page" in parts:
        rows += cold_pages(bench, rounds)
    print_rows(sorted(rows, key=lambda row: not row.budget))
    print(f"\nLoad: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores\n", flush=True)


def requirements_files(cases: str, folder: Path) -> list[Path]:
    for name, requirement in CASES.items():
        (folder / f"{name}.in").write_text(requirement)
    named = filter(None, cases.split(","))
    return [folder / f"{case}.in" if case in CASES else Path(case).absolute() for case in named]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", default=",".join(CASES))
    parser.add_argument("--live-cases", default="poetry")
    parser.add_argument("--parts", default=",".join([*PARTS, "page"]))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rtt-ms", default="50")
    parser.add_argument("--recording", default=Path.home() / ".cache" / "dpip-bench" / "index")
    args = parser.parse_args()
    parts = args.parts.split(",")
    with tempfile.TemporaryDirectory(prefix="dpip-bench-") as made:
        folder = Path(made)
        (folder / "sitecustomize.py").write_text(NAME_SERVER)
        certificate, bundle = certificate_for(["localhost"], folder), folder / "trusted.pem"
        bundle.write_bytes(trusted(os.environ.get("SSL_CERT_FILE", ""), certificate))
        words = [sys.executable, "-m", "benchmarks.recorded_index", args.recording, certificate]
        with subprocess.Popen(
            [*words, args.rtt_ms], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            print(f"Recorded index, {args.rtt_ms} ms away:\n")
            bench = Bench(server.stdout.readline().strip(), folder, bundle)
            report(bench, requirements_files(args.cases, folder), parts, args.rounds)
        if args.live_cases:
            print("Live index:\n")
            bench = Bench(pip_indexes(load().url).index_url.rstrip("/") + "/", folder, bundle)
            report(bench, requirements_files(args.live_cases, folder), parts, 1)


if __name__ == "__main__":
    main()
