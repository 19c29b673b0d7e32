"""A team as it is deployed: processes of dpip behind nginx, on PostgreSQL and an S3 server."""

from __future__ import annotations

import contextlib
import shutil
import socket
import subprocess
from pathlib import Path

import psutil
from tests.ipfs.s3 import s3_server
from tests.lib import programs
from tests.lib.nodes import AnyNode, Done, NodeProcess, dpip_process, node_process
from tests.lib.ports import free_port
from tests.lib.waiting import until
from tests.servers.postgres import postgres_server

NAMES = ("dpip-1", "dpip-2")


class Cluster(contextlib.ExitStack[bool | None], AnyNode):
    """`url` is that of nginx, which has the configuration from `deploy/team/`."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.servers: dict[str, NodeProcess] = {}
        self._ports = {name: free_port() for name in (*NAMES, "nginx")}
        self.url = f"http://127.0.0.1:{self._ports['nginx']}"

    def start(self, index_url: str, **variables: str) -> None:
        """Start all parts, with a new team."""
        self.postgres = self.enter_context(postgres_server())
        self.s3 = self.enter_context(s3_server(self.folder / "s3"))
        self.variables = {
            "DPIP_DATABASE_URL": self.postgres.database(),
            "DPIP_ARCHIVE_URL": self.s3.bucket("packages"),
            "DPIP_INDEX_URL": index_url,
            "DPIP_PUBLIC_URL": self.url,
            "DPIP_TRUSTED_PROXIES": "127.0.0.1",
            **variables,
        }
        self.run(NAMES[0], "node", "migrate")
        for name in NAMES:
            self.start_server(name)
        self._start_nginx()

    def start_server(self, name: str) -> None:
        server = node_process(self.folder / name, port=self._ports[name], **self.variables)
        self.servers[name] = self.enter_context(server)

    def destroy_server(self, name: str) -> None:
        """Kill a server with the processes that it has started, and delete its home."""
        server = self.servers.pop(name)
        children = psutil.Process(server.process.pid).children(recursive=True)
        server.kill()
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()
        shutil.rmtree(server.home)

    def attempt(self, home: str, *argv: str) -> Done:
        return dpip_process(*argv, DPIP_HOME=str(self.folder / home), **self.variables)

    def run(self, home: str, *argv: str) -> str:
        done = self.attempt(home, *argv)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def _start_nginx(self) -> None:
        site = (programs.ROOT / "deploy" / "team" / "nginx.conf").read_text()
        for name, port in self._ports.items():
            site = site.replace(
                " 8080" if name == "nginx" else f" {name}:4747", f" 127.0.0.1:{port}"
            )
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = " ".join(f"{kind}_temp_path nginx-{kind};" for kind in kinds)
        (self.folder / "nginx.conf").write_text(
            "daemon off; master_process off; pid nginx.pid; events {}"
            f" http {{ access_log off; {paths}\n{site} }}"
        )
        program = str(programs.require("nginx", "/usr/sbin/nginx"))
        command = [program, "-p", str(self.folder), "-c", "nginx.conf", "-e", "nginx.log"]
        nginx = self.enter_context(subprocess.Popen(command))
        self.callback(nginx.terminate)

        def listens() -> bool:
            assert nginx.poll() is None, "nginx has not started"
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", self._ports["nginx"])) == 0

        until(listens)
