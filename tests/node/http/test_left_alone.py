"""A server needs nobody for a renewed certificate, and stops without cutting downloads."""

from __future__ import annotations

import http.client
import re
import socket
import ssl
import time
import urllib.request
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.features.guard.records import ask
from tests.lib.nodes import dpip, node, node_process
from tests.lib.ports import free_port
from tests.lib.waiting import until
from tests.lib.wheels import noise, wheel
from tests.node.http.serving import self_signed, with_tls
from tests.store.homes import add_uploads

pytestmark = pytest.mark.process


def listens(port: int | None, host: str = "127.0.0.1") -> bool:
    with socket.socket() as client:
        return client.connect_ex((host, port)) == 0


def test_an_expired_certificate_is_a_problem_until_it_is_renewed(tmp_path: Path) -> None:
    def status() -> str:
        server.run_tasks("certificate")
        return dpip("status", "--home", str(server.home)).stdout

    with node(tmp_path / "home", "--offline", port=0, **with_tls(tmp_path, free_port())) as server:
        self_signed(tmp_path, days=0)
        assert "certificate for HTTPS has expired" in status()
        assert ask(f"{server.url}/readyz")[0] == 503
        self_signed(tmp_path, days=90)
        assert "has expired" not in status()


def test_a_renewed_certificate_is_loaded_and_a_broken_one_is_not(tmp_path: Path) -> None:
    def days_left() -> int:
        server.run_tasks("certificate")
        trusting = ssl.create_default_context(cafile=tmp_path / "chain.pem")
        with urllib.request.urlopen(
            f"https://127.0.0.1:{port}/metrics", context=trusting
        ) as answer:
            [expiry] = re.findall(rb"\ndpip_certificate_expiry_\w+ (\S+)", answer.read())
        return round((float(expiry) - time.time()) / 86400)

    port = free_port()
    with node(tmp_path / "home", "--offline", port=0, **with_tls(tmp_path, port)) as server:
        assert days_left() == 1
        self_signed(tmp_path, days=90)
        assert days_left() == 90
        (tmp_path / "key.pem").write_text("half written")
        assert days_left() == 90
        assert f"https://127.0.0.1:{port}" in dpip("status", "--home", str(server.home)).stdout


def test_plain_http_is_kept_to_loopback(tmp_path: Path) -> None:
    port, outside = free_port(), "127.0.0.2"
    variables = with_tls(tmp_path, port) | {"DPIP_HTTPS_ONLY": "on"}
    with node(tmp_path / "home", "--offline", "--host", outside, port=0, **variables) as server:
        assert listens(port, outside), "HTTPS listens by the time that the node is ready"
        assert not listens(urlsplit(server.url).port, outside)
        assert dpip("status", "--home", str(server.home)).returncode == 0


@pytest.mark.parametrize("stop_timeout", ["1h", "0"])
def test_a_stopping_server_finishes_a_download(tmp_path: Path, stop_timeout: str) -> None:
    large, port = wheel("acme", "1.0", files={"data": noise(12_000_000)}), free_port()
    home = add_uploads(tmp_path / "home", large)
    variables = with_tls(tmp_path, port) | {"DPIP_STOP_TIMEOUT": stop_timeout}
    trusting = ssl.create_default_context(cafile=tmp_path / "chain.pem")
    with (
        node_process(home, "--offline", port=0, **variables) as server,
        closing(http.client.HTTPSConnection("127.0.0.1", port, context=trusting)) as client,
    ):
        until(lambda: listens(port))
        client.request("GET", f"/files/{large.sha256}/{large.filename}")
        response = client.getresponse()
        server.process.terminate()
        if stop_timeout == "0":
            server.process.wait()
            with pytest.raises((http.client.IncompleteRead, OSError)):
                response.read()
        else:
            until(lambda: not listens(port) and not listens(urlsplit(server.url).port))
            assert response.read() == large.content
            client.close()  # Otherwise the server waits half a minute for the end of TLS.
            assert server.process.wait() == 0
