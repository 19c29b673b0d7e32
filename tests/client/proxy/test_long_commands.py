"""The proxy's certificates as weeks pass. They begin in the past, since TLS has the real clock."""

from __future__ import annotations

import http.client
import os
import ssl
import sys
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.client.proxy.routings import routing_for
from tests.lib.clock import WallClock
from tests.lib.nodes import dpip_process, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.stand_ins import returning
from tests.lib.wheels import wheel

from dpip.base.http.credentials import basic
from dpip.client.proxy.process import in_threads
from dpip.client.proxy.proxy import Proxy
from dpip.ipc.certificates import DAY, ProxyCertificates, keep_certificate

HOST = "index.invalid"


@pytest.mark.process
def test_a_command_keeps_its_index_for_weeks(tmp_path: Path) -> None:
    clock = WallClock(tmp_path / "clock", hours=-40 * 24)
    script = 'echo 0 > "$0/next"; mv "$0/next" "$0/offset"; echo lamp | "$1" pip compile -n -'
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", wheel("lamp", "1.0"))
        url = f"https://{index.hosts[0]}/simple/"
        variables = index.variables | {"PIP_INDEX_URL": url, "UV_DEFAULT_INDEX": url}
        with node(Path(os.environ["DPIP_HOME"]), port=0, **variables):
            argv = ("run", "--", "sh", "-c", script, str(clock.folder), str(require("uv")))
            variables |= {"PYTHONPATH": str(clock.folder), "UV_PYTHON": sys.executable}
            done = dpip_process(*argv, **variables)
    assert "lamp==1.0" in done.stdout, done.stderr
    assert "certificate" not in done.stderr


def test_a_command_that_cannot_renew_is_told_to_restart(tmp_path: Path) -> None:
    with patch("time.time", returning(time.time() - 15 * DAY)):
        certificates = ProxyCertificates([HOST], tmp_path, tmp_path / "cache")
    context = ssl.create_default_context(cafile=certificates.path)
    with in_threads(Proxy(routing_for("https://index.invalid")), certificates) as proxy:
        url = urlsplit(proxy.url)
        connection = http.client.HTTPSConnection("127.0.0.1", url.port, context=context)
        connection.set_tunnel(HOST, 443, {"Proxy-Authorization": basic("dpip", url.password or "")})
        with closing(connection), pytest.raises(OSError, match="restart the command"):
            connection.connect()
    assert "restart the command" in proxy.routing.report.lines()[0]


def test_an_old_certificate_in_a_new_file_is_not_reused(tmp_path: Path) -> None:
    with patch("time.time", returning(time.time() - 15 * DAY)):
        old = keep_certificate([HOST], tmp_path)
    assert keep_certificate([HOST], tmp_path) != old
