"""Commands that come before their node is up, as after `docker compose up --detach`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.timeouts import expiring

from dpip.home import Home

pytestmark = pytest.mark.process
SLOW_NODE = """
import sys
from dpip.__main__ import entry

def pause(event, arguments):
    if event == "import" and arguments[0] == "dpip.node.run":
        input("loading\\n")

sys.addaudithook(pause)
entry()
"""


def test_a_command_waits_for_a_node_that_is_loading_its_modules(tmp_path: Path) -> None:
    Home(tmp_path).node_record.write_text('{"pid": 1, "started": "before it was killed"}')
    home, pipe = f"--home={tmp_path}", subprocess.PIPE
    run = [sys.executable, "-c", SLOW_NODE, "node", "run", "--offline", "--port=0", home]
    invite = [sys.executable, "-m", "dpip", "invite", "alice", home]
    environ = os.environ | expiring(silent_node_start=0)
    with subprocess.Popen(run, stdin=pipe, stdout=pipe, bufsize=0) as node:
        assert node.stdin is not None
        assert node.stdout is not None
        try:
            assert node.stdout.readline().strip() == b"loading"
            said = dpip("status", "--home", str(tmp_path), **expiring(node_start=0)).stderr
            assert ("still starting" in said, "dpip node start" in said) == (True, False)
            with subprocess.Popen(invite, stdout=pipe, stderr=pipe, env=environ) as command:
                assert command.stderr is not None
                assert b"please wait" in command.stderr.readline()
                node.stdin.write(b"\n")
                assert command.wait() == 0, command.stderr.read()
        finally:
            node.kill()
