"""In a requirements file, `--index-url` turns off the indexes before it. The real pip decides."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from tests.features.prefetch.prefetching import PYTHON
from tests.features.prefetch.several_indexes import Indexes
from tests.features.resolve.resolving import pins_in
from tests.lib.nodes import dpip
from tests.lib.programs import require
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

# MAIN has desk 2.0, and EXTRA has only 1.0. But only EXTRA has lamp, so that shows if it is asked.
EXTRA, MAIN = "--extra-index-url EXTRA\n", "--index-url MAIN\n"
CASES = {
    "extra first": {"in.txt": EXTRA + MAIN},
    "main first": {"in.txt": MAIN + EXTRA},
    "one line": {"in.txt": "--extra-index-url EXTRA --index-url MAIN\n"},
    "named again": {"in.txt": EXTRA + MAIN + EXTRA},
    "main is included": {"in.txt": EXTRA + "-r more.txt\n", "more.txt": MAIN},
    "extra is included": {"in.txt": "-c more.txt\n" + MAIN, "more.txt": EXTRA},
    "main in the constraints": {"in.txt": EXTRA, "limits.txt": MAIN},
    "extra in the constraints": {"in.txt": MAIN, "limits.txt": EXTRA},
    "no index": {"in.txt": "--no-index\n" + MAIN + EXTRA},
}


def pip_finds(*arguments: str) -> bool:
    command = [sys.executable, "-m", "pip", "download", "--no-deps", "-d", "got", *arguments]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.full_except("extra first")
@pytest.mark.parametrize("case", CASES)
def test_resolve_and_its_output_ask_the_indexes_that_pip_asks(indexes: Indexes, case: str) -> None:
    indexes.write({"limits.txt": "", **CASES[case]})
    files = ("-r", "in.txt", "-c", "limits.txt")
    is_extra_on = pip_finds(*files, "lamp")
    assert (dpip("resolve", *files, "lamp").returncode == 0) == is_extra_on

    done = dpip("resolve", *files, "--find-links", ".", "-o", "out.txt")
    assert done.returncode == 0, done.stderr
    assert pip_finds("-r", "out.txt", "lamp") == is_extra_on
    assert ("is ignored" in done.stderr) == (not is_extra_on and case != "no index")


def test_the_advice_about_an_ignored_index_works(indexes: Indexes) -> None:
    indexes.write({"in.txt": EXTRA + MAIN + "lamp"})
    assert "put --index-url first" in dpip("resolve", "in.txt").stderr
    indexes.write({"in.txt": MAIN + EXTRA + "lamp"})
    assert "lamp" in pins_in(dpip("resolve", "in.txt").stdout)


@pytest.mark.full_except("pip-1.0")
@pytest.mark.parametrize(("tool", "version"), [("pip", "1.0"), ("uv", "9.0")])
def test_ready_holds_for_pip_and_for_uv(
    indexes: Indexes, tmp_path: Path, tool: str, version: str
) -> None:
    indexes.main.add("bulb", wheel("bulb", "1.0"))
    indexes.extra.add("bulb", wheel("bulb", "9.0"))
    indexes.write({"requirements.txt": EXTRA + MAIN + "bulb"})
    for options in ((), ("--check",)):
        done = dpip("prefetch", "--python", PYTHON, *options)
        assert done.returncode == 0, done.stdout + done.stderr
    for index in (indexes.main, indexes.extra):
        index.switches.hangs_up = True

    command = ["install"]
    if tool == "uv":
        command = ["run", "--", str(require("uv")), "pip", "install", "--python", sys.executable]
    done = dpip(*command, "--target", str(tmp_path / "target"), "-r", "requirements.txt")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "target" / f"bulb-{version}.dist-info").exists()
