"""Whether the fast path gives pip's result for public projects, on the index that pip uses.

    python -m benchmarks.like_pip [--cases poetry,FILE] [--pips pip,old-pip] [--wheels 200]
                                  [--python PATH]

First dpip installs each project's requirements into an empty environment, and the files that it has
chosen are compared with those of `pip install --dry-run`. Where it would leave the job to pip, the
reason is printed. Then the wheels that the projects use most are installed one by one in both ways,
and compared file for file. The exit code is 1 if anything differs. This measures no time, and needs
no node. Source archives are built, as by pip.
Most of the projects need Python 3.12, and the oldest pip needs 3.11 or earlier.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import patch
from urllib.parse import unquote, urlsplit

from benchmarks.install import BIG5_BYTECODE
from benchmarks.projects import PROJECTS
from benchmarks.runs import RECORDING, live
from tests.features.install.sides import Sides

from dpip.features.install.choosing.fetching import PipFetcher

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.resolver.installing import PipChoice


def install_with_dpip(sides: Sides, case: Path) -> tuple[dict[str, str], str]:
    """Install a project's requirements. Return the pins by file name, and any reason for pip."""
    pins: dict[str, str] = {}
    choose = PipFetcher.choose

    def noting(*args: Any) -> list[PipChoice]:
        choices = choose(*args)
        pins.update(
            (x.file.filename, f"{x.metadata.name}=={x.metadata.version}") for x in choices if x.file
        )
        return choices

    # The files are not read back, because some environments have several gigabytes.
    with patch.object(PipFetcher, "choose", noting), patch.object(sides, "files", dict):
        reason = sides.by_dpip("install", "--no-compile", "-r", str(case)).fallback_to_pip
    sides.reset()
    return pins, reason


def choices_of_pip(sides: Sides, case: Path) -> set[str]:
    report = sides.folder / "report.json"
    if sides.by_pip("install", "--dry-run", "--report", str(report), "-r", str(case)).code:
        return set()
    urls = (each["download_info"]["url"] for each in json.loads(report.read_bytes())["install"])
    return {unquote(urlsplit(url).path).rpartition("/")[2] for url in urls}


def compare_choices(sides: Sides, cases: Sequence[Path], used: Counter[str]) -> bool:
    """Print a table, and count the wheels in `used`; return whether all choices were pip's."""
    print("| project | the fast path |\n|---|---|")
    taken, is_same = 0, True
    for case in cases:
        ours, reason = install_with_dpip(sides, case)
        result = f"no: {reason}"
        if not reason:
            different = ours.keys() ^ choices_of_pip(sides, case)
            result = f"DIFFERS: {sorted(different)}" if different else f"pip's {len(ours)} files"
            taken, is_same = taken + 1, is_same and not different
            used.update(pin for filename, pin in ours.items() if filename.endswith(".whl"))
        print(f"| {case.stem} | {result} |", flush=True)
    print(f"\n{taken} of {len(cases)} take the fast path.")
    return is_same


def compare_wheels(sides: Sides, pins: Sequence[str]) -> bool:
    """Print the wheels that are left to pip, and those that differ; return whether none does."""
    same, different = 0, 0
    for pin in pins:
        try:
            reason = sides.compare(
                "install", "--no-deps", pin, ignored=BIG5_BYTECODE
            ).fallback_to_pip
        except AssertionError as error:
            print(f"DIFFERS: {error}", flush=True)
            different += 1
        else:
            same += not reason
            print(f"{pin}: left to pip: {reason}\n" * bool(reason), end="", flush=True)
    print(f"{same} of {len(pins)} wheels are installed by dpip as by pip; {different} differ.\n")
    return not different


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", default=",".join(PROJECTS))
    parser.add_argument("--pips", default="pip")
    parser.add_argument("--wheels", type=int, default=200)
    parser.add_argument("--python", default=sys.executable, help="that of the environment")
    parser.add_argument("--recording", type=Path, default=RECORDING)
    args, is_same = parser.parse_args(), True
    with live(args.recording) as bench:
        cases = list(bench.requirements(args.cases))
        for pip in args.pips.split(","):
            with tempfile.TemporaryDirectory() as folder:
                sides, used = Sides(Path(folder), pip, python=args.python), Counter[str]()
                # Metadata, bytecode and builds are kept for the next pip, and the next run.
                sides.environ = bench.environ | {
                    "DPIP_HOME": str(args.recording / "home"),
                    "PIP_CACHE_DIR": str(args.recording / "pip"),
                }
                with sides:
                    is_same &= compare_choices(sides, cases, used)
                    is_same &= compare_wheels(sides, [x for x, _ in used.most_common(args.wheels)])
    return 0 if is_same else 1


if __name__ == "__main__":
    sys.exit(main())
