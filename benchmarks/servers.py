"""The servers that are compared: a node, nginx, proxpi, devpi and pypiron, each on a free port."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

NGINX = """
worker_processes 1; daemon off; pid {folder}/nginx.pid; error_log {folder}/error.log;
events {{ worker_connections 1024; }}
http {{
  access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000000;
  default_type application/octet-stream; open_file_cache max=4000;
  types {{ text/html html; application/vnd.pypi.simple.v1+json json; }}
  client_body_temp_path {folder}/t1; proxy_temp_path {folder}/t2; fastcgi_temp_path {folder}/t3;
  uwsgi_temp_path {folder}/t4; scgi_temp_path {folder}/t5;
  server {{ listen 127.0.0.1:{port}; root {root}; }}
}}
"""


def free_port() -> int:
    """Return a port that nobody listens on now."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port: int = listener.getsockname()[1]
        return port


@contextlib.contextmanager
def nginx(program: Path, root: Path, folder: Path) -> Iterator[str]:
    """Serve a folder statically; yields the base URL."""
    folder.mkdir()
    port = free_port()
    config = folder / "nginx.conf"
    config.write_text(NGINX.format(folder=folder, root=root, port=port))
    with _process([str(program), "-c", str(config)], folder / "log"):
        url = f"http://127.0.0.1:{port}"
        _wait_for(f"{url}/")
        yield url


@contextlib.contextmanager
def node(home: Path, upstream: str) -> Iterator[str]:
    """Run a node by its command; yields the base URL."""
    environ = os.environ | {"DPIP_LOG_LEVEL": "error"}
    command = [sys.executable, "-m", "dpip", "node", "run", "--home", str(home)]
    process = subprocess.Popen(
        [*command, "--port", "0", "--index-url", upstream],
        stdout=subprocess.PIPE,
        env=environ,
        text=True,
    )
    assert process.stdout is not None
    try:
        yield process.stdout.readline().split()[1]
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(20)


@contextlib.contextmanager
def proxpi(gunicorn: Path, upstream: str, folder: Path) -> Iterator[str]:
    """Run proxpi with one worker; its state is in memory and in `folder`."""
    folder.mkdir()
    port = free_port()
    settings = {
        "PROXPI_INDEX_URL": upstream,
        "PROXPI_CACHE_DIR": str(folder / "cache"),
        "PROXPI_DOWNLOAD_TIMEOUT": "60",
        "PROXPI_LOGGING_LEVEL": "ERROR",
    }
    command = [str(gunicorn), "--workers", "1", "--threads", "8", "--bind", f"127.0.0.1:{port}"]
    with _process([*command, "proxpi.server:app"], folder / "log", settings):
        url = f"http://127.0.0.1:{port}"
        _wait_for(f"{url}/health")
        yield url


@contextlib.contextmanager
def devpi(program: Path, upstream: str, folder: Path) -> Iterator[tuple[str, int]]:
    """Run devpi as a mirror of an index; yields the URL of its own index, and its process ID."""
    folder.mkdir()
    port, data = free_port(), ("--serverdir", str(folder / "data"))
    init = [str(program.with_name("devpi-init")), *data, "--no-root-pypi"]
    subprocess.run(init, check=True, capture_output=True)
    options = f"--host 127.0.0.1 --port {port} --enable-core-metadata --connection-limit 1000"
    with _process([str(program), *data, *options.split()], folder / "log") as pid:
        url = f"http://127.0.0.1:{port}"
        _wait_for(f"{url}/+api")
        # A new server has this one user, with an empty password.
        user = "root"
        index = f"{url}/{user}/mirror"
        mirror = {"type": "mirror", "mirror_url": upstream, "mirror_provides_core_metadata": True}
        headers = {
            "Accept": "application/json",
            "Content-Type": "application/json",
            "Authorization": f"Basic {base64.b64encode(f'{user}:'.encode()).decode()}",
        }
        body = json.dumps(mirror).encode()
        creation = urllib.request.Request(index, body, headers, method="PUT")
        urllib.request.urlopen(creation, timeout=60).close()
        # Checking the password has taken half a gigabyte, which must not count as its peak.
        Path(f"/proc/{pid}/clear_refs").write_text("5")
        yield f"{index}/+simple/", pid


@contextlib.contextmanager
def pypiron(program: Path, upstream: str, folder: Path) -> Iterator[tuple[str, int]]:
    """Run pypiron without its rules; yields the URL of its own index, and its process ID."""
    folder.mkdir()
    address = f"127.0.0.1:{free_port()}"
    command = [str(program), "serve", "--bind-addr", address, "--data-dir", str(folder / "data")]
    command += ["--proxy-upstream", upstream.removesuffix("/simple/"), "--allow-insecure-upstream"]
    command += ["--proxy-allow-host", "127.0.0.1", "--exclude-newer", ""]
    # By default it would download a malware feed, and ask a cloud's metadata service for a region.
    command += ["--advisory-feed", "", "--malware-probe-secs", "0", "--node-region", "local"]
    with _process(command, folder / "log") as pid:
        _wait_for(f"http://{address}/health")
        yield f"http://{address}/simple/", pid


@contextlib.contextmanager
def _process(
    command: Sequence[str], log: Path, more: dict[str, str] | None = None
) -> Iterator[int]:
    with log.open("wb") as out:
        process = subprocess.Popen(
            command, stdout=out, stderr=out, env={**os.environ, **(more or {})}
        )
    try:
        yield process.pid
    finally:
        process.terminate()
        process.wait(20)


def _wait_for(url: str) -> None:
    for _ in range(1200):
        try:
            with urllib.request.urlopen(url, timeout=5):
                return
        except urllib.error.HTTPError:
            return
        except OSError:
            time.sleep(0.05)
    raise RuntimeError(f"{url} does not answer")
