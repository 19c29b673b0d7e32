import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel


@pytest.mark.process
def test_a_blocked_release_is_not_installed(machine: Machine, index: FixtureIndex) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    machine.dpip("block", "lamp==2.0", "--why", "steals tokens")
    assert "steals tokens" in machine.dpip("install", "lamp==2.0", code=1).stderr
    machine.dpip("install", "lamp")
    assert machine.run("python -c 'import lamp; print(lamp.__version__)'") == "1.0\n"
