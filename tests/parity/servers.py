"""Real index servers with the company's wheels. Each starts when it is first needed."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import socket
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from tests import programs
from tests.parity.indexes import COMPANY_WHEELS
from tests.parity.network import LOOPBACK, Request, Response
from tests.ports import free_port
from tests.waiting import until

PATIENCE = 300
"""Seconds for anything to happen on a busy machine."""
PROGRAMS = {
    "devpi": "devpi/bin/devpi-server",
    "pypiserver": "pypiserver/bin/pypi-server",
    "nginx": "nginx/bin/nginx",
}
INDEX_PATHS = {"devpi": "/company/stable/+simple/"}
"""Where it is not /simple/."""
_HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding", "date", "server", "authorization"}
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

    def __call__(self, request: Request) -> Response:
        headers = {k: v for k, v in request.headers.items() if k.lower() not in _HOP_BY_HOP}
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
        self._locks = {name: threading.Lock() for name in PROGRAMS}

    def get(self, name: str) -> Server:
        with self._locks[name]:
            if name not in self._running:
                self._running[name] = self._start(name)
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
        log = folder / "log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [program, *options], cwd=folder, stdout=output, stderr=output
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        until(lambda: _listens(server.port) or process.poll() is not None, PATIENCE)
        if process.poll() is not None:
            raise RuntimeError(f"{name} did not start: {log.read_text()}")
        if name == "devpi":
            _fill_devpi(server)
        return server


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((LOOPBACK, port)) == 0


def _fill_devpi(server: Server) -> None:
    def send(method: str, target: str, kind: str, body: bytes) -> None:
        login = base64.b64encode(b"root:upload" if method == "PUT" else b"company:upload").decode()
        headers = {"Content-Type": kind, "Accept": "application/json"}
        headers["Authorization"] = f"Basic {login}"
        response = server.send(method, target, headers, body)
        assert response.status < 300, response

    for target, fields in (
        ("/company", {"password": "upload"}),
        ("/company/stable", {"bases": ""}),
    ):
        send("PUT", target, "application/json", json.dumps(fields).encode())
    for wheel in COMPANY_WHEELS:
        parts = {
            '":action"': b"file_upload",
            '"name"': wheel.name.encode(),
            '"version"': wheel.version.encode(),
            f'"content"; filename="{wheel.filename}"': wheel.content,
        }
        head = b"--part\r\nContent-Disposition: form-data; name=%b\r\n\r\n%b\r\n"
        body = b"".join(head % (name.encode(), value) for name, value in parts.items())
        send("POST", "/company/stable/", "multipart/form-data; boundary=part", body + b"--part--")
