from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("demo", wheel("demo", "1.0", requires=["needed"]), wheel("demo", "1.1"))
        fixture.add("needed", wheel("needed", "2.0"))
        yield fixture


@pytest.fixture(scope="module")
def with_pip(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An environment to copy, because installing pip takes seconds."""
    folder = tmp_path_factory.mktemp("with-pip")
    venv.create(folder, with_pip=True, symlinks=os.name != "nt")
    return folder


@pytest.fixture
def project(tmp_path: Path, with_pip: Path) -> Iterator[dict[str, str]]:
    """An environment of its own, and a node that is stopped at the end."""
    venv.create(tmp_path / "venv", symlinks=os.name != "nt")
    shutil.copytree(with_pip / "lib", tmp_path / "venv" / "lib", dirs_exist_ok=True)
    yield {"VIRTUAL_ENV": str(tmp_path / "venv"), "DPIP_PORT": "0", "PIP_NO_CACHE_DIR": "1"}
    dpip("node", "stop")


def installed(project: dict[str, str]) -> dict[str, str]:
    python = Path(project["VIRTUAL_ENV"]) / "bin" / "python"
    command = [str(python), "-m", "pip", "list", "--format", "json"]
    rows = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return {row["name"]: row["version"] for row in rows}


def test_install_starts_a_node_and_goes_through_it(
    project: dict[str, str], index: FixtureIndex
) -> None:
    done = dpip("install", "demo==1.0", PIP_INDEX_URL=index.url, **project)
    assert done.returncode == 0, done.stderr
    assert "Successfully installed demo-1.0 needed-2.0" in done.stdout
    assert {"demo": "1.0", "needed": "2.0"}.items() <= installed(project).items()
    assert dpip("status").returncode == 0
    index.stop()
    again = dpip("install", "--force-reinstall", "demo==1.0", PIP_INDEX_URL=index.url, **project)
    assert again.returncode == 0, again.stderr
    missing = dpip("install", "no-such-project", **project)
    plain = Path(project["VIRTUAL_ENV"]) / "bin" / "python"
    code = subprocess.run([plain, "-m", "pip", "show", "gone"], check=False, capture_output=True)
    assert missing.returncode == code.returncode == 1
    assert "Traceback" not in missing.stderr
    with_other = dpip("run", "--", "sh", "-c", "echo $HTTPS_PROXY; exit 7", **project)
    assert with_other.returncode == 7
    assert with_other.stdout.startswith("http://dpip:")


@pytest.mark.full
def test_problems_of_the_node_are_printed_after_a_failed_command(
    project: dict[str, str], index: FixtureIndex
) -> None:
    gone = dpip("install", "gone", PIP_INDEX_URL=index.url, **project)
    assert gone.returncode == 1
    assert "dpip: " not in gone.stderr
    index.stop()
    down = dpip("install", "demo", **project)
    assert "dpip: not available offline: a suitable file of demo" in down.stderr
    assert "The upstream index does not answer" not in down.stderr
    assert dpip("run", "--", "sh", "-c", "exit 3", **project).stderr == ""
    dpip("node", "stop")
    assert dpip("node", "start", "--offline", **project).returncode == 0
    offline = dpip("run", "--", "sh", "-c", "exit 3", **project)
    assert offline.returncode == 3
    assert offline.stderr == "dpip: the node works offline: it has only what is stored\n"
    stopped = dpip(
        "run", "--", "sh", "-c", f"{sys.executable} -m dpip node stop; exit 3", **project
    )
    assert "dpip: no node runs on " in stopped.stderr
    assert dpip("run", "--", "true", **project).stderr == ""


@pytest.mark.full
def test_without_a_node_pip_has_the_users_own_settings(
    project: dict[str, str], index: FixtureIndex, tmp_path: Path
) -> None:
    (tmp_path / "file").touch()
    done = dpip(
        "install", "demo", DPIP_HOME=str(tmp_path / "file"), PIP_INDEX_URL=index.url, **project
    )
    assert done.returncode == 0, done.stderr
    lines = [line for line in done.stderr.splitlines() if line.startswith("dpip: ")]
    assert len(lines) == 1
    assert "your own settings" in lines[0]
    assert installed(project)["demo"] == "1.1"


@pytest.mark.full
def test_a_taken_port_does_not_bypass_the_node(
    project: dict[str, str], index: FixtureIndex
) -> None:
    index.add("acme", wheel("acme", "99.0"))
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    project = {**project, "PIP_EXTRA_INDEX_URL": index.url}
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = {"DPIP_PORT": str(taken.getsockname()[1])}
        environ = {**project, **port, "DPIP_INDEX_URL": index.url, "PIP_INDEX_URL": index.url}
        done = dpip("install", "acme", **environ)
        assert done.returncode == 1
        assert "No matching distribution found for acme" in done.stderr
        assert dpip("install", "demo", **environ).returncode == 0
    assert index.count("/simple/acme") == 0


def test_without_a_node_private_names_are_not_installed_from_the_public_index(
    project: dict[str, str], index: FixtureIndex
) -> None:
    index.add("acme", wheel("acme", "99.0"))
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    refused = dpip(
        "install", "acme", PIP_INDEX_URL=index.url, **{**project, "DPIP_HOST": "192.0.2.1"}
    )
    assert refused.returncode != 0
    assert refused.stderr.startswith("error: ")
    assert index.requests == []


def test_local_commands_start_no_node() -> None:
    done = dpip("freeze", VIRTUAL_ENV=sys.prefix)
    direct = subprocess.run(
        [sys.executable, "-m", "pip", "freeze"], capture_output=True, text=True, check=True
    )
    assert done.stdout == direct.stdout
    assert dpip("status").returncode == 6


def test_versions_of_dpip_and_pip() -> None:
    assert dpip("--version").stdout.startswith("dpip ")
    assert dpip("debug", "--help").stdout.strip().startswith("Usage:")
