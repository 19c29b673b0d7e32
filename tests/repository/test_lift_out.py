"""The ipfs package stands alone: renamed, with `archives` and a little of `base`, tests pass."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from tests.lib.programs import ROOT

pytestmark = pytest.mark.full

LEAN = [
    "test_cid.py",
    "codecs/test_dagpb.py",
    "test_car.py",
    "ipns/test_ipns.py",
    "gateway/test_trustless.py",
]
NAME = "lifted"
BASE_MODULES = [
    *("backoff", "debug_log", "errors", "handlers.turns", "packages.hashes", "timeouts"),
    *("http.errors", "http.pauses", "http.pool"),
    # Errors hide the secrets of URLs with these.
    *("archive_suffixes", "secrets.token_shapes", "secrets.url_secrets"),
]
BASE = rf"\bdpip\.base\.(system|{'|'.join(map(re.escape, BASE_MODULES))})\b"


def lift(into: Path) -> None:
    """Copy the package and its tests, renamed, and what the tests share."""
    # Other processes write bytecode meanwhile, through temporary files that vanish.
    copy = partial(shutil.copytree, ignore=shutil.ignore_patterns("__pycache__"))
    copy(ROOT / "src/dpip/ipfs", into / NAME)
    copy(ROOT / "src/dpip/archives", into / f"{NAME}_archives")
    copy(ROOT / "src/dpip/base/system", into / f"{NAME}_base/system")
    for name in (module.replace(".", "/") for module in BASE_MODULES):
        target = into / f"{NAME}_base/{name}.py"
        target.parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / f"src/dpip/base/{name}.py", target)
    copy(ROOT / "tests/ipfs", into / "tests/ipfs")
    copy(ROOT / "tests/archives", into / "tests/archives")
    shutil.copy(ROOT / "tests/conftest.py", into / "tests")
    copy(ROOT / "tests/lib", into / "tests/lib")
    for name in ("loopback_only.py", "private_home.py"):
        shutil.copy(ROOT / "koinode/tests" / name, into)
    for path in into.rglob("*.py"):
        text = re.sub(BASE, rf"{NAME}_base.\1", path.read_text("utf-8"))
        text = re.sub(r"\bdpip\.archives\b", f"{NAME}_archives", text)
        path.write_text(re.sub(r"\bdpip([./])ipfs\b", NAME, text), "utf-8")
    (into / "pytest.ini").write_text(
        "[pytest]\nmarkers =\n  full: \n  long: \n  outside: \n", "utf-8"
    )


def run(where: Path, *argv: str) -> None:
    command = [sys.executable, "-c", BLOCKING, "-q", "-p", "no:cacheprovider"]
    # In the usual folder, pytest would take minutes to delete the files of earlier runs.
    command += ["--basetemp", str(where / "temporary")]
    done = subprocess.run(
        [*command, "--randomly-dont-reorganize", *argv],
        cwd=where,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-1000:]


# Importing any part of dpip fails, installed as it may be.
BLOCKING = """
import sys, pytest
sys.modules["dpip"] = None
sys.path.insert(0, ".")
sys.exit(pytest.main(["--import-mode=importlib", *sys.argv[1:]]))
"""


def test_some_ipfs_tests_pass_without_the_rest_of_dpip(tmp_path: Path) -> None:
    lift(tmp_path)
    run(tmp_path, *(f"tests/ipfs/{name}" for name in LEAN))


@pytest.mark.timeout(600)
def test_all_ipfs_tests_pass_without_the_rest_of_dpip(tmp_path: Path) -> None:
    lift(tmp_path)
    run(tmp_path, "tests/ipfs", "-m", "not full and not long and not outside", "-n", "2")
