"""A user's machine: a home directory, a project folder, and the variables of its commands.

    machine.write({"requirements.txt": "lamp"})
    machine.dpip("install", "-r", "requirements.txt")
    assert machine.run("python -c 'import lamp; print(lamp.__version__)'") == "1.0\\n"

Each command is a process, and fails the test if its exit code is not the expected one. All but
`run` and `attempt`, which need bash, work on every system.
"""

from __future__ import annotations

import json
import os
import subprocess
import venv
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from tests.lib.waiting import until
from tests.lib.warm_start import DPIP

from dpip.base.system.places import PYTHON
from dpip.base.system.processes import request_stop
from dpip.home import Home
from dpip.ipc.process import read_record

PATIENCE = 300.0
"""Seconds that a command may take on a busy machine."""


@dataclass
class Machine:
    """Commands run in `project`, and get no other variables than `environ`."""

    home: Path
    project: Path
    environ: dict[str, str]
    dpip_command: tuple[str, ...] = field(default=DPIP, kw_only=True)

    @classmethod
    def create(cls, home: Path, **variables: str) -> Self:
        """Make a machine with an empty project. It also has the variables that the test has now."""
        (home / "project").mkdir(parents=True)
        environ = {
            **{name: text for name, text in os.environ.items() if name != "VIRTUAL_ENV"},
            **dict.fromkeys(("HOME", "USERPROFILE"), str(home)),
            "DPIP_HOME": str(home / "dpip-home"),
            "DPIP_PORT": "0",
        }
        return cls(home, home / "project", environ | variables)

    @property
    def data(self) -> Path:
        """dpip's data directory, for a machine that has the variable DPIP_HOME."""
        return Path(self.environ["DPIP_HOME"])

    @property
    def launcher(self) -> list[str]:
        """What each command line begins with, for a machine that has to be entered first."""
        return []

    def dpip(
        self, *argv: str | Path, code: int | None = 0, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run dpip, which has to exit with `code`, unless that is None."""
        return self.call(*self.dpip_command, *argv, code=code, **variables)

    def json(self, *argv: str | Path) -> Any:
        """Run dpip with `--json`, and return its result."""
        return json.loads(self.dpip(*argv, "--json").stdout)

    def call(
        self, *command: str | Path, code: int | None = 0, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a program without a shell. It has to exit with `code`, unless that is None."""
        done = subprocess.run(
            [*self.launcher, *map(str, command)], cwd=self.project, env=self.environ | variables,
            stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace",
            check=False, timeout=PATIENCE,
        )  # fmt: skip
        assert code in {None, done.returncode}, f"{command}\n{done.stdout}{done.stderr}{self.log()}"
        return done

    def run(self, commands: str, *, fails: bool = False) -> str:
        """Run commands in a new shell, and return all output. With `fails`, one has to fail."""
        done = self.attempt(commands)
        assert bool(done.returncode) == fails, done.stdout
        return done.stdout

    def attempt(self, commands: str) -> subprocess.CompletedProcess[str]:
        """Run commands that may fail. The result has all output in `stdout`."""
        done = subprocess.run(
            [*self.launcher, "bash", "-ec", commands], cwd=self.project, env=self.environ,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            check=False, timeout=PATIENCE, start_new_session=True,
        )  # fmt: skip
        print(f"{self.home.name}$ {commands}\n{done.stdout}")
        return done

    def write(self, files: Mapping[str, str]) -> None:
        """Write files into the project, by their names."""
        for name, text in files.items():
            (self.project / name).write_text(text, "utf-8")

    def create_environment(self, *, activate: bool = False) -> Path:
        """Create `.venv` in the project, without pip, and return its Python."""
        environment = self.project / ".venv"
        venv.create(environment, symlinks=os.name != "nt")
        python = environment.joinpath(*PYTHON)
        if activate:
            self.environ["VIRTUAL_ENV"] = str(environment)
            self.environ["PATH"] = f"{python.parent}{os.pathsep}{self.environ['PATH']}"
        return python

    def log(self) -> str:
        """Return the log of the node that commands have started, or "" if there is none."""
        if "DPIP_HOME" not in self.environ or not Home(self.data).log.exists():
            return ""
        return Home(self.data).log.read_text("utf-8")

    def stop_node(self) -> None:
        """Stop the node that commands have started, if there is one, and wait for that."""
        if node := read_record(self.data):
            request_stop(node.pid)
            until(lambda: read_record(self.data) is None)
