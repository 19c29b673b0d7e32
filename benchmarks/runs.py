"""Runs package tools against an index, with and without a node, and measures them. Linux only."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import time
import tomllib
import urllib.request
import venv
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from benchmarks import servers
from benchmarks.projects import APPLICATIONS, FOR_LOCKS, PROJECTS, write_requirements
from benchmarks.solver import PEERS
from tests.features.install.sides import whole_python

from dpip.base.pip.indexes import pip_indexes
from dpip.client.setup.setup import uv_values, uv_variables
from dpip.ipc.certificates import certificate_for, trusted
from dpip.settings import load

if TYPE_CHECKING:
    from collections.abc import Iterator

DPIP = str(Path(sys.executable).parent / "dpip")
UV = str(PEERS / "uv" / "bin" / "uv")
RECORDING = Path.home() / ".cache" / "dpip-bench"
WHOLE_PYTHON = "whole Python"
PIP_CONF = "pip.conf"
UPGRADE = "upgrade"
"""Situations, which may follow the name of a tool, as in `pip install # upgrade`."""
NAME_SERVER = """
import _socket, _thread, time
pending, real = set(), _socket.getaddrinfo
def getaddrinfo(host, *rest):
    if host in ("localhost", b"localhost"):
        pending.add(_thread.get_ident())
        time.sleep(5 if len(pending) > 10 else 0.005)
        pending.discard(_thread.get_ident())
    return real(host, *rest)
_socket.getaddrinfo = getaddrinfo
"""
"""A name server that drops look-ups in a burst, for Python's `socket`. uv is not affected."""
_RUNS_HERE = re.compile(rf"(-any|manylinux.*_{os.uname().machine})\.whl$")


class Usage(NamedTuple):
    seconds: float
    processor: float
    """Seconds of all processes. The node counts until the command has ended."""
    megabytes: float
    result: frozenset[str] | None
    """The pins, or the files that were downloaded or installed. None if the command failed."""
    errors: tuple[str, ...] = ()
    """The lines in which pip says why it has failed."""


class StartedNode(NamedTuple):
    url: str
    home: str
    pid: int

    def processor(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def peak_megabytes(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    def wait_until_idle(self) -> None:
        before = -1.0
        while (now := self.processor()) - before > 0.02:
            before = now
            time.sleep(0.7)


class Bench:
    """Runs commands against one index. `clones` keeps the repositories of public projects."""

    def __init__(self, index: str, folder: Path, certificates: Path, clones: Path) -> None:
        self.index = index
        self._folder = folder
        self._clones = clones
        own = ("PIP_", "UV_", "DPIP_", "SSL_", "PYTHON")
        self.environ = {k: v for k, v in os.environ.items() if not k.startswith(own)} | {
            **dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), str(certificates)),
            "CURL_CA_BUNDLE": str(certificates),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_INDEX_URL": index,
            "DPIP_INDEX_URL": index,
            "UV_NO_CONFIG": "1",
            "UV_PYTHON_DOWNLOADS": "never",
        }
        # Only where it is needed: with this variable, dpip has to ask a Python whether it has pip.
        if (folder / "sitecustomize.py").exists():
            self.environ["PYTHONPATH"] = str(folder)

    def requirements(self, cases: str) -> Iterator[Path]:
        """Yield a file for each of these names of projects or paths, separated by commas."""
        for case in filter(None, cases.split(",")):
            path = self._folder / f"{case}.in"
            try:
                if listed := (APPLICATIONS | FOR_LOCKS).get(case):
                    path.write_text("\n".join(listed.split()))
                elif case in PROJECTS:
                    write_requirements(PROJECTS[case], self._clones, path)
            except subprocess.SubprocessError:
                print(f"{case}: skipped, because {PROJECTS[case].repository} cannot be read\n")
            else:
                yield path if path.exists() else Path(case).resolve(strict=True)

    def run(
        self, tool: str, requirements: Path, node: StartedNode | None = None, cache: str = "cache"
    ) -> Usage:
        """Run a tool in a new environment. Its cache is empty, unless it has an absolute path."""
        name = tool
        tool, _, situation = name.partition(" # ")
        wanted = self.pins(requirements, days_ago=0) if situation == UPGRADE else requirements
        argv = [*self._command(tool, wanted, node), "-q", "--cache-dir", cache]
        with tempfile.TemporaryDirectory(dir=self._folder) as empty:
            environ = self.environ | {"DPIP_HOME": node.home if node else empty}
            self._create_environment(Path(empty, "venv"), situation, requirements, environ)
            if "uv sync" in tool:
                environ["UV_PROJECT_ENVIRONMENT"] = environ["VIRTUAL_ENV"]
                shutil.copytree(self._locked(requirements), empty, dirs_exist_ok=True)
            if tool == "uv sync after setup" and node:
                indexes = uv_values(node.url, "user", {})["index"]
                Path(empty, "uv.toml").write_text(f"index = {indexes}\n")
                environ["UV_CONFIG_FILE"] = str(Path(empty, "uv.toml"))
                environ |= uv_variables(node.url, {})
            before, started = node.processor() if node else 0, time.perf_counter()
            with Path(empty, "log").open("wb") as log:
                process = subprocess.Popen(argv, stdout=log, stderr=log, env=environ, cwd=empty)
            _, process.returncode, used = os.wait4(process.pid, 0)
            seconds = time.perf_counter() - started
            of_node = node.processor() - before if node else 0
            result = None if process.returncode else _result(Path(empty))
            error = Path(empty, "log").read_text() if process.returncode else ""
        processor, megabytes = used.ru_utime + used.ru_stime, used.ru_maxrss / 1024
        print(
            f"{requirements.stem}: {name}: {seconds:.2f} s, {processor:.2f} s processor,"
            f" {megabytes:.0f} MB{f', node {of_node:.2f} s' if node else ''}",
            *error[:300].split(),
            file=sys.stderr,
        )
        errors = tuple(line for line in error.splitlines() if line.startswith("ERROR: "))
        return Usage(seconds, processor + of_node, megabytes, result, errors)

    def _create_environment(
        self, path: Path, situation: str, requirements: Path, environ: dict[str, str]
    ) -> None:
        """Create the environment for a situation, and change `environ` so that tools use it."""
        python = path / "bin" / "python"
        if situation == WHOLE_PYTHON:
            whole_python(path)
            (path / "bin/pip").write_text(f"#!{python}\nimport pip\nraise SystemExit(pip.main())\n")
            (path / "bin/pip").chmod(0o755)
            environ |= {"PATH": f"{python.parent}:{environ['PATH']}", "UV_PYTHON": str(python)}
            for variable in ("VIRTUAL_ENV", "CONDA_PREFIX"):
                environ.pop(variable, None)
        else:
            venv.create(path, symlinks=True)
            environ["VIRTUAL_ENV"] = str(path)
        add_pip(path)
        if situation == PIP_CONF:
            config = path.with_name("pip.conf")
            config.write_text(f"[global]\nindex-url = {environ.pop('PIP_INDEX_URL')}\n")
            environ["PIP_CONFIG_FILE"] = str(config)
        elif situation == UPGRADE:
            # pip installs the old versions from a folder, so that a cold node stays cold.
            old = self._downloaded(self.pins(requirements, days_ago=183))
            argv = [
                str(python),
                "-m",
                "pip",
                "install",
                "-q",
                "--no-deps",
                *map(str, old.iterdir()),
            ]
            subprocess.run(argv, env=self.environ, check=True)

    def pins(self, requirements: Path, *, days_ago: int) -> Path:
        """Return a file that pins the versions which were the newest some days ago."""
        path = self._folder / f"{requirements.stem}-{days_ago}.txt"
        if not path.exists():
            day = time.strftime("%Y-%m-%d", time.gmtime(time.time() - days_ago * 86400))
            argv = [UV, "pip", "compile", "-q", "--no-cache", "--default-index", self.index]
            argv += ["--python", sys.executable, "--exclude-newer", day, "-o", str(path)]
            subprocess.run([*argv, str(requirements)], env=self.environ, check=True)
        return path

    def _command(self, tool: str, requirements: Path, node: StartedNode | None) -> tuple[str, ...]:
        index = ("--index-url", f"{node.url}/simple/" if node else self.index)
        project, file = PROJECTS.get(requirements.stem), str(requirements)
        python = ("--python-version", project.python) if project else ()
        # Otherwise uv spends seconds on looking for that version of Python.
        uv = ("--python", sys.executable, *index)
        # With a node, the command's home is that of the node.
        source = () if node else index
        sync = (UV, "sync", "--frozen", "--inexact", "--default-index", self.index)
        choose = ("--dry-run", "--ignore-installed", "--report", "report", "-r", file)
        if tool.endswith("from a folder"):
            folder = self._downloaded(requirements)
            local = ("--no-index", "--find-links", str(folder), "-r", file)
            return {
                "uv": (UV, "pip", "install", "--no-deps", *map(str, folder.iterdir())),
                "pip": ("venv/bin/python", "-m", "pip", "download", "-d", "to", *local),
                "dpip": (DPIP, "install", *local),
            }[tool.split(maxsplit=1)[0]]
        return {
            "dpip resolve": (DPIP, "resolve", *python, *source, "-o", "pins", "-r", file),
            "uv pip compile": (UV, "pip", "compile", *python, *uv, "-o", "pins", file),
            "uv sync": sync,
            "uv sync after setup": sync,
            # The lock file is read, but has no package in that group.
            "uv sync --only-dev": (*sync, "--only-dev"),
            "dpip run uv sync --only-dev": (DPIP, "run", "--", *sync, "--only-dev"),
            "dpip run uv sync": (DPIP, "run", "--", *sync),
            "pip download": ("venv/bin/python", "-m", "pip", "download", "-d", "to", "-r", file),
            "dpip download": (DPIP, "download", "-d", "to", "-r", file),
            "pip install": ("venv/bin/python", "-m", "pip", "install", "-r", file),
            "dpip install": (DPIP, "install", "-r", file),
            "uv pip install": (UV, "pip", "install", "--default-index", self.index, "-r", file),
            "uv pip install --compile-bytecode": (
                *(UV, "pip", "install", "--compile-bytecode"),
                *("--default-index", self.index, "-r", file),
            ),
            "dpip install --use-pip": (DPIP, "install", "--use-pip", "-r", file),
            "pip install --dry-run": ("venv/bin/python", "-m", "pip", "install", *choose),
            "dpip install --dry-run": (DPIP, "install", *choose),
        }[tool]

    def _downloaded(self, requirements: Path) -> Path:
        """Return a folder with the files that pip chooses for these requirements."""
        folder = self._folder / f"{requirements.stem}.files"
        if not folder.exists():
            argv = ["download", "-q", "--no-cache-dir", "-d", str(folder), "-r", str(requirements)]
            subprocess.run([sys.executable, "-m", "pip", *argv], env=self.environ, check=True)
        return folder

    def _locked(self, requirements: Path) -> Path:
        """Return the folder of a project with these requirements and a uv.lock."""
        folder = self._folder / f"{requirements.stem}.project"
        if not folder.exists():
            folder.mkdir()
            lines = [line for line in requirements.read_text().splitlines() if line[:1].isalnum()]
            (folder / "pyproject.toml").write_text(
                f'[project]\nname = "bench"\nversion = "1"\ndependencies = {json.dumps(lines)}\n'
                f'requires-python = "=={sysconfig.get_python_version()}.*"\n'
            )
            argv = [UV, "lock", "-q", "--no-cache", "--default-index", self.index]
            subprocess.run([*argv, "-p", sys.executable], env=self.environ, cwd=folder, check=False)
        return folder

    def settle(self, node: StartedNode) -> None:
        """Let a node finish what it does after an install. The status waits for its alarms."""
        environ = self.environ | {"DPIP_HOME": node.home}
        subprocess.run([DPIP, "status"], env=environ, capture_output=True, check=True)
        node.wait_until_idle()

    @contextlib.contextmanager
    def nginx(self, program: str, requirements: Path) -> Iterator[StartedNode]:
        """Serve the locked wheels as plain files, at the paths where uv asks a node for them."""
        lock = tomllib.loads((self._locked(requirements) / "uv.lock").read_text())
        urls = [wheel["url"] for package in lock["package"] for wheel in package.get("wheels", ())]
        with tempfile.TemporaryDirectory() as made:
            root = Path(made)
            root.chmod(0o755)  # workers of nginx may run as nobody
            for url in filter(_RUNS_HERE.search, urls):
                path = root / "upstream" / url.partition("//")[2]
                path.parent.mkdir(parents=True, exist_ok=True)
                urllib.request.urlretrieve(url, path)
            with servers.nginx(Path(program), root, root / "nginx") as url:
                yield StartedNode(url, made, int((root / "nginx" / "nginx.pid").read_text()))

    @contextlib.contextmanager
    def node(self, program: str = DPIP) -> Iterator[StartedNode]:
        with tempfile.TemporaryDirectory(dir=self._folder) as home:
            argv = [program, "node", "run", "--port", "0", "--home", home]
            argv += ["--index-url", self.index]
            environ = self.environ | {"DPIP_LOG_LEVEL": "error"}
            with subprocess.Popen(
                argv, stdout=subprocess.PIPE, text=True, env=environ, process_group=0
            ) as process:
                assert process.stdout is not None
                try:
                    yield StartedNode(process.stdout.readline().split()[1], home, process.pid)
                finally:
                    # With its maintenance worker, which writes to the home.
                    os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def recorded(
    recording: Path, rtt_ms: str, mbit: str = "0", max_age: str = "0", kind: str = ""
) -> Iterator[Bench]:
    """Yield a bench for a distant index (`recorded_index.py`)."""
    with tempfile.TemporaryDirectory(prefix="dpip-bench-") as made:
        folder = Path(made)
        (folder / "sitecustomize.py").write_text(NAME_SERVER)
        certificate, bundle = _certificates(folder)
        argv = [sys.executable, "-m", "benchmarks.recorded_index", str(recording / "index")]
        with subprocess.Popen(
            [*argv, certificate, rtt_ms, mbit, max_age, kind],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as server:
            assert server.stdout is not None
            yield Bench(
                server.stdout.readline().decode().strip(), folder, bundle, recording / "projects"
            )


@contextlib.contextmanager
def live(recording: Path) -> Iterator[Bench]:
    """Yield a bench for the index that pip is configured with."""
    index = pip_indexes(load().url).index_url.rstrip("/") + "/"
    with tempfile.TemporaryDirectory(prefix="dpip-bench-") as made:
        yield Bench(index, Path(made), _certificates(Path(made))[1], recording / "projects")


def _certificates(folder: Path) -> tuple[Path, Path]:
    """Return a certificate for localhost, and the file with all that tools have to trust."""
    certificate, bundle = certificate_for(["localhost"], folder), folder / "trusted.pem"
    bundle.write_bytes(trusted(os.environ.get("SSL_CERT_FILE", ""), certificate))
    return certificate, bundle


def add_pip(path: Path) -> None:
    """Copy the pip that runs the benchmark into a virtual environment."""
    (site,) = path.glob("lib/*/site-packages")
    for installed in Path(sysconfig.get_path("purelib")).glob("pip*"):
        if installed.name.partition("-")[0] == "pip":
            # No link: a project that requires pip would replace the one that runs the benchmark.
            shutil.copytree(installed, site / installed.name)


def _result(folder: Path) -> frozenset[str]:
    if (pins := folder / "pins").exists():
        text = re.sub(r"\[.*?\]", "", pins.read_text())
        return frozenset(re.findall(r"^[\w.-]+==\S+", text, re.MULTILINE))
    if (report := folder / "report").exists():
        chosen = json.loads(report.read_bytes())["install"]
        return frozenset(json.dumps(each["download_info"], sort_keys=True) for each in chosen)
    records = folder.glob("venv/lib/*/site-packages/*.dist-info/RECORD")
    # The hashes of scripts depend on the path of the environment.
    rows = (row.partition(",")[0] for record in records for row in record.read_text().splitlines())
    return frozenset({*rows, *(path.name for path in folder.glob("to/*"))})
