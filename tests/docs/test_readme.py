"""The commands that the README shows are run."""

from __future__ import annotations

import json
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.docs.tutorial import follow
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

DEMO = [sys.executable, "-m", "demo"]


README = ROOT / "README.md"


@pytest.mark.timeout(300)
@pytest.mark.full
def test_the_examples_run_from_top_to_bottom_in_one_shell(tmp_path: Path) -> None:
    # The first block needs a clone and the real index: see tests/release/test_wheels.py.
    done = follow([README], tmp_path, programs.INSTALLED_DPIP, programs.require("uv"))
    assert done.returncode == 0, done.stdout
    for printed in ("+ flask==3.0", "rich-14.0", " index.html", "filelock==3.0", "pypi.verdict:"):
        assert printed in done.stdout


def test_the_readme_is_short_and_its_targets_of_make_exist() -> None:
    text = README.read_text("utf-8")
    assert len(text.split()) < 1000
    assert re.findall(r"^make (\S+)", text, re.MULTILINE) == ["demo", "test"]
    for target in ("demo", "test"):
        assert re.search(rf"^{target}:", (ROOT / "Makefile").read_text(), re.MULTILINE)


def demo_folders() -> set[Path]:
    return set(Path(tempfile.gettempdir()).glob("dpip-demo-*"))


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    """The index of the demo, which also gets a temporary directory of its own."""
    with FixtureIndex() as found:
        found.add("torch", wheel("torch", "2.0", requires=["needed"], size=3 * 10**6))
        found.add("flask", wheel("flask", "3.0", requires=["needed"]))
        found.add("needed", wheel("needed", "1.0"))
        monkeypatch.setenv("TMPDIR", str(tmp_path))
        monkeypatch.setenv("PIP_INDEX_URL", found.url)
        yield found


def run_demo() -> subprocess.CompletedProcess[str]:
    return subprocess.run(DEMO, cwd=ROOT, capture_output=True, text=True, check=False, timeout=280)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.full
def test_an_interrupted_demo_leaves_nothing_behind(
    number: int, index: FixtureIndex, tmp_path: Path
) -> None:
    with subprocess.Popen(DEMO, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert any("dpip install" in line for line in process.stdout)
        (record,) = tmp_path.glob("dpip-demo-*/A/home/node.json")
        url = urlsplit(json.loads(record.read_text())["url"])
        process.send_signal(number)
        assert process.wait(60) == 130
    assert not list(tmp_path.glob("dpip-demo-*"))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", url.port or 0)).close()


@pytest.mark.full
@pytest.mark.timeout(300)
def test_the_demo_from_start_to_end_with_a_small_index(index: FixtureIndex, tmp_path: Path) -> None:
    done = run_demo()
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"read [\d.]+ kB from the network; the wheels are 3.0 MB", done.stdout)
    assert "received orn:ipns.name:k51" in done.stdout
    assert done.stdout.count("flask-3.0 needed-1.0") == 4
    assert done.stdout.count("s into the next environment") == 2
    assert "command: lamp 1.1 is released (locked: 1.0)\n" in done.stdout
    assert "bot: new release: lamp 1.1\n" in done.stdout
    assert "X$ dpip snapshot use flask.car" in done.stdout
    downloads = [request.path for request in index.requests if request.path.endswith(".whl")]
    # Two are those of plain pip, which caches nothing from an index without TLS.
    assert sum("flask" in path for path in downloads) == 2 + 1
    assert max(map(len, done.stdout.splitlines())) <= 100
    assert str(tmp_path) not in done.stdout
    assert not list(tmp_path.glob("dpip-demo-*"))


def test_without_an_index_the_demo_says_so_in_one_line(index: FixtureIndex) -> None:
    index.stop()
    done = run_demo()
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr == "error: the demo needs a package index, and pip's cannot be reached\n"


@pytest.mark.outside
@pytest.mark.timeout(300)
def test_the_demo_with_the_real_index() -> None:
    before = demo_folders()
    done = subprocess.run(
        ["make", "demo"], cwd=ROOT, capture_output=True, text=True, check=False, timeout=280
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "came from A" in done.stdout
    assert demo_folders() <= before
