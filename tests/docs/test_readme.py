"""The commands that the README shows are run."""

from __future__ import annotations

import json
import os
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
from tests.docs.tutorial import GUIDES, tutorial_of
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel
from tests.node.relay.locking_tools import GitProject

pytestmark = pytest.mark.process

DEMO = [sys.executable, "-m", "demo"]


def shown(word: str) -> list[str]:
    """Return the README's commands that begin with a word, without their comments."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)
    lines = [line.partition(" #")[0].strip() for block in blocks for line in block.splitlines()]
    return [line for line in lines if line.split()[:1] == [word]]


def example(heading: str) -> list[str]:
    """Return the lines of the README's block of commands after a bold heading."""
    section = (ROOT / "README.md").read_text("utf-8").partition(f"**{heading}")[2]
    return list(filter(None, section.split("```")[1].splitlines()[1:]))


def test_the_team_example_is_a_part_of_the_tutorial_that_is_run() -> None:
    steps = iter(tutorial_of(GUIDES / "team.md").splitlines())
    for line in example("Join a team"):
        command = line.partition(" #")[0].strip().removesuffix("INVITATION")
        assert any(step.startswith(command) for step in steps), command


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("heading", "expected"),
    [
        ("Install faster", "flask==3.0"),
        ("Lock files", "demo==1.1"),
        ("Install on a train", "demo==1.1"),
        ("One download", "savings"),
    ],
)
@pytest.mark.full
def test_the_examples(heading: str, expected: str, request: pytest.FixtureRequest) -> None:
    project: GitProject = request.getfixturevalue("place")
    project.index.add("flask", wheel("flask", "3.0"))
    project.index.add("rich", wheel("rich", "14.0"))
    folders = (programs.require("uv").parent, programs.INSTALLED_DPIP.parent, os.environ["PATH"])
    # The variable overrides the setting: multicast is tested in network namespaces.
    environ = {"PATH": os.pathsep.join(map(str, folders)), "DPIP_LAN": "off"}
    project.run("sh", "-c", "uv lock && uv venv", cache="direct", **environ)
    project.changes()
    lines = example(heading)
    assert len(lines) == 3
    output = ""
    for line in lines:
        if "without a network" in line:
            project.index.stop()
        if line.startswith("dpip status"):
            # It starts no node, and shows savings of zero only where peers are expected.
            del environ["DPIP_LAN"]
        output += project.run("sh", "-c", line, **environ)
    assert expected in output
    assert not project.changes()


def test_commands_in_the_readme_table_run(index: FixtureIndex) -> None:
    commands = re.findall(
        r"^\| \*\*.*?`dpip ([^`]+)`", (ROOT / "README.md").read_text("utf-8"), re.MULTILINE
    )
    assert len(commands) == 3
    with node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        for command in commands:
            done = dpip(*command.split())
            assert done.returncode == 0, done.stderr
            assert done.stdout


def test_targets_of_make_exist() -> None:
    for command in shown("make"):
        target = command.split()[1]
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
