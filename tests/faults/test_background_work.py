"""Failures of background work: none ends another, and none lets a private name out."""

from __future__ import annotations

import contextlib
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.faults.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, dpip, node, node_process
from tests.lib.ports import free_port
from tests.lib.waiting import until
from tests.lib.wheels import wheel

if sys.platform != "win32":
    import resource

pytestmark = pytest.mark.process

PRIVATE = "acme-tool"


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    """An upstream where a stranger has taken the private name."""
    with FixtureIndex() as running:
        running.add(PRIVATE, wheel(PRIVATE, "99.0"))
        running.add("demo", wheel("demo", "1.0"))
        yield running


def route_to_private(home: Path) -> None:
    done = dpip("rules", "route", "set", PRIVATE, "private", DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr


def rubbish(path: Path) -> None:
    for part in path.parent.glob(path.name + "*"):
        part.unlink()
    path.write_bytes(b"this is no database\n" * 1000)


def too_new(path: Path) -> None:
    with closing(sqlite3.connect(path)) as database:
        database.execute("PRAGMA user_version=9999")


@pytest.mark.parametrize("damage", [rubbish, too_new])
@pytest.mark.parametrize("file", ["koi.sqlite3", "ledger.sqlite3"])
def test_damaged_database_leaks_no_private_name(
    tmp_path: Path, index: FixtureIndex, file: str, damage: Callable[[Path], None]
) -> None:
    home = tmp_path / "home"
    with node(home, "--offline"):
        until((home / "koi" / file).exists)
    damage(home / "koi" / file)
    started = dpip("node", "start", "--home", str(home), "--port", "0", "--index-url", index.url)
    if started.returncode:
        assert file in started.stderr
        return
    url = started.stdout.split()[1]

    def is_known() -> bool:
        """Return whether the node works all the same, or names the file to its owner alone."""
        status, said = ask(f"{url}/readyz")
        assert str(home) not in str(said)
        shown = dpip("status", "--home", str(home)).stdout
        return status == 200 or ("background" in str(said) and file in shown)

    try:
        route_to_private(home)
        assert ask(f"{url}/simple/{PRIVATE}/")[0] == 401
        assert index.count(f"/simple/{PRIVATE}") == 0
        assert ask(f"{url}/simple/demo/")[0] == 200
        until(is_known)
    finally:
        dpip("node", "stop", "--home", str(home))


@contextlib.contextmanager
def without_descriptors(running: NodeProcess) -> Iterator[None]:
    """Let a node open nothing more for a while."""
    process = running.process.pid
    allowed = resource.prlimit(process, resource.RLIMIT_NOFILE)
    resource.prlimit(process, resource.RLIMIT_NOFILE, (6, allowed[1]))
    try:
        yield
    finally:
        resource.prlimit(process, resource.RLIMIT_NOFILE, allowed)


def test_a_route_is_obeyed_without_a_free_file_descriptor(
    tmp_path: Path, index: FixtureIndex
) -> None:
    with (
        node_process(tmp_path / "home", "--index-url", index.url) as running,
        closing(HTTPConnection(urlsplit(running.url).netloc, timeout=20)) as client,
    ):

        def ask_on(path: str) -> tuple[int, bytes]:
            client.request("GET", path)
            answer = client.getresponse()
            return answer.status, answer.read()

        assert ask_on("/readyz")[0] == 200
        route_to_private(running.home)
        with without_descriptors(running):
            assert ask_on(f"/simple/{PRIVATE}/")[0] == 404
            until(lambda: b'"background"' in ask_on("/readyz")[1])
        assert index.count(f"/simple/{PRIVATE}") == 0
        until(lambda: ask(f"{running.url}/readyz")[1]["status"] == "ok")


@pytest.mark.full
def test_a_long_time_without_file_descriptors(tmp_path: Path, index: FixtureIndex) -> None:
    with node_process(tmp_path / "home", "--index-url", index.url) as running:
        time.sleep(2)
        with without_descriptors(running):
            time.sleep(24)
        route_to_private(running.home)
        assert ask(f"{running.simple}{PRIVATE}/")[0] == 404
        assert index.count(f"/simple/{PRIVATE}") == 0
        until(lambda: ask(f"{running.url}/readyz")[1]["status"] == "ok")


def test_https_that_cannot_start_ends_nothing_else(tmp_path: Path, index: FixtureIndex) -> None:
    with node(
        tmp_path / "home",
        "--index-url",
        index.url,
        DPIP_TLS_FILES=str(tmp_path / "missing.pem"),
    ) as running:
        until(lambda: "HTTPS" in str(ask(f"{running.url}/readyz")[1]))
        route_to_private(running.home)
        assert ask(f"{running.simple}{PRIVATE}/")[0] == 404
        assert ask(f"{running.simple}demo/")[0] == 200
        assert index.count(f"/simple/{PRIVATE}") == 0


def test_an_ipfs_daemon_that_does_not_answer_is_reported(tmp_path: Path) -> None:
    address = f"http://ann:s3cret@127.0.0.1:{free_port()}"
    home = tmp_path / "home"
    with node(home, "--offline", DPIP_KUBO=address) as running:
        running.schedule_tasks("IPFS daemon")
        until(lambda: "IPFS daemon" in str(ask(f"{running.url}/readyz")[1]))
        shown = dpip("status", "--home", str(home)).stdout
        assert "cannot reach Kubo" in shown
        assert "setting kubo" in shown
        assert "s3cret" not in shown + (home / "node.log").read_text()
        assert 'dpip_background_task_up{task="IPFS daemon"} 0.0' in str(
            ask(f"{running.url}/metrics")[1]
        )
