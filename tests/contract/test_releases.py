"""The homes, backups and snapshots of released commits open whole. See `make_release.py`."""

from __future__ import annotations

import hashlib
import json
import tarfile
from pathlib import Path

import pytest
from tests.contract.make_home import HERE, MALWARE, OTHER_INDEX, fetch, upload
from tests.faults.asking import answer
from tests.features.peers.processes import rid
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.base.files import toml
from dpip.base.files.unpack import unpack_tar

pytestmark = [pytest.mark.process, pytest.mark.parametrize("commit", ["57c4e855", "55058c23"])]


def output(home: Path, *argv: str) -> str:
    done = dpip(*argv, DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("kind", ["home", "backup"])
def test_a_home_has_all_that_it_had(tmp_path: Path, commit: str, kind: str) -> None:
    home, folder = tmp_path / "home", HERE / f"release-{commit}"
    facts = json.loads((folder / "facts.json").read_text())
    if kind == "backup":
        output(home, "node", "restore", str(folder / "backup.tar.gz"))
    else:
        with tarfile.open(folder / "home.tar.gz") as archive:
            unpack_tar(archive, home)
    assert output(home, "config", "get", "deduplicate") == "10GB\n"
    saved = toml.parse((home / "config.toml").read_text())
    assert saved == {"page_max_age": "10m", "deduplicate": "10GB"}
    assert dpip("config", "set", "deduplicate_beyond", "1GB", DPIP_HOME=str(home)).returncode == 2

    with node(home, "--offline") as running:
        for name, fact in {"cold": "recipe", "warm": "whole", "acme-tool": "newer_private"}.items():
            assert hashlib.sha256(fetch(running.url, name)).hexdigest() == facts[fact], name
        assert b"quarantine" in answer(running, MALWARE)[1]
        upload(running.url, facts["token"], wheel("acme-tool", "3.0"))
        assert rid(running.url) == facts["rid"]
    rules = output(home, "rules")
    assert "evil==1.0" in rules
    assert OTHER_INDEX in output(home, "rules", "route", "list")
    assert "mine  warm-2.0" in output(home, "store", "pins")
    assert facts["ipns"] in output(home, "index", "list")
    assert output(home, "store", "verify").endswith(": no errors\n")


def test_a_snapshot_installs_offline(machine: Machine, commit: str) -> None:
    machine.environ["DPIP_OFFLINE"] = "1"
    snapshot = HERE / f"release-{commit}" / "snapshot.car"
    machine.dpip("snapshot", "use", "--include-private", snapshot)
    done = machine.dpip("install", "warm", "acme-tool")
    assert "Successfully installed acme-tool-2.0 cold-1.0 warm-2.0" in done.stdout
