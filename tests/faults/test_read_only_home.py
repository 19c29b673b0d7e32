"""A home on a disk that was mounted read-only: nodes start, and serve what is stored."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.contract.make_home import HERE, PRIVATE, RECIPE, WHOLE, fetch
from tests.faults.disks import in_own_mounts, turn_read_only
from tests.features.peers import processes
from tests.node.nodes import dpip, node_process
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.client.ipc.process import temporary_home
from dpip.store.backup import restore

pytestmark = pytest.mark.process

NEW = wheel("new", "1.0")


@pytest.mark.full
@pytest.mark.parametrize("killed", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_read_only_home(request: pytest.FixtureRequest, tmp_path: Path, killed: bool) -> None:
    if not in_own_mounts(request):
        return
    home = tmp_path / "home"
    restore(HERE / "home-2.tar.gz", home)
    with FixtureIndex() as index:
        for archive in (RECIPE, WHOLE, NEW):
            index.add(archive.filename.split("-")[0], archive)
        with node_process(home, "--index-url", index.url) as running:
            fetch(running.url, "warm")
            assert (
                dpip("rules", "route", "set", "late", "private", DPIP_HOME=str(home)).returncode
                == 0
            )
            if killed:
                running.kill()
        turn_read_only(home)
        for flags in (["--offline"], ["--index-url", index.url]):
            with node_process(home, *flags) as running:
                for archive in (RECIPE, WHOLE, PRIVATE):
                    name = archive.filename.split("-")[0].replace("_", "-")
                    assert fetch(running.url, name) == archive.content
                status = dpip("status", "--home", str(home))
                assert running.url in status.stdout, status.stderr
                assert dpip("node", "run", "--home", str(home)).returncode == 5
        with node_process(home, "--index-url", index.url) as running:
            assert fetch(running.url, "new") == NEW.content
            assert b'"read-only-home"} 1.0' in processes.fetch(f"{running.url}/metrics")
            assert running.stop() == 0
            assert running.process.stderr is not None
            said = running.process.stderr.read()
            assert f"{home} is read-only" in said
            assert "ready at" in said, "the log is on standard error"
            assert "Traceback" not in said
        assert not temporary_home(home).exists()
