"""A home on a disk that was mounted read-only: no node starts, but one does on a copy."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from tests.contract.make_home import NEWER_PRIVATE, OLDEST_BACKUP, RECIPE, WHOLE, fetch
from tests.faults.disks import in_own_mounts, turn_read_only
from tests.lib.nodes import dpip_process, node_process

from dpip.store.backup import restore

pytestmark = [pytest.mark.process, pytest.mark.full]


def test_a_read_only_home(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    if not in_own_mounts(request):
        return
    home, copy = tmp_path / "home", tmp_path / "copy"
    restore(OLDEST_BACKUP, home)
    with node_process(home, "--offline") as running:
        fetch(running.url, "warm")
        running.kill()
    turn_read_only(home)
    refused = dpip_process("node", "run", "--offline", "--home", str(home))
    assert refused.returncode == 3
    assert f"cannot write {home}" in refused.stderr
    assert "Read-only file system" in refused.stderr
    examined = dpip_process("doctor", "--home", str(home))
    assert examined.returncode == 1
    assert "node:    cannot start, because the data directory is not writable" in examined.stdout
    shutil.copytree(home, copy)
    with node_process(copy, "--offline") as running:
        for archive in (RECIPE, WHOLE, NEWER_PRIVATE):
            name = archive.filename.split("-")[0].replace("_", "-")
            assert fetch(running.url, name) == archive.content
