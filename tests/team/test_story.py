"""A team, with real pip and uv: three laptops and a runner, a bad release, a train, a farewell."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from tests.guard.records import ask, command
from tests.node.nodes import node
from tests.node.uploading import token, upload
from tests.programs import require
from tests.simple.fixture_index import wheel
from tests.simple.public_index import PublicIndex

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]
GOOD, BAD = wheel("demo", "1.0"), wheel("demo", "1.1")
TOOL, IMPOSTOR = wheel("acme-tool", "1.0", requires=["demo"]), wheel("acme-tool", "99.0")
REASON = "demo==1.1 is blocked by the team's node: steals tokens"
PROJECT = """
[project]
name = "shop"
version = "0"
requires-python = ">=3.11"
dependencies = ["acme-tool", "demo==1.0"]

[tool.uv.sources]
acme-tool = { index = "team" }

[[tool.uv.index]]
name = "team"
url = "TEAM/simple/"
explicit = true
"""


class Laptop:
    """A user account with a project. Its tools have no caches."""

    def __init__(self, folder: Path, index: PublicIndex, team: str, **variables: str) -> None:
        self.folder, self.project = folder, folder / "shop"
        self.project.mkdir(parents=True)
        (self.project / "pyproject.toml").write_text(PROJECT.replace("TEAM", team))
        unset = {"PIP_CONFIG_FILE", "XDG_CONFIG_HOME", "VIRTUAL_ENV"}
        self.environ = {name: text for name, text in os.environ.items() if name not in unset} | {
            **index.variables, "HOME": str(folder), "DPIP_HOME": str(folder / "dpip"),
            "PATH": f"{require('uv').parent}{os.pathsep}{os.environ['PATH']}", "DPIP_PORT": "0",
            "PIP_NO_CACHE_DIR": "1", "PIP_RETRIES": "0", "UV_NO_CACHE": "1", "UV_HTTP_RETRIES": "0",
            "UV_PYTHON": sys.executable, **variables,
        }  # fmt: skip

    def run(self, *words: str, fails: bool = False) -> str:
        done = subprocess.run(
            words, cwd=self.project, env=self.environ, text=True, check=False, timeout=300,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        assert bool(done.returncode) == fails, done.stdout
        return done.stdout

    def dpip(self, *words: str, fails: bool = False) -> str:
        return self.run(sys.executable, "-m", "dpip", *words, fails=fails)

    def uv(self, *words: str, fails: bool = False) -> str:
        return self.dpip("run", "--", "uv", *words, fails=fails)

    def lock(self) -> str:
        self.uv("lock")
        return (self.project / "uv.lock").read_text()

    def stop(self) -> None:
        stop = [sys.executable, "-m", "dpip", "node", "stop"]
        subprocess.run(stop, env=self.environ, capture_output=True, check=False)


def test_the_rules_of_a_team_hold_in_the_office_and_on_the_train(tmp_path: Path) -> None:
    with PublicIndex(folder=tmp_path) as index, ExitStack() as stack:
        index.add("demo", GOOD, BAD)
        index.add("acme-tool", IMPOSTOR)
        environ: dict[str, Any] = {**index.variables, "DPIP_PRIVATE_READERS": "192.0.2.0/24"}
        server = stack.enter_context(node(tmp_path / "server", **environ))
        assert upload(server, token(server), TOOL)[0] == 200
        assert "  by ci" in command(server.home, "private", "list")
        assert f"{server.url}/upstream/".encode() in ask(server.url)[1], "a uv.toml for images"
        everybody, own = (command(server.home, "invite", "--json") for _ in range(2))

        def laptop(name: str, **variables: str) -> Laptop:
            made = Laptop(tmp_path / name, index, server.url, **variables)
            stack.callback(made.stop)
            return made

        # Alice also uses plain pip. Carol joins and falls asleep.
        alice, bob, carol = laptop("alice"), laptop("bob"), laptop("carol")
        del alice.environ["DPIP_PORT"]
        assert "pip.conf" in alice.dpip("join", "--no-service", everybody["invitation"])
        bob.dpip("join", "--no-setup", own["invitation"])
        carol.dpip("join", "--no-setup", everybody["invitation"])
        plain_pip = (sys.executable, "-m", "pip", "download")
        assert "demo-1.1" in alice.run(*plain_pip, "acme-tool")
        lock = bob.lock()
        assert f"{server.url}/files/{TOOL.sha256}/{TOOL.filename}" in lock
        assert index._file_url(GOOD) in lock
        assert lock.count("127.0.0.1") == lock.count(server.url)
        assert "1 of 1 projects install offline" in bob.dpip("prefetch")

        command(server.home, "block", "demo==1.1", "--why", "steals tokens")
        assert REASON in carol.dpip("download", "demo==1.1", fails=True)
        assert REASON in bob.uv("pip", "install", "-t", "site", "demo==1.1", fails=True)
        assert f"team: {server.url} (its rules are current)" in alice.dpip("doctor")
        assert "(from versions: 1.0)" in alice.run(*plain_pip, "demo==1.1", fails=True)
        runner = laptop("runner", DPIP_TEAM=everybody["invitation"])
        assert runner.lock() == lock
        runner.dpip("resolve", "-r", "pyproject.toml", "-o", "pylock.toml")
        pylock = (runner.project / "pylock.toml").read_text()
        assert f"{server.url}/files/{TOOL.sha256}/" in pylock
        assert index._file_url(GOOD) in pylock
        assert pylock.count("127.0.0.1") == pylock.count(server.url)

        command(server.home, "private", "token", "rm", own["id"])
        assert upload(server, token(server), wheel("acme-tool", "2.0"))[0] == 200
        output = bob.dpip("download", "acme-tool==2.0", fails=True)
        assert "refuses the invitation" in output

        # Away from the team's node.
        server.stop()
        output = carol.uv("lock", fails=True)
        assert "acme-tool comes only from the team's node" in output
        assert "demo-1.0" in carol.dpip("download", "demo")
        assert "ago still hold" in carol.dpip("doctor", fails=True)

        # On the train, after a restart.
        index.stop()
        bob.stop()
        assert "acme-tool==1.0" in bob.uv("sync", "--locked")
        assert REASON in bob.uv("pip", "install", "demo==1.1", fails=True)
        assert bob.lock() == lock
        assert index.count("/simple/acme") == 0

        alice.dpip("leave")
        assert not (alice.folder / ".config").exists()
        assert "No blocks" in alice.dpip("rules")
