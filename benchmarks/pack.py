"""`dpip pack` beside pex: twenty programs from the index, each started in a clean home.

    python -m benchmarks.pack [--python PYTHON] [--work DIR] [PROGRAM ...]

Each program is packed three ways: by `dpip pack` with its defaults, by `dpip pack --include`, and
by pex; the last two for this Python and one other. Each file is then started on both Pythons, in an
empty home, and three more times. Then a second version, which differs in a small wheel of its own
code, is started in the same home. A start that fails is an error.

A tool keeps its cache from program to program, as on a developer's machine. With `--work`, caches
and results stay in that directory, so that several runs with a few programs each give one table.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.lib.wheels import wheel

ROOT = Path(__file__).parent.parent
PEX = Path(os.environ.get("DPIP_PEERS") or ROOT / ".peers", "pex", "bin", "pex")
PROGRAMS = {
    "black": "black --version",
    "codespell": "codespell --version",
    "cookiecutter": "cookiecutter --version",
    "coverage": "coverage --version",
    "flake8": "flake8 --version",
    "flask": "flask --version",
    "gunicorn": "gunicorn --version",
    "httpie": "http --version",
    "isort": "isort --version",
    "mkdocs": "mkdocs --version",
    "pipx": "pipx --version",
    "pre-commit": "pre-commit --version",
    "pygments": "pygmentize -V",
    "pylint": "pylint --version",
    "pytest": "pytest --version",
    "ruff": "ruff --version",
    "tox": "tox --version",
    "tqdm": "tqdm --version",
    "virtualenv": "virtualenv --version",
    "yamllint": "yamllint --version",
}
"""The command to run, by project."""
TOOLS = ("dpip", "dpip --include", "pex")
STEPS = ("packing", "first start", "second start", "first start of a second version")
_NETWORK = ("_proxy", "ssl_cert_file", "ssl_cert_dir", "pip_cert")


def timed(command: list[str], environ: dict[str, str], folder: Path) -> tuple[float, float]:
    """Run a command; return the seconds that passed, and its processor time."""
    before, start = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
    done = subprocess.run(
        command, env=environ, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, check=False
    )
    seconds, after = time.perf_counter() - start, resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode:
        sys.exit(f"{' '.join(command)} failed:\n{done.stderr.decode(errors='replace')}")
    return seconds, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def pack(
    tool: str, project: str, script: str, pythons: dict[str, str], work: Path, *, version: str = "1"
) -> tuple[float, float]:
    own = wheel("own-code", version)
    (work / own.filename).write_bytes(own.content)
    wanted = project, f"./{own.filename}"
    cache = str(work / tool.replace(" ", ""))
    if tool == "pex":
        command = [str(PEX), *wanted, "-c", script, *(f"--python={p}" for p in pythons.values())]
    else:
        command = [sys.executable, "-m", "dpip", "pack", *wanted, "--script", script]
    if tool == "dpip --include":
        command += ["--include", *(f"--python-version={each}" for each in pythons)]
    places = {"PEX_ROOT": cache, "DPIP_CACHE_DIR": cache, "DPIP_HOME": str(work / "home")}
    return timed([*command, "-o", f"app-{version}.pyz"], os.environ | places, work)


def measure(tool: str, project: str, pythons: dict[str, str], work: Path) -> dict[str, Any]:
    """Return the size in bytes, and for each step the medians of both kinds of seconds."""
    script, *arguments = PROGRAMS[project].split()
    times = {step: list[tuple[float, float]]() for step in STEPS}
    times["packing"].append(pack(tool, project, script, pythons, work))
    pack(tool, project, script, pythons, work, version="2")
    network = {name: value for name, value in os.environ.items() if name.lower().endswith(_NETWORK)}
    for python in pythons.values():
        with tempfile.TemporaryDirectory(dir=work) as home:
            # No node: the wheels come from the index.
            clean = network | {"HOME": home, "PATH": os.defpath, "DPIP_NODE": "http://127.0.0.1:9"}
            command = [python, str(work / "app-1.pyz"), *arguments]
            first, *later = (timed(command, clean, Path(home)) for _ in range(4))
            command[1] = str(work / "app-2.pyz")
            times[STEPS[-1]].append(timed(command, clean, Path(home)))
        times["first start"].append(first)
        times["second start"] += later
    medians = {s: list(map(statistics.median, zip(*t, strict=True))) for s, t in times.items()}
    return {"size": (work / "app-1.pyz").stat().st_size, "load": os.getloadavg()[0], **medians}


def print_tables(results: dict[str, dict[str, dict[str, Any]]]) -> None:
    print(f"| median of {len(results)} programs | {' | '.join(TOOLS)} |\n|---|---|---|---|")
    columns = [[row[tool] for row in results.values()] for tool in TOOLS]
    sizes = (statistics.median(each["size"] for each in column) for column in columns)
    print(f"| size, kB | {' | '.join(f'{size / 1000:,.0f}' for size in sizes)} |")
    for step in STEPS:
        for kind, unit in enumerate(("s", "processor s")):
            cells = (statistics.median(each[step][kind] for each in column) for column in columns)
            print(f"| {step}, {unit} | {' | '.join(f'{cell:.2f}' for cell in cells)} |")
    print(f"\nEach cell: {' / '.join(TOOLS)}. Times are seconds of processor time.\n")
    print(f"| program | size, kB | {' | '.join(STEPS)} |\n|---|---|---|---|---|---|")
    for project, row in sorted(results.items()):
        parts = [[f"{row[tool]['size'] / 1000:,.0f}" for tool in TOOLS]]
        parts += [[f"{row[tool][step][1]:.2f}" for tool in TOOLS] for step in STEPS]
        print(f"| {project} | {' | '.join(' / '.join(part) for part in parts)} |")
    loads = [each["load"] for column in columns for each in column]
    print(f"\nLoad: {min(loads):.0f} to {max(loads):.0f}.")


def version_of(python: str) -> str:
    code = "import sys; print(*sys.version_info[:2], sep='.')"
    return subprocess.check_output([python, "-c", code], text=True).strip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", default=list(PROGRAMS))
    parser.add_argument("--python", default="python3.13", help="the second Python")
    parser.add_argument("--work", type=Path, help="keep caches and results here")
    args = parser.parse_args()
    own = os.path.realpath(sys.executable)
    pythons = {version_of(python): python for python in (own, shutil.which(args.python)) if python}
    if len(pythons) < 2:
        parser.error("name a Python of another version with --python")
    with tempfile.TemporaryDirectory() as temporary:
        work = (args.work or Path(temporary)).absolute()
        work.mkdir(parents=True, exist_ok=True)
        saved = work / "results.json"
        results = json.loads(saved.read_text()) if saved.exists() else {}
        if not results:
            # At its first run, pex installs pip for itself. That is not counted.
            for tool in TOOLS:
                pack(tool, "cowsay", "cowsay", pythons, work)
        for project in (each for each in args.programs if each not in results):
            print(project, file=sys.stderr)
            results[project] = {tool: measure(tool, project, pythons, work) for tool in TOOLS}
            saved.write_text(json.dumps(results))
    print(f"Python {' and '.join(pythons)}\n")
    print_tables(results)


if __name__ == "__main__":
    main()
