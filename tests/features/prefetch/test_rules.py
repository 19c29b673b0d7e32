"""`dpip prefetch` and its `--check` under blocks and a cooldown say what is true of an install."""

from __future__ import annotations

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.mark.parametrize("subject", ["lamp", "lamp==1.0", "hash"])
def test_check_names_the_block_of_a_stored_package(
    machine: Machine, index: FixtureIndex, subject: str
) -> None:
    lamp = wheel("lamp", "1.0")
    index.add("lamp", lamp)
    machine.write({"requirements.txt": "lamp"})
    machine.dpip("prefetch")
    machine.dpip(
        "block", subject.replace("hash", f"sha256:{lamp.sha256}"), "--why", "steals tokens"
    )
    said = machine.dpip("prefetch", "--check", code=1).stdout
    assert "steals tokens" in said
    assert "cannot be read" not in said
