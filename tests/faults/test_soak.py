"""A short run of the soak test, with the same faults in the same order each time."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib.programs import ROOT

pytestmark = pytest.mark.process


@pytest.mark.alone
@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.skipif(sys.platform != "linux", reason="the run reads /proc and uses prlimit")
def test_short_soak_keeps_all_invariants(tmp_path: Path) -> None:
    found = tmp_path / "summary.json"
    command = [sys.executable, "-m", "tests.faults.soak", "--minutes", "3", "--clients", "3"]
    done = subprocess.run(
        [*command, "--seed", "2", "--json", found],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]
    summary = json.loads(found.read_text())
    assert summary["operations"]["install"] > 0
    assert summary["accepted_uploads"] > 0
    assert summary["upstream_faults"]
    assert summary["events"]["kill"] > 0
