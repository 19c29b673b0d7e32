"""A new shell says when the node's own proxy or certificate file is gone, and only then."""

from __future__ import annotations

import asyncio
import shutil
import socket
from pathlib import Path
from typing import NoReturn

import pytest
from tests.cli.commands.new_user import in_new_shell, index, pip, run, user
from tests.lib.nodes import dpip
from tests.lib.ports import free_port
from tests.lib.public_index import PublicIndex
from tests.lib.waiting import until
from tests.lib.warm_start import DPIP

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.home import Home
from dpip.node.health.network_settings import about_proxy
from dpip.settings import find_home

__all__ = ["index", "user"]  # fixtures


@pytest.mark.process
def test_a_lost_proxy(user: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    office = dict.fromkeys(("HTTPS_PROXY", "https_proxy"), f"http://me:secret@{address}")
    assert dpip("setup").returncode == 0
    assert dpip("node", "restart", **office).returncode == 0
    assert pip("download", "demo").returncode == 1
    [line] = until(lambda: in_new_shell("true").stderr).splitlines()
    assert line.startswith(f"dpip: The node cannot reach its proxy {address}. ")
    assert line.endswith("run `dpip node restart`.")
    assert "secret" not in Home(find_home()).network_mark.read_text()

    # With the same proxy, this is an outage like any other, and a restart would change nothing.
    assert run("env", f"HTTPS_PROXY=http://{address}/", "sh", "-c", ". ~/.profile").stderr == ""
    profile = user / ".profile"
    text = profile.read_text()
    profile.write_text(f"{text}export HTTPS_PROXY=http://{address}\n")
    assert in_new_shell("true").stderr == ""
    profile.write_text(f"{text}# export HTTPS_PROXY=http://{address}\n")
    assert in_new_shell("true").stderr == f"{line}\n"

    assert in_new_shell(*DPIP, "node", "restart").returncode == 0
    assert in_new_shell("true").stderr == ""
    assert pip("download", "demo").returncode == 0


@pytest.mark.process
def test_the_first_shell_after_a_reboot_names_a_deleted_certificate_file(
    user: Path, index: PublicIndex
) -> None:
    bundle = Path(shutil.copy(index.variables["SSL_CERT_FILE"], user / "bundle.pem"))
    assert dpip("setup", REQUESTS_CA_BUNDLE=str(bundle)).returncode == 0
    assert dpip("node", "stop").returncode == 0
    bundle.unlink()
    [line] = in_new_shell("true").stderr.splitlines()
    assert line.startswith(f"dpip: The node cannot read certificates from {bundle}")
    assert "`dpip node restart`" in line

    assert in_new_shell(*DPIP, "node", "restart").returncode == 0
    assert in_new_shell("true").stderr == ""
    assert pip("download", "demo").returncode == 0


@pytest.mark.parametrize(
    ("code", "is_gone"), [(socket.EAI_NONAME, True), (socket.EAI_AGAIN, False)]
)
def test_a_proxy_is_not_gone_while_the_machine_has_no_network(
    monkeypatch: pytest.MonkeyPatch, code: int, is_gone: bool
) -> None:
    def fail(*_: object, **__: object) -> NoReturn:
        raise socket.gaierror(code, "no address")

    proxy = "http://proxy.invalid:3128"
    monkeypatch.setattr(socket, "getaddrinfo", fail)
    monkeypatch.setenv("HTTPS_PROXY", proxy)
    lines = asyncio.run(about_proxy("https://index.invalid/", ConnectionSettings("", proxy), 30))
    assert bool(lines) is is_gone
