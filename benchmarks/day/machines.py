"""The indexes, and a user's machine for each way to use a node. Each is made by dpip's commands."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import sqlite3
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from benchmarks.runs import DPIP, RECORDING, StartedNode
from benchmarks.solver import PEERS

from dpip.base.pip.indexes import public_index
from dpip.ipc.certificates import certificate_for, trusted

if TYPE_CHECKING:
    from collections.abc import Iterator

    from benchmarks.day.commands import Command

INDEXES = {"no validators": ("15", ""), "like PyPI": ("30", "pypi")}
"""The round trip in milliseconds, and the kind as in `recorded_index.py`."""
LIVE = "live"
"""PyPI itself, which is for a few rows at a time."""
PLAIN = "plain"
WAYS = ("run", "setup", "member", "server", "first run", "job")
FROM_NOTHING = frozenset({"first run", "job"})
"""In these ways, the command has to start a node. A job also has to join its team first."""
MAX_AGE = 600
"""Seconds for which PyPI lets caches use a page."""
_REQUESTS = re.compile(r'_seconds_count\{route="(?:simple|files|upstream)"\} (\S+)')
_OWN_VARIABLES = ("PIP_", "UV_", "DPIP_", "POETRY_", "PDM_", "PYTHON", "XDG_", "VIRTUAL_ENV")


class Usage(NamedTuple):
    seconds: float
    processor: float
    """Seconds of the command and of the nodes on its machine."""
    of_nodes: float
    """Processor seconds of all nodes, including a server."""
    requests: int
    """For pages and files, to the node that the command asks."""


@contextlib.contextmanager
def index_variables(name: str, *, has_expired: bool) -> Iterator[dict[str, str]]:
    """Yield the variables with which all programs take a recorded index for PyPI.

    With `has_expired`, the pages in the caches of tools are never fresh.
    """
    if name == LIVE:
        yield {}
        return
    round_trip, kind = INDEXES[name]
    max_age = MAX_AGE if kind and not has_expired else 0
    with tempfile.TemporaryDirectory(prefix="dpip-bench-") as made:
        public, bundle = public_index(), Path(made, "trusted.pem")
        certificate = certificate_for([urlsplit(public.url).netloc, public.files], Path(made))
        bundle.write_bytes(trusted("", certificate))
        argv = [sys.executable, "-m", "benchmarks.recorded_index", str(RECORDING / "pypi")]
        argv += [str(certificate), round_trip, "0", str(max_age), kind, "proxy"]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            assert server.stdout is not None
            proxy = server.stdout.readline().decode().strip()
            bundles = "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"
            yield {
                **dict.fromkeys(bundles, str(bundle)),
                **dict.fromkeys(("HTTPS_PROXY", "https_proxy"), proxy),
                **dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1,localhost"),
            }


class Machine:
    """A home directory whose tools use a node in one of the `WAYS`, or none. Close it after use.

    Its node has the port `ports[0]`, and its server `ports[1]`. Lock files and caches name them.
    """

    def __init__(self, way: str, index: dict[str, str], ports: tuple[int, int]) -> None:
        self.way = way
        self.index_url: str | None = None
        """What its tools name in the place of PyPI."""
        self._stack = contextlib.ExitStack()
        self._folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
        self._ports = ports
        self._home, self._server_home = self._folder / "node", self._folder / "server"
        programs = [str(PEERS / tool / "bin") for tool in ("uv", "poetry", "pdm")]
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(_OWN_VARIABLES)}
        self._environ = {
            **inherited,
            **index,
            "HOME": str(self._folder),
            "PATH": os.pathsep.join([str(Path(DPIP).parent), *programs, os.defpath]),
            "DPIP_HOME": str(self._home),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "UV_PYTHON_DOWNLOADS": "never",
            "POETRY_KEYRING_ENABLED": "false",
            "PDM_CHECK_UPDATE": "false",
        }

    def set_up(self) -> None:
        """Do what a user does once."""
        if self.way in {"member", "server", "job"}:
            self._start(self._server_home, self._ports[1])
        if self.way in {"run", "setup", "member"}:
            self._start(self._home, self._ports[0])
        match self.way:
            case "setup":
                self._dpip("setup", "--no-service")
                self._open_new_shell()
            case "member":
                self._dpip("join", "--no-service", self._invitation())
                self._open_new_shell()
            case "job":
                self._environ |= {"DPIP_TEAM": self._invitation(), "CI": "true"}
            case "server":
                self.index_url = f"http://127.0.0.1:{self._ports[1]}/simple/"
                variables = "UV_DEFAULT_INDEX", "PIP_INDEX_URL", "PDM_PYPI_URL"
                self._environ |= dict.fromkeys(variables, self.index_url)
                self._environ["PIP_TRUSTED_HOST"] = "127.0.0.1"

    def close(self) -> None:
        """Stop the nodes, and delete all files."""
        for node in self._nodes():
            self._dpip("node", "stop", "--home", node.home)
        self._stack.close()

    def expire_pages(self) -> None:
        """Make the pages of the nodes an hour older."""
        for node in self._nodes():
            with contextlib.closing(sqlite3.connect(Path(node.home, "cache.db"))) as database:
                database.execute("UPDATE projects SET confirmed_at = confirmed_at - 3600")
                database.commit()

    def run(self, command: Command, folder: Path, cache: Path) -> Usage:
        """Run a command in a project's folder, once the nodes are idle."""
        for node in self._nodes():
            node.wait_until_idle()
        environ = self._environ | {
            "VIRTUAL_ENV": str(folder / ".venv"),
            **{f"{tool}_CACHE_DIR": str(cache / tool) for tool in ("UV", "PIP", "POETRY", "PDM")},
        }
        line = self._line(command)
        if self.way not in FROM_NOTHING:
            return self._measure(line, folder, environ)
        with tempfile.TemporaryDirectory(dir=self._folder) as runner:
            self._home = Path(runner, "node")
            environ |= {"HOME": runner, "DPIP_HOME": str(self._home)}
            if self.way == "job":
                line = f"dpip join && {line}"
            else:
                environ["DPIP_PORT"] = str(self._ports[0])
            try:
                return self._measure(line, folder, environ)
            finally:
                self._dpip("node", "stop", "--home", str(self._home))

    def _line(self, command: Command) -> str:
        if self.way == PLAIN:
            return command.plain or command.line
        is_set_up = self.way in {"setup", "member"} and not command.needs_dpip_run
        is_wrapped = not is_set_up and self.way != "server"
        return f"dpip run -- {command.line}" if is_wrapped and not command.plain else command.line

    def _measure(self, line: str, folder: Path, environ: dict[str, str]) -> Usage:
        before = {node: (_requests(node), node.processor()) for node in self._nodes()}
        with tempfile.TemporaryFile() as log:
            began = time.perf_counter()
            process = subprocess.Popen(
                ["sh", "-c", line], stdout=log, stderr=log, env=environ, cwd=folder
            )
            _, process.returncode, used = os.wait4(process.pid, 0)
            seconds = time.perf_counter() - began
            if process.returncode:
                log.seek(0)
                raise SystemExit(f"`{line}` has failed ({self.way}):\n{log.read().decode()}")
        nodes = self._nodes()
        spent = {node.home: node.processor() - before.get(node, (0, 0))[1] for node in nodes}
        requests = _requests(nodes[0]) - before.get(nodes[0], (0, 0))[0] if nodes else 0
        processor = used.ru_utime + used.ru_stime + spent.get(str(self._home), 0)
        return Usage(seconds, processor, sum(spent.values()), requests)

    def _nodes(self) -> list[StartedNode]:
        """Return the running nodes, first the one that tools ask."""
        nodes = []
        for home in (self._home, self._server_home):
            with contextlib.suppress(FileNotFoundError):
                record = json.loads((home / "node.json").read_text())
                nodes.append(StartedNode(record["url"], str(home), record["pid"]))
        return nodes

    def _start(self, home: Path, port: int) -> None:
        home.mkdir(mode=0o700)
        (home / "config.toml").write_text(f"port = {port}\n")
        self._dpip("node", "start", "--home", str(home))

    def _invitation(self) -> str:
        url = f"http://127.0.0.1:{self._ports[1]}"
        return self._dpip("invite", "ann", "--url", url, "--home", str(self._server_home)).strip()

    def _open_new_shell(self) -> None:
        line = f". {shlex.quote(str(self._folder / '.profile'))} && env -0"
        output = subprocess.check_output(["sh", "-c", line], env=self._environ, text=True)
        self._environ = dict(entry.split("=", 1) for entry in output.split("\0") if entry)

    def _dpip(self, *arguments: str) -> str:
        done = subprocess.run(
            [DPIP, *arguments], env=self._environ, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise SystemExit(f"`dpip {arguments[0]}` has failed:\n{done.stderr}")
        return done.stdout


def _requests(node: StartedNode) -> int:
    with urllib.request.urlopen(f"{node.url}/metrics") as response:
        return int(sum(map(float, _REQUESTS.findall(response.read().decode()))))
