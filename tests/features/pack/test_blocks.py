"""A packed program obeys the node on its machine, even if it may have none of the node's files."""

import os
import subprocess
import sys

import pytest
from tests.features.pack.packing import SCRIPTS
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

APP = wheel("app", "1.0", files={"app/cli.py": b"def main(): print('started')", **SCRIPTS})


@pytest.mark.parametrize("subject", ["app==1.0", APP.sha256], ids=["by name", "by hash"])
def test_a_block_holds_if_upstream_needs_a_password(tmp_path, monkeypatch, subject):
    def start(cache):
        own = {"DPIP_CACHE_DIR": cache, "DPIP_NODE": running.url}
        command = [sys.executable, "app.pyz"]
        return subprocess.run(
            command, env=os.environ | own, capture_output=True, text=True, check=False
        )

    monkeypatch.chdir(tmp_path)
    with FixtureIndex(Switches(credentials=("ann", "s3cret"))) as index:
        index.add("app", APP)
        url = index.url if "@" in index.url else index.url.replace("//", "//ann:s3cret@")
        assert dpip("pack", "app", "-o", "app.pyz", "-i", url).returncode == 0
        with node(tmp_path / "home", "--index-url", url, DPIP_PRIVATE_READERS="") as running:
            assert running.ask(f"/files/{APP.sha256}/{APP.filename}").status == 401
            assert start("first").stdout == "started\n"
            blocking = dpip("block", subject, "--why", "incident 7", "--home", str(running.home))
            assert blocking.returncode == 0, blocking.stderr
            refused = start("second")
    assert (refused.returncode != 0, refused.stdout) == (True, "")
    assert f"{APP.filename} is blocked" in refused.stderr
    assert "incident 7" not in refused.stderr
