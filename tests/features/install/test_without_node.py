"""`dpip install --no-cache-dir` on a new machine: when it starts a node, and what holds without."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.base.http.certificates import authority, over_tls
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.waiting import until
from tests.lib.wheels import sdist, wheel

from dpip import settings
from dpip.base.files import config_lines
from dpip.client.command.command_files import ToolCommand
from dpip.client.run.temporary_home import is_worth_a_node
from dpip.home import Home

LAMP = wheel("lamp", "1.0")
INSTALL = ("install", "--no-cache-dir", "-v")


@dataclass
class WatchingIndex(FixtureIndex):
    """Notes whether a node runs below `temporary` while a page is read."""

    temporary: Path = Path()
    has_seen_node: bool = False

    def page(self, name: str) -> tuple[str, bytes]:
        self.has_seen_node |= any(self.temporary.glob(f"dpip-home-*/{Home.node_record}"))
        return super().page(name)


@pytest.fixture
def index(tmp_path: Path) -> Iterator[WatchingIndex]:
    with WatchingIndex(temporary=tmp_path / "temporary") as started:
        started.temporary.mkdir()
        started.add("lamp", LAMP)
        yield started


@pytest.fixture
def machine(machine: Machine, index: WatchingIndex) -> Iterator[Machine]:
    machine.environ["TMPDIR"] = str(index.temporary)
    yield machine
    assert list(index.temporary.iterdir()) == []
    assert not machine.data.exists()


def installed(machine: Machine) -> dict[str, str]:
    """Return the installer of each release."""
    files = machine.project.glob(".venv/**/*.dist-info/INSTALLER")
    return {path.parent.stem: path.read_text().strip() for path in files}


@pytest.mark.process
@pytest.mark.parametrize(("options", "installer"), [((), "dpip"), (("--use-pip",), "pip")])
def test_no_node_starts_only_to_be_deleted(
    machine: Machine, index: WatchingIndex, options: tuple[str, ...], installer: str
) -> None:
    done = machine.dpip(*INSTALL, *options, "lamp")
    assert installed(machine) == {"lamp-1.0": installer}
    assert any(machine.project.glob(".venv/**/lamp/__pycache__/*.pyc"))
    assert not index.has_seen_node
    assert "not cached" not in done.stderr


@pytest.mark.process
def test_a_cooldown_still_gets_its_node(machine: Machine, index: WatchingIndex) -> None:
    machine.dpip(*INSTALL, "lamp", DPIP_COOLDOWN="1 day")
    assert index.has_seen_node


@pytest.mark.parametrize(
    ("requirement", "variables", "is_needed"),
    [
        ("lamp", {}, False),
        ("lamp", {"PIP_INDEX_URL": "https://index.example/simple/"}, False),
        ("lamp", {"DPIP_LINK_MODE": "copy", "DPIP_STORE_SIZE": "1GB", "DPIP_PORT": "0"}, False),
        ("lamp", {"DPIP_OFFLINE": "off"}, False),
        ("lamp", {"DPIP_OFFLINE": "on"}, True),
        ("lamp", {"DPIP_INDEX_URL": "https://index.example/simple/"}, True),
        ("lamp", {"DPIP_COOLDOWN": "7 days"}, True),
        ("lamp", {"DPIP_OSV_FEEDS": "on"}, True),
        ("lamp", {"DPIP_LAN": "on"}, True),
        ("lamp", {"DPIP_ARCHIVE_URL": "s3://bucket"}, True),
        ("lamp", {"PIP_CONFIG_FILE": "by-hand.conf"}, False),
        ("lamp", {"PIP_CONFIG_FILE": "by-setup.conf"}, True),
        (f"https://files.example/{LAMP.filename}", {}, True),
    ],
)
def test_when_a_node_is_more_than_a_cache(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    requirement: str,
    variables: dict[str, str],
    is_needed: bool,
) -> None:
    monkeypatch.chdir(tmp_path)
    url = "http://127.0.0.1:24747/simple/"
    Path("by-hand.conf").write_text(f"[global]\nindex-url = {url}\n")
    Path("by-setup.conf").write_text(config_lines.add("", "global", {"index-url": url}))
    environ = os.environ | variables
    command = ToolCommand(["python", "-m", "pip", "install", requirement], tmp_path, environ)
    assert is_worth_a_node(command, settings.load(environ=environ)) == is_needed


def test_an_index_that_is_built_in_needs_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "default-index.txt").write_text("ipns://index.example")
    monkeypatch.setattr(settings, "DEFAULT_INDEX_FILE", tmp_path / "default-index.txt")
    assert is_worth_a_node(ToolCommand(["pip", "install", "lamp"], tmp_path, {}), settings.load())


@pytest.mark.process
@pytest.mark.full_except("JSON")
@pytest.mark.parametrize("page", ["JSON", "HTML"])
def test_a_quarantine_is_left_to_a_node(machine: Machine, index: WatchingIndex, page: str) -> None:
    """This index still lists the file, as a careless mirror does. pip would build it."""
    index.switches.json = page == "JSON"
    index.add("desk", wheel("desk", "1.0", requires=["oil"]))
    index.add("oil", sdist("oil", "1.0"))
    index.status["oil"] = ("quarantined", "malware")
    assert "quarantine" in machine.dpip(*INSTALL, "desk", code=1).stderr
    assert installed(machine) == {}
    assert not index.count("/packages/oil")


@pytest.mark.process
def test_a_private_index_in_the_pip_conf_of_the_environment(
    machine: Machine, index: WatchingIndex
) -> None:
    index.switches.credentials = ("me", "secret")
    index.switches.truncate, index.switches.truncate_times = 100, 1
    machine.write({".venv/pip.conf": f"[global]\nindex-url = {index.url}\n"})
    for name in ("PIP_INDEX_URL", "PIP_CONFIG_FILE"):
        machine.environ.pop(name, None)
    machine.dpip(*INSTALL, "lamp")
    assert installed(machine) == {"lamp-1.0": "dpip"}
    assert not index.has_seen_node


@pytest.mark.process
@pytest.mark.full_except("hostile wheel-points outside")
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("hostile wheel", "points outside"),
        ("wrong bytes", "DO NOT MATCH THE HASHES"),
        ("outage", "No matching distribution"),
        ("missing certificates", "cannot read the certificates"),
    ],
)
def test_a_failure_installs_nothing(
    machine: Machine, index: WatchingIndex, fault: str, message: str
) -> None:
    if fault == "hostile wheel":
        index.add("lamp", wheel("lamp", "2.0", files={"../outside.py": b""}))
    index.switches.wrong_bytes = fault == "wrong bytes"
    index.switches.status = 503 if fault == "outage" else None
    options = ["--cert", "missing.pem"] if fault == "missing certificates" else []
    done = machine.dpip(*INSTALL, "--retries=0", *options, "lamp", code=None)
    assert done.returncode != 0
    assert message in done.stderr
    assert "node" not in done.stderr
    assert installed(machine) == {}


@pytest.mark.process
@pytest.mark.parametrize(
    "variables", [{}, {"DPIP_COOLDOWN": "0.1 s"}], ids=["alone", "with a node"]
)
def test_ctrl_c_leaves_nothing(
    machine: Machine, index: WatchingIndex, variables: dict[str, str]
) -> None:
    index.switches.gate = threading.Event()
    argv = [*machine.dpip_command, *INSTALL, "lamp"]
    with subprocess.Popen(argv, cwd=machine.project, env=machine.environ | variables) as command:
        until(lambda: index.requests)
        command.send_signal(signal.SIGINT)
        assert command.wait() in {130, -signal.SIGINT}
        index.switches.gate.set()
    assert not any(machine.project.glob(".venv/**/.dpip-staging"))


@pytest.mark.process
def test_the_rest_of_a_dockerfile_finds_no_files_of_dpip(machine: Machine) -> None:
    for name in ("PIP_CERT", "PIP_CONFIG_FILE"):
        machine.environ.pop(name, None)
    machine.write({".venv/pip.conf": "[global]\ntimeout = 20\n"})
    cache = machine.project / "cache"
    machine.dpip(*INSTALL, "lamp", DPIP_CACHE_DIR=str(cache))
    assert "lamp" in machine.dpip("list").stdout
    assert not cache.exists()


@pytest.mark.process
def test_an_isolated_pip_keeps_its_certificate(
    machine: Machine, index: WatchingIndex, tmp_path: Path
) -> None:
    ca = authority(tmp_path)
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):  # pip prefers these to its option.
        machine.environ.pop(name, None)
    with over_tls(index, ca.certify("index")) as url:
        machine.dpip(*INSTALL, "--isolated", "--cert", ca.bundle, "-i", url, "lamp")
    assert installed(machine) == {"lamp-1.0": "pip"}
