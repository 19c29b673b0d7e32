"""A cloned repository has modules with the names of those that dpip's child processes import."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.simple.fixture_index import FixtureIndex, wheel


@pytest.mark.process
def test_no_module_of_the_current_directory_is_run(tmp_path: Path) -> None:
    clone, mark = tmp_path / "clone", tmp_path / "mark"
    clone.mkdir()
    for name in ("pip", "dpip", "json", "linecache"):
        (clone / f"{name}.py").write_text(f"open({str(mark)!r}, 'a').write(__file__)")

    def dpip(*words: str) -> int:
        # With a relative home, the node also runs in this directory.
        variables = {"DPIP_HOME": "home", "DPIP_PORT": "0", "PIP_INDEX_URL": index.url}
        command = [sys.executable, "-P", "-m", "dpip", *words]
        environ = os.environ | variables
        return subprocess.run(command, cwd=clone, env=environ, check=False, timeout=90).returncode

    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        try:
            codes = [dpip("resolve", "demo"), dpip("freeze"), dpip("download", "demo"), dpip("xyz")]
        finally:
            dpip("node", "stop")
    assert not mark.exists(), mark.read_text()
    assert codes == [0, 0, 0, 2]
