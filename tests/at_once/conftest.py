import pytest
from tests.at_once.commands import LARGE, SMALL, prepare
from tests.lib.scripted_index import ScriptedIndex


@pytest.fixture
def index():
    with ScriptedIndex() as started:
        started.add("lamp", SMALL)
        started.add("desk", LARGE)
        yield started


@pytest.fixture
def user(machine, index):
    prepare(machine, index.url)
    return machine
