"""The machines of a company, with the real pip, uv and poetry, and PyPI on loopback."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
from pathlib import Path

from tests.lib.machine import Machine
from tests.lib.ports import free_port
from tests.lib.programs import INSTALLED_DPIP, require
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import Archive

PROXY_VARIABLES = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy")


class Firewall(contextlib.ExitStack[bool | None]):
    """A proxy whose connections are accepted and never answered, as if packets were dropped."""

    def __init__(self) -> None:
        super().__init__()
        self._listener = self.enter_context(socket.create_server(("127.0.0.1", 0), backlog=256))
        self._listener.setblocking(False)
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"

    def requests(self) -> list[bytes]:
        """Return the beginning of what each connection has sent since the last call."""
        sent = []
        with contextlib.suppress(BlockingIOError):
            while True:
                connection = self.enter_context(self._listener.accept()[0])
                with contextlib.suppress(OSError):
                    sent.append(connection.recv(100, socket.MSG_DONTWAIT))
        return list(filter(None, sent))


class Company(contextlib.ExitStack[bool | None]):
    """It has a running `server` at `url`, which reserves `acme-*`. All nodes stop at the end."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        programs = {"dpip": INSTALLED_DPIP, "uv": require("uv"), "poetry": require("poetry")}
        programs["python3"] = programs["python"] = Path(sys.executable).resolve()
        (folder / "bin").mkdir()
        for name, path in programs.items():
            (folder / "bin" / name).symlink_to(path)
        self.index = self.enter_context(PublicIndex(folder=folder))
        self.firewall = self.enter_context(Firewall())
        self.server = self.machine("server")
        self.url = f"http://127.0.0.1:{self.server.environ['DPIP_PORT']}"
        self.server.run("dpip rules route set 'acme-*' private; dpip node start")
        self._token = self.server.dpip("private", "token", "add", "release").stdout.strip()

    def machine(self, name: str, proxy: str | None = None) -> Machine:
        """Add a machine. It reaches PyPI, unless it has another `proxy`."""
        variables = self.index.variables | {
            "PATH": f"{self.folder / 'bin'}:{os.defpath}",
            "NO_PROXY": "localhost,127.0.0.1",
            "DPIP_PORT": str(free_port()),
            "SHELL": "/bin/bash",
            "BASH_ENV": str(self.folder / name / ".bashrc"),
        }
        if proxy is not None:
            variables |= dict.fromkeys(PROXY_VARIABLES, proxy)
        machine = Machine.create(self.folder / name, **variables)
        (machine.home / ".bashrc").touch()
        # These would hide the files that `dpip join` writes, or be shared by all machines.
        for variable in [*machine.environ]:
            if variable.startswith(("XDG_", "PIP_CONFIG_FILE", "UV_NO_", "POETRY_")):
                del machine.environ[variable]
        machine.environ["POETRY_KEYRING_ENABLED"] = "false"
        self.callback(machine.stop_node)
        return machine

    def member(self, name: str, proxy: str | None = None) -> Machine:
        """Add a machine that has joined the team."""
        machine = self.machine(name, proxy)
        machine.dpip("join", self.server.dpip("invite", name, "--url", self.url).stdout.strip())
        return machine

    def release(self, archive: Archive) -> None:
        """Upload a private package to the server."""
        (self.server.project / archive.filename).write_bytes(archive.content)
        options = f"--token {self._token} --publish-url {self.url}/legacy/"
        self.server.run(f"uv publish {options} {archive.filename}")
