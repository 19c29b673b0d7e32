"""A CI runner is a member by one variable, without `dpip join`."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.guard.records import command
from tests.node.nodes import dpip, node
from tests.node.uploading import token, upload
from tests.simple.fixture_index import FixtureIndex, wheel

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]


def test_one_variable_gives_a_runner_the_packages_and_rules_of_its_team(tmp_path: Path) -> None:
    home, folder = tmp_path / "server", tmp_path / "wheels"
    with (
        FixtureIndex() as index,
        node(home, "--index-url", index.url, port=0, DPIP_PRIVATE_READERS="192.0.2.0/24") as server,
    ):
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1"))
        index.add("acme-tool", wheel("acme-tool", "99.0"))
        assert upload(server, token(server), wheel("acme-tool", "1.0", requires=["demo"]))[0] == 200
        command(home, "block", "demo==1.1", "--why", "steals tokens")
        invitation = command(home, "invite", "ci", "--json")["invitation"]
        done = dpip(
            "download", "acme-tool", "--dest", str(folder),
            DPIP_TEAM=invitation, DPIP_INDEX_URL=index.url, DPIP_PORT="0",
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        assert index.count("/simple/acme") == 0
    assert sorted(path.name.split("-py3")[0] for path in folder.iterdir()) == [
        "acme_tool-1.0",
        "demo-1.0",
    ]
