"""The commands that the README shows are run."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest
from tests import programs
from tests.node.test_clients import Place, place  # noqa: F401 - a fixture
from tests.programs import ROOT
from tests.simple.fixture_index import FixtureIndex, wheel

pytestmark = pytest.mark.process


def shown(word: str) -> list[str]:
    """Return the README's commands that begin with a word, without their comments."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)
    lines = [line.partition(" #")[0].strip() for block in blocks for line in block.splitlines()]
    return [line for line in lines if line.split()[:1] == [word]]


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("heading", "expected"),
    [("Lock files", "demo==1.1"), ("Install on a train", "demo==1.1"), ("One download", "savings")],
)
def test_the_examples(heading: str, expected: str, request: pytest.FixtureRequest) -> None:
    project: Place = request.getfixturevalue("place")
    project.index.add("flask", wheel("flask", "3.0"))
    folders = (programs.require("uv").parent, Path(sys.executable).parent, os.environ["PATH"])
    # The variable overrides the setting: multicast is tested in network namespaces.
    environ = {"PATH": os.pathsep.join(map(str, folders)), "DPIP_LAN": "off"}
    project.run("sh", "-c", "uv lock && uv venv", cache="direct", **environ)
    project.changes()
    section = (ROOT / "README.md").read_text("utf-8").partition(f"**{heading}")[2]
    lines = section.split("```")[1].splitlines()[1:]
    assert len(lines) == 3
    output = ""
    for line in lines:
        if "without a network" in line:
            project.index.stop()
        output += project.run("sh", "-c", line, **environ)
    assert expected in output
    assert not project.changes()


def test_targets_of_make_exist() -> None:
    for command in shown("make"):
        target = command.split()[1]
        assert re.search(rf"^{target}:", (ROOT / "Makefile").read_text(), re.MULTILINE)


def demo_folders() -> set[Path]:
    return set(Path(tempfile.gettempdir()).glob("dpip-demo-*"))


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_an_interrupted_demo_leaves_nothing_behind(number: int, tmp_path: Path) -> None:
    process = subprocess.Popen(
        [sys.executable, str(ROOT / "demo" / "demo.py"), "demo"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(tmp_path), "PIP_INDEX_URL": "http://127.0.0.1:9/simple/"},
    )
    assert process.stdout is not None
    assert process.stderr is not None
    with process.stdout, process.stderr:
        process.stdout.readline()
        ready = process.stdout.readline()
        assert "ready http://127.0.0.1:" in ready
        (folder,) = tmp_path.glob("dpip-demo-*")
        time.sleep(0.2)
        process.send_signal(number)
        assert process.wait(30) == 130
    assert not folder.exists()


def test_the_demo_from_start_to_end_with_a_small_index(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("flask", wheel("flask", "3.0", requires=["needed"]))
        index.add("needed", wheel("needed", "1.0"))
        done = subprocess.run(
            [sys.executable, str(ROOT / "demo" / "demo.py")],
            capture_output=True,
            text=True,
            check=False,
            timeout=100,
            env={**os.environ, "TMPDIR": str(tmp_path), "PIP_INDEX_URL": index.url},
        )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "questions to upstream: 0" in done.stdout
    assert done.stdout.count("bafkrei") == 2
    assert str(tmp_path) not in done.stdout
    assert list(tmp_path.glob("dpip-demo-*")) == []


@pytest.mark.outside
@pytest.mark.timeout(300)
def test_the_demo_with_the_real_index() -> None:
    before = demo_folders()
    done = subprocess.run(
        ["make", "demo"], cwd=ROOT, capture_output=True, text=True, check=False, timeout=280
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "questions to upstream: 0" in done.stdout
    assert demo_folders() <= before
