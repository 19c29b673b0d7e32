"""The program of the README starts a coordinator, and its log says where that listens."""

from __future__ import annotations

import re
import subprocess
import sys
from typing import TYPE_CHECKING

from tests import raw
from tests.interop.child import free_port
from tests.interop.peers import ROOT

if TYPE_CHECKING:
    from pathlib import Path


def test_readme_coordinator_runs_and_logs_its_url(tmp_path: Path) -> None:
    (program,) = re.findall(
        r"```python\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL
    )
    port = str(free_port())
    command = [sys.executable, "-c", program.replace("8000", port)]
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as node:
        assert node.stderr is not None
        try:
            line = next(line for line in node.stderr if "listens" in line)
            url, rid = f"http://127.0.0.1:{port}/koi-net", re.findall(r"orn:\S+", line)[0]
            assert url in line
            peer = raw.Peer()
            assert peer.broadcast(url, rid, peer.introduction()).status == 200
        finally:
            node.terminate()
