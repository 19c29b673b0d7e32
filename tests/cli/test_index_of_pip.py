"""All commands use the index that pip uses, wherever it is named.

The public index has a stranger's lamp 9.0, and the company's index the right lamp 1.0.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.node.nodes import dpip
from tests.peers.processes import filenames
from tests.simple.fixture_index import FixtureIndex, wheel
from tests.simple.public_index import PublicIndex

pytestmark = pytest.mark.process
OURS, THEIRS = wheel("lamp", "1.0"), wheel("lamp", "9.0")


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", THEIRS)
        own = {"DPIP_PORT": "0", "VIRTUAL_ENV": sys.prefix, "DPIP_CACHE_DIR": str(tmp_path / "c")}
        for name, value in {**index.variables, **own}.items():
            monkeypatch.setenv(name, value)
        monkeypatch.chdir(tmp_path)
        yield index
        dpip("node", "stop")


@pytest.fixture
def company(public: PublicIndex) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", OURS)
        yield index


def served(*command: str, **variables: str) -> list[str]:
    """Start a node with a command, and return its files of lamp."""
    done = dpip(*command, "--json", **variables)
    assert done.returncode == 0, done.stderr
    return filenames(json.loads(done.stdout)["url"], "lamp")


@pytest.mark.parametrize("variable", ["PIP_INDEX_URL", "PIP_CONFIG_FILE"])
def test_a_node_that_is_started_by_hand(company: FixtureIndex, variable: str) -> None:
    Path("company.conf").write_text(f"[install]\nindex-url = {company.url}\n")
    value = company.url if variable == "PIP_INDEX_URL" else "company.conf"
    assert served("node", "start", **{variable: value}) == [OURS.filename]
    assert served("node", "restart") == [OURS.filename]
