"""Real index servers with the company's wheels. Each starts when it is first needed."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import socket
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from tests.lib import programs
from tests.lib.network import COMPANY, LOOPBACK, Request, Response
from tests.lib.network_index import COMPANY_WHEELS
from tests.lib.ports import free_port
from tests.lib.programs import INSTALLED_DPIP
from tests.lib.waiting import until
from tests.lib.wheels import Wheel

PATIENCE = 300
"""Seconds for anything to happen on a busy machine."""
PROGRAMS = {
    "devpi": "devpi/bin/devpi-server",
    "pypiserver": "pypiserver/bin/pypi-server",
    "nginx": "nginx/bin/nginx",
}
INDEX_PATHS = {"devpi": "/company/stable/+simple/"}
"""Where it is not /simple/."""
_HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding", "date", "server"}
_NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
http {{
  access_log off; gzip on; absolute_redirect off; default_type application/octet-stream;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
  uwsgi_temp_path .; scgi_temp_path .;
  server {{ listen {address}; root .; autoindex on; }}
}}
"""


@dataclass(frozen=True)
class Server:
    """A running server, as a host of the network: requests reach it as from a reverse proxy."""

    port: int
    token: str = ""
    """The password, if the server checks credentials itself. For the others, a gate does."""

    def __call__(self, request: Request) -> Response:
        dropped = _HOP_BY_HOP if self.token else {*_HOP_BY_HOP, "authorization"}
        headers = {k: v for k, v in request.headers.items() if k.lower() not in dropped}
        headers["X-Outside-Url"] = request.origin
        headers["X-Forwarded-Proto"] = request.origin.partition(":")[0]
        return self.send(request.method, request.target, headers)

    def send(
        self, method: str, target: str, headers: dict[str, str], body: bytes = b""
    ) -> Response:
        connection = http.client.HTTPConnection(LOOPBACK, self.port, timeout=PATIENCE)
        with contextlib.closing(connection):
            connection.request(method, target, body or None, headers)
            found = connection.getresponse()
            kept = {k.title(): v for k, v in found.getheaders() if k.lower() not in _HOP_BY_HOP}
            return Response(found.status, found.read(), kept)


class Servers:
    """The servers that all cases share; `stack` ends them."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self._folder, self._stack = folder, stack
        self._running: dict[str, Server] = {}
        self._locks = {name: threading.Lock() for name in (*PROGRAMS, "dpip")}

    def get(self, name: str) -> Server:
        with self._locks[name]:
            if name not in self._running:
                self._running[name] = self._start_node() if name == "dpip" else self._start(name)
            return self._running[name]

    def _start(self, name: str) -> Server:
        program, folder = programs.require(name, PROGRAMS[name]), self._folder / name
        for wheel in COMPANY_WHEELS:
            path = folder / "simple" / wheel.name / wheel.filename
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(wheel.content)
        server = Server(free_port())
        listen = f"--host {LOOPBACK} --port {server.port}"
        if name == "devpi":
            init = [str(program.with_name("devpi-init")), "--serverdir", "data", "--no-root-pypi"]
            init += ["--root-passwd", "upload"]
            subprocess.run(init, cwd=folder, check=True, capture_output=True, timeout=PATIENCE)
            options = f"--serverdir data --offline-mode {listen}".split()
        elif name == "pypiserver":
            options = f"run --disable-fallback --hash-algo md5 {listen} simple".split()
        else:
            (folder / "nginx.conf").write_text(_NGINX.format(address=f"{LOOPBACK}:{server.port}"))
            options = ["-p", str(folder), "-c", "nginx.conf", "-e", "stderr"]
        self._serve(name, server, [program, *options])
        if name == "devpi":
            _fill_devpi(server)
        return server

    def _start_node(self) -> Server:
        """Start a node that has the company's wheels as private packages, and nothing else."""
        folder, port = self._folder / "dpip", free_port()
        folder.mkdir()
        variables = {"PATH": os.defpath, "HOME": str(folder), "DPIP_HOME": str(folder / "home")}
        variables["DPIP_ALLOWED_HOSTS"] = COMPANY
        add_token: list[str | Path] = [INSTALLED_DPIP, "private", "token", "add", "company"]
        token = subprocess.check_output(
            add_token, env=variables, stderr=subprocess.PIPE, text=True, timeout=PATIENCE
        )
        server = Server(port, token.strip())
        run = f"node run --offline --port {port}".split()
        self._serve("dpip", server, [INSTALLED_DPIP, *run], variables)
        _upload(server, "/legacy/", f"__token__:{server.token}")
        return server

    def _serve(
        self,
        name: str,
        server: Server,
        command: list[str | Path],
        variables: dict[str, str] | None = None,
    ) -> None:
        """Run a server in the folder of its name, and wait until it listens."""
        log = self._folder / name / "log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                command, cwd=log.parent, env=variables, stdout=output, stderr=output
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        until(lambda: _listens(server.port) or process.poll() is not None, PATIENCE)
        if process.poll() is not None:
            raise RuntimeError(f"{name} did not start: {log.read_text()}")


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((LOOPBACK, port)) == 0


def _write(server: Server, request: str, credentials: str, kind: str, body: bytes) -> None:
    method, target = request.split()
    headers = {"Content-Type": kind, "Accept": "application/json"}
    headers["Authorization"] = f"Basic {base64.b64encode(credentials.encode()).decode()}"
    response = server.send(method, target, headers, body)
    assert response.status < 300, response


def _fill_devpi(server: Server) -> None:
    for target, fields in (
        ("/company", {"password": "upload"}),
        ("/company/stable", {"bases": ""}),
    ):
        body = json.dumps(fields).encode()
        _write(server, f"PUT {target}", "root:upload", "application/json", body)
    upload_to_devpi(server, *COMPANY_WHEELS)


def upload_to_devpi(server: Server, *wheels: Wheel) -> None:
    """Add wheels to the company's index."""
    _upload(server, "/company/stable/", "company:upload", wheels)


def _upload(
    server: Server, target: str, credentials: str, wheels: tuple[Wheel, ...] = COMPANY_WHEELS
) -> None:
    for wheel in wheels:
        parts = {
            '":action"': b"file_upload",
            '"name"': wheel.name.encode(),
            '"version"': wheel.version.encode(),
            f'"content"; filename="{wheel.filename}"': wheel.content,
        }
        head = b"--part\r\nContent-Disposition: form-data; name=%b\r\n\r\n%b\r\n"
        body = b"".join(head % (name.encode(), value) for name, value in parts.items())
        kind = "multipart/form-data; boundary=part"
        _write(server, f"POST {target}", credentials, kind, body + b"--part--")
