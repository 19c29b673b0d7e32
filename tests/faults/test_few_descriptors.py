"""A node that cannot open files for a while, because too many are open."""

from __future__ import annotations

import http.client
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.faults.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process
from tests.lib.wheels import wheel

if sys.platform != "win32":
    import resource

pytestmark = pytest.mark.process


@pytest.mark.skipif(sys.platform != "linux", reason="prlimit is Linux's")
def test_installers_are_told_to_ask_again_for_a_stored_file(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=50_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        with node_process(tmp_path / "home", "--index-url", index.url) as running:
            path = f"/files/{archive.sha256}/{archive.filename}"
            assert ask(f"{running.simple}demo/")[0] == 200
            connection = http.client.HTTPConnection(urlsplit(running.url).netloc, timeout=30)

            def status() -> int:
                connection.request("GET", path)
                answer = connection.getresponse()
                answer.read()
                return answer.status

            assert status() == 200
            assert status() == 200
            pid = running.process.pid
            limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (6, limits[1]))
            assert status() == 500, "pip and uv ask again after 500, and give up after 404"
            resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
            assert status() == 200
            connection.close()
