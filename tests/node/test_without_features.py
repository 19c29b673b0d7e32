"""The core alone is a working cache: these nodes run in a process that cannot import a feature."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, dpip_process
from tests.lib.programs import require
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

BARE_NODE = """
import sys

sys.modules["dpip.features"] = sys.modules["dpip.compose"] = None  # importing them fails
sys.modules["psycopg"] = None

from dpip import settings
from dpip.node.admin.settings import Launch
from dpip.node.core import NodeCore
from dpip.node.index.default_indexes import DefaultIndexes
from dpip.node.extensions import CacheExtensions, ServerExtensions
from dpip.node.foundation import Foundation
from dpip.node.index.index import Index
from dpip.node.lifecycle import Node
from dpip.node.run import run
from dpip.store.stores import Stores


def build(config, launch):
    foundation = Foundation(config, Stores(config.home))
    index = Index(foundation)
    core = NodeCore(foundation, index, DefaultIndexes(foundation, index), CacheExtensions())
    return Node(core, ServerExtensions(), launch)


flags = {"home": sys.argv[1], "index_url": sys.argv[2], "port": 0}
run(settings.load(flags), Launch(flags), build, lambda: False)
"""


@contextlib.contextmanager
def bare_node(home: Path, index: FixtureIndex) -> Iterator[str]:
    """Run a node without features, and yield the URL of its index."""
    command = [sys.executable, "-c", BARE_NODE, str(home), index.url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            ready, url = process.stdout.readline().split()
            assert ready == "ready"
            yield f"{url}/simple/"
        finally:
            process.terminate()


def pip_install(name: str, index_url: str, target: Path) -> list[str]:
    return [
        str(require("pip")),
        *("install", "--no-cache-dir", "--retries=0", "--index-url", index_url),
        *("--target", str(target), name),
    ]


def installed(target: Path) -> list[str]:
    return sorted(path.name for path in target.glob("*.dist-info"))


@pytest.mark.full
def test_pip_installs_through_it_also_when_the_index_is_down(tmp_path: Path) -> None:
    with FixtureIndex() as index, bare_node(tmp_path / "home", index) as url:
        index.add("lamp", wheel("lamp", "1.0"))
        subprocess.run(pip_install("lamp", url, tmp_path / "first"), check=True)
        index.switches.status = 503
        subprocess.run(pip_install("lamp", url, tmp_path / "second"), check=True)
    assert installed(tmp_path / "first") == installed(tmp_path / "second") == ["lamp-1.0.dist-info"]


def test_it_relays_the_requests_of_a_command(tmp_path: Path) -> None:
    home = tmp_path / "home"
    with FixtureIndex() as index, bare_node(home, index):
        index.add("lamp", wheel("lamp", "1.0"))
        command = pip_install("lamp", index.url, tmp_path / "target")
        done = dpip_process("run", "--", *command, DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    assert installed(tmp_path / "target") == ["lamp-1.0.dist-info"]
    assert [path.name for path in home.rglob("*.whl")] == ["lamp-1.0-py3-none-any.whl"]


def test_a_private_name_stays_private_without_its_feature(tmp_path: Path) -> None:
    home = tmp_path / "home"
    assert dpip("rules", "route", "set", "lamp", "private", DPIP_HOME=str(home)).returncode == 0
    with FixtureIndex() as index, bare_node(home, index) as url:
        index.add("lamp", wheel("lamp", "6.6"))
        command = pip_install("lamp", url, tmp_path / "target")
        assert subprocess.run([*command, "--no-input"], check=False).returncode == 1
        assert not [request for request in index.requests if "lamp" in str(request)]


def test_the_home_of_one_of_several_servers_is_refused_without_that_feature(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('database_url = "postgresql://127.0.0.1:1/team"\n')
    command = [sys.executable, "-c", BARE_NODE, str(tmp_path), "http://127.0.0.1:1/simple/"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode
    assert "built without that feature" in done.stderr
    assert not (tmp_path / "state.db").exists()
