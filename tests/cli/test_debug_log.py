"""The debug log of commands, as a user gets it. `test_debug_format.py` has more about secrets."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.base.system.processes import HAS_PROC
from dpip.cli.verbosity import verbosity_in

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.lib.nodes import Done

pytestmark = pytest.mark.process

WHEEL = "lamp-1.0-py3-none-any.whl"
WITH_PLANTED_FAULT = """
from dpip.__main__ import entry
from dpip.features.install import fast_path

def planted_fault(*_):
    raise ValueError("the password is " + "swordfish")

fast_path.installation_order = planted_fault
entry()
"""


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        yield index


@pytest.fixture
def with_node(index: FixtureIndex, tmp_path: Path) -> Iterator[None]:
    with node(tmp_path / "home", "--index-url", index.url):
        yield


def log_of(done: Done) -> str:
    return "\n".join(re.findall(r"(?m)^debug \[[\d.]+\] (.*)", done.stderr))


@pytest.mark.usefixtures("with_node")
def test_an_install_shows_requests_files_and_caches(index: FixtureIndex) -> None:
    cold = log_of(dpip("install", "-vv", "-i", index.url, "--target", "a", "lamp"))
    warm = log_of(dpip("install", "-vv", "-i", index.url, "--target", "b", "lamp"))

    asked = re.escape(f"(the node has asked {index.origin} directly)")
    assert re.search(rf"GET {index.url}lamp/ through the node: 200 in [\d.]+ s {asked}", cold)
    assert re.search(rf"/{WHEEL} through the node: 200 in [\d.]+ s {asked}", cold)
    assert re.search(rf"/{WHEEL} through the node: 206 .*the node has asked no index", warm)
    assert f"chose {WHEEL} from {index.origin}/packages/{WHEEL}" in cold
    for cache in ("page", "metadata", "prepared wheel"):
        assert f"{cache} cache: miss for lamp" in cold
        assert f"{cache} cache: hit for lamp" in warm
    assert "used the fast path" in warm


@pytest.mark.full
@pytest.mark.usefixtures("with_node")
def test_a_fallback_to_pip_shows_where_it_came_from(index: FixtureIndex) -> None:
    argv = [sys.executable, "-c", WITH_PLANTED_FAULT, "install", "-vv", "--target", "a"]
    done = subprocess.run(
        [*argv, "-i", index.url, "lamp"], capture_output=True, text=True, check=True
    )

    log = log_of(done)
    assert "using pip: ValueError" in log
    assert re.search(r'fast_path.py", line \d+, in _place_trees\n.* in planted_fault\n', log)
    assert "swordfish" not in done.stderr
    # pip's own requests pass the proxy.
    assert f"GET {index.url}lamp/ through the node" in log.partition("using pip")[2]


def test_a_member_sees_that_the_team_server_was_asked(index: FixtureIndex, tmp_path: Path) -> None:
    Path("requirements.txt").write_text(f"--index-url {index.url}\nlamp\n")
    with node(tmp_path / "server", "--index-url", index.url) as server:
        invitation = str(command(server.home, "invite", "--json")["invitation"])
        with node(tmp_path / "home", "--index-url", index.url, DPIP_TEAM=invitation):
            cold = log_of(dpip("prefetch", "-vv"))
            warm = log_of(dpip("prefetch", "-vv"))

    assert re.search(rf"/{WHEEL} through the node: .* asked the team server {server.url} ", cold)
    assert f"node cache: miss for {WHEEL}" in cold
    assert f"node cache: hit for {WHEEL}" in warm


def test_a_slow_index_shows_in_the_duration(index: FixtureIndex) -> None:
    index.switches.delay = 0.2
    done = dpip("resolve", "-vv", "-i", index.url, "lamp")

    request = re.search(rf"GET {index.url}lamp/ directly: 200 in ([\d.]+) s", log_of(done))
    assert request
    assert float(request[1]) >= 0.2
    assert f"chose {WHEEL}" in log_of(done)
    assert "debug" not in done.stdout


def test_a_proxy_is_named_and_no_secret_is(index: FixtureIndex) -> None:
    """The fixture stands in for the proxy, and knows no such project."""
    proxy = index.origin.replace("://", "://me:proxy-pass@")
    url = "http://me:index-pass@index.invalid/path-token/simple/"
    log = log_of(
        dpip("resolve", "-vv", "--proxy", proxy, "-i", url, "lamp", NO_PROXY="", no_proxy="")
    )

    assert f"GET http://index.invalid/***/simple/lamp/ through the proxy {index.origin}: 404" in log
    assert not re.search("proxy-pass|index-pass|path-token", log)


@pytest.mark.usefixtures("index")
def test_an_error_shows_its_hidden_cause_and_stays_json() -> None:
    invitation = f"http://{'0' * 64}:dpip-{'t' * 43}@127.0.0.1:9"
    done = dpip("join", "-vv", invitation)
    assert re.search(r"http://127.0.0.1:9/\S* directly: ConnectionRefusedError in", log_of(done))
    assert "the command has failed\n  Traceback" in log_of(done)
    assert "  ConnectionRefusedError\n  which led to:" in log_of(done)
    assert "t" * 43 not in done.stderr

    done = dpip("resolve", "-vv", "--json", "-r", "missing.txt")
    assert log_of(done).endswith("UsageError")
    assert "missing.txt" in json.loads(done.stderr.splitlines()[-1])["message"]


@pytest.mark.skipif(not HAS_PROC, reason="only there does the proxy outlive its command")
@pytest.mark.usefixtures("with_node")
def test_a_proxy_that_stays_does_not_keep_the_log_open(index: FixtureIndex) -> None:
    """`dpip` returns only when standard error is closed, and the server waits for that."""
    os.mkfifo("end")
    fetch = f"import urllib.request as r; r.urlopen('{index.url}lamp/')"
    script = f'"{sys.executable}" -c "{fetch}"; cat end >/dev/null 2>&1 &'
    try:
        done = dpip("run", "-vv", "--", "sh", "-c", script)
    finally:
        Path("end").write_text("")
    assert re.search(rf"GET {index.url}lamp/ [a-z ]+: 200 in", log_of(done))


@pytest.mark.usefixtures("index")
def test_what_turns_the_log_on() -> None:
    assert not dpip("config", "get", "port").stderr
    assert not dpip("config", "get", "port", "-v").stderr
    assert log_of(dpip("config", "get", "port", "-vv"))
    assert log_of(dpip("config", "-vv", "get", "port"))
    assert log_of(dpip("config", "get", "port", DPIP_LOG_LEVEL="debug"))
    assert not dpip("config", "get", "port").stderr

    dpip("config", "set", "log_level", "debug")
    assert log_of(dpip("config", "get", "port"))
    assert not dpip("config", "get", "port", DPIP_LOG_LEVEL="info").stderr
    assert not log_of(dpip("status", "--json"))
    assert not log_of(dpip("resolve", "-q", "-r", "missing.txt"))


@pytest.mark.parametrize(
    ("arguments", "verbosity"),
    [("-vv", 2), ("-v install --verbose", 2), ("-Uvvv", 3), ("-vv -q", 1), ("-rvv -- -vv", 0)],
)
def test_verbosity_is_counted_as_by_pip(arguments: str, verbosity: int) -> None:
    assert verbosity_in(arguments.split()) == verbosity
