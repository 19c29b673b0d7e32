"""Public projects on a distant index: `dpip resolve`, and uv and pip with and without a node.

    python -m benchmarks.resolve [--cases poetry,FILE] [--parts resolve,compile,install,pip,page]
                                 [--rounds 3] [--rtt-ms 50] [--live-cases poetry]

The first run records the projects (`projects.py`) and the index (`recorded_index.py`) into
`--recording`. Tables of ratios go to standard output, single runs to standard error. At the end,
`--live-cases` run once on the index that pip is configured with. Tools take turns, and always start
with an empty cache. A cold node has just started with an empty home; a warm one has served the
same command before. Linux only.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import subprocess
import sys
import sysconfig
import tempfile
import time
import venv
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.projects import PROJECTS, write_requirements
from benchmarks.report import Row, print_rows
from benchmarks.solver import PEERS

from dpip.client.certificates import certificate_for, trusted
from dpip.http.pip_config import pip_indexes
from dpip.settings import load

if TYPE_CHECKING:
    from collections.abc import Iterator

JUPYTER = "jupyterlab\nscikit-learn\npandas"
"""The case `jupyter`, which needs no clone."""
INSTALLED = ("ansible-lint", "fastapi-template", "poetry")
"""Projects that are also installed. Many others need compilers, gigabytes or a newer Python."""
PAGES = ("django", "boto3", "grpcio")
DPIP = str(Path(sys.executable).parent / "dpip")
UV = str(PEERS / "uv" / "bin" / "uv")
BUDGETS = {
    "dpip resolve": ("uv pip compile", 1.2),
    "memory": ("uv pip compile", 1.2),
    "dpip resolve, cold node": ("dpip resolve", 1.0),
    "dpip resolve, warm node": ("uv pip compile", 0.4),
    "uv pip compile, cold node": ("uv pip compile", 1.2),
    "uv pip compile, warm node": ("uv pip compile", 0.8),
    "uv pip install, cold node": ("uv pip install", 1.2),
    "uv pip install, warm node": ("uv pip install", 1.0),
    "dpip download, cold node": ("pip download", 0.8),
    "dpip download, warm node": ("pip download", 0.9),
    "dpip install, cold node": ("pip install", 0.8),
    "dpip install, warm node": ("pip install", 0.9),
}
"""What each measurement is divided by, and the largest allowed ratio."""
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
    megabytes: float
    pins: frozenset[str] | None
    """None if the command failed."""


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
            time.sleep(0.7)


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
            "UV_PYTHON_DOWNLOADS": "never",
        }

    def run(self, tool: str, requirements: Path, node: StartedNode | None = None) -> Usage:
        index = ("--index-url", f"{node.url}/simple/" if node else self.index)
        project = PROJECTS.get(requirements.stem)
        python = ("--python-version", project.python) if project else ()
        # Otherwise uv spends seconds on looking for that version of Python.
        uv = ("--python", sys.executable, *index)
        source = ("--node", node.url) if node else index
        command = {
            "dpip resolve": (DPIP, "resolve", *python, *source, "-o", "pins", "-r"),
            "uv pip compile": (UV, "pip", "compile", *python, *uv, "-o", "pins"),
            "uv pip install": (UV, "pip", "install", "--target", "site", *uv, "-r"),
            "pip download": ("venv/bin/python", "-m", "pip", "download", "-r"),
            "pip install": ("venv/bin/python", "-m", "pip", "install", "-r"),
            "dpip download": (DPIP, "download", "-r"),
            "dpip install": (DPIP, "install", "-r"),
        }[tool]
        words = [*command, str(requirements), "-q", "--cache-dir", "cache"]
        with tempfile.TemporaryDirectory(dir=self._folder) as empty:
            environ = self._environ | {"DPIP_HOME": node.home if node else empty}
            environ["VIRTUAL_ENV"] = _environment_with_pip(Path(empty, "venv"))
            before, started = node.processor() if node else 0, time.perf_counter()
            with Path(empty, "log").open("wb") as log:
                process = subprocess.Popen(words, stdout=log, stderr=log, env=environ, cwd=empty)
            _, process.returncode, used = os.wait4(process.pid, 0)
            seconds = time.perf_counter() - started
            of_node = node.processor() - before if node else 0
            pins = None if process.returncode else _read_pins(Path(empty, "pins"))
            error = Path(empty, "log").read_text()[:300] if process.returncode else ""
        processor, megabytes = used.ru_utime + used.ru_stime, used.ru_maxrss / 1024
        print(
            f"{requirements.stem}: {tool}: {seconds:.2f} s, {processor:.2f} s processor,"
            f" {megabytes:.0f} MB{f', node {of_node:.2f} s' if node else ''}",
            *error.split(),
            file=sys.stderr,
        )
        return Usage(seconds, megabytes, pins)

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


def _environment_with_pip(path: Path) -> str:
    venv.create(path, symlinks=True)
    (site,) = path.glob("lib/*/site-packages")
    for installed in Path(sysconfig.get_path("purelib")).glob("pip*"):
        if installed.name.partition("-")[0] == "pip":
            (site / installed.name).symlink_to(installed)
    return str(path)


def _read_pins(path: Path) -> frozenset[str]:
    text = re.sub(r"\[.*?\]", "", path.read_text()) if path.exists() else ""
    return frozenset(re.findall(r"^[\w.-]+==\S+", text, re.MULTILINE))


SERIES = (
    ("resolve", ("uv pip compile", "dpip resolve"), "dpip resolve"),
    ("compile", ("uv pip compile",), "uv pip compile"),
    ("install", ("uv pip install",), "uv pip install"),
    ("pip", ("pip download",), "dpip download"),
    ("pip", ("pip install",), "dpip install"),
)
"""The part, the tools that run without a node, and the one that runs through it."""


def measure(bench: Bench, case: Path, parts: list[str], rounds: int) -> dict[str, list[Usage]]:
    if case.stem in PROJECTS and case.stem not in INSTALLED:
        parts = [part for part in parts if part in {"resolve", "compile"}]
    series = [each for each in SERIES if each[0] in parts]
    runs: defaultdict[str, list[Usage]] = defaultdict(list)
    for tool in ("uv pip compile", "dpip resolve") if series else ():
        bench.run(tool, case)  # records what is missing
    for _, direct, through in series * rounds:
        with bench.node() as node:
            node.wait_until_idle()
            for tool in direct:
                runs[tool].append(bench.run(tool, case))
            cold = bench.run(through, case, node)
            node.wait_until_idle()
            warm = bench.run(through, case, node)
        if not cold.pins == warm.pins == runs[direct[-1]][-1].pins:
            print(f"{case.stem}: {through} has ANOTHER RESULT through a node\n", flush=True)
        runs[f"{through}, cold node"].append(cold)
        runs[f"{through}, warm node"].append(warm)
    return runs


def ratios_of(runs: dict[str, list[Usage]]) -> dict[str, float]:
    seconds = {name: median(run.seconds for run in each) for name, each in runs.items()}
    memory = {name: median(run.megabytes for run in each) for name, each in runs.items()}
    ratios = {name: seconds[name] / seconds[BUDGETS[name][0]] for name in runs if name in BUDGETS}
    if "dpip resolve" in runs:
        ratios["memory"] = memory["dpip resolve"] / memory["uv pip compile"]
    return ratios


def outcome_of(runs: dict[str, list[Usage]]) -> str:
    """Return how the pins compare with those of uv, or whether an installation failed."""
    failed = sorted({name.partition(",")[0] for name in runs if runs[name][0].pins is None})
    if failed:
        return f"{', '.join(failed)} failed"
    if "dpip resolve" not in runs:
        return ""
    ours, peer = (runs[tool][0].pins or frozenset() for tool in ("dpip resolve", "uv pip compile"))
    return f"{len(ours)} pins, {'equal' if ours == peer else f'{len(ours - peer)} differ'}"


def print_ratios(cases: dict[str, dict[str, list[Usage]]]) -> None:
    """Print a row for each case. Missed budgets are bold."""
    rows = {name: ratios_of(runs) for name, runs in cases.items() if runs}
    columns = {name: [row[name] for row in rows.values() if name in row] for name in BUDGETS}
    columns = {name: ratios for name, ratios in columns.items() if ratios}
    rows["median"] = {name: median(ratios) for name, ratios in columns.items()}
    rows["worst"] = {name: max(ratios) for name, ratios in columns.items()}
    print(f"| | {' | '.join(columns)} | result |\n{'|---' * (len(columns) + 2)}|")
    print("| budget |", *(f"{BUDGETS[name][1]} of {BUDGETS[name][0]} |" for name in columns), "|")
    for case, row in rows.items():
        cells = (_cell(row[name], BUDGETS[name][1]) if name in row else "" for name in columns)
        print(f"| {case} | {' | '.join(cells)} | {outcome_of(cases.get(case, {}))} |")
    print()


def _cell(ratio: float, budget: float) -> str:
    return f"{ratio:.2f}" if ratio <= budget else f"**{ratio:.2f}**"


def cold_pages(bench: Bench, rounds: int) -> list[Row]:
    bench.page_times(bench.index)
    direct, cold = [], []
    for _ in range(rounds):
        with bench.node() as node:
            node.wait_until_idle()
            direct.append(bench.page_times(bench.index))
            cold.append(bench.page_times(f"{node.url}/simple/"))
    ours, peer = (map(median, zip(*each, strict=True)) for each in (cold, direct))
    return [
        Row(f"page of {name}, cold node", through, without + 30, "ms", "direct + 30", "≤ 1.0")
        for name, through, without in zip(PAGES, ours, peer, strict=True)
    ]


def report(bench: Bench, cases: Iterator[Path], parts: list[str], rounds: int) -> None:
    print_ratios({case.stem: measure(bench, case, parts, rounds) for case in cases})
    if "page" in parts:
        print_rows(cold_pages(bench, rounds))
    print(f"\nLoad: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores\n", flush=True)


def requirements_files(cases: str, clones: Path, folder: Path) -> Iterator[Path]:
    (folder / "jupyter.in").write_text(JUPYTER)
    for case in filter(None, cases.split(",")):
        path = folder / f"{case}.in"
        try:
            if case in PROJECTS:
                write_requirements(PROJECTS[case], clones, path)
        except subprocess.SubprocessError:
            print(f"{case}: skipped, because {PROJECTS[case].repository} cannot be read\n")
        else:
            yield path if path.exists() else Path(case).resolve(strict=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", default=",".join(["jupyter", *PROJECTS]))
    parser.add_argument("--live-cases", default="jupyter,poetry")
    parser.add_argument("--parts", default="resolve,compile,install,pip,page")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rtt-ms", default="50")
    parser.add_argument("--recording", type=Path, default=Path.home() / ".cache" / "dpip-bench")
    args = parser.parse_args()
    parts = args.parts.split(",")
    index, clones = args.recording / "index", args.recording / "projects"
    with tempfile.TemporaryDirectory(prefix="dpip-bench-") as made:
        folder = Path(made)
        (folder / "sitecustomize.py").write_text(NAME_SERVER)
        certificate, bundle = certificate_for(["localhost"], folder), folder / "trusted.pem"
        bundle.write_bytes(trusted(os.environ.get("SSL_CERT_FILE", ""), certificate))
        words = [sys.executable, "-m", "benchmarks.recorded_index", index, certificate]
        with subprocess.Popen(
            [*words, args.rtt_ms], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            print(f"Recorded index, {args.rtt_ms} ms away:\n")
            bench = Bench(server.stdout.readline().strip(), folder, bundle)
            report(bench, requirements_files(args.cases, clones, folder), parts, args.rounds)
        if args.live_cases:
            print("Live index:\n")
            bench = Bench(pip_indexes(load().url).index_url.rstrip("/") + "/", folder, bundle)
            report(bench, requirements_files(args.live_cases, clones, folder), parts, 1)


if __name__ == "__main__":
    main()
