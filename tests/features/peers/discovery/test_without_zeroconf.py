"""Without a safe zeroconf, as on an Intel Mac, a node runs and `lan` says what is missing."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.features.guard.records import command
from tests.lib.nodes import dpip, node
from tests.lib.waiting import until

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.process

ADVICE = '-m pip install "zeroconf>=0.150"'


@pytest.fixture(autouse=True, params=["missing", "0.148.0"])
def _unusable(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if request.param == "missing":
        monkeypatch.setattr("importlib.metadata.Distribution.discover", lambda **_: iter(()))
        return
    info = tmp_path / "site" / f"zeroconf-{request.param}.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text(f"Name: zeroconf\nVersion: {request.param}\n")
    monkeypatch.syspath_prepend(info.parent)


def test_lan_cannot_be_turned_on(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path / "home"))
    refused = dpip("config", "set", "lan", "on", *home)
    assert refused.returncode == 2
    assert ADVICE in refused.stderr
    assert dpip("config", "set", "lan", "off", *home).returncode == 0


def test_a_node_with_lan_runs_and_reports_it(tmp_path: Path) -> None:
    with node(tmp_path / "home", "--offline", DPIP_LAN="on", DPIP_PEER_PORT="0") as running:
        until(lambda: ADVICE in command(running.home, "status"))
