import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode
from tests.lib.wheels import wheel


@pytest.mark.process
def test_a_page_lists_the_releases(running_node: LocalNode, index: FixtureIndex) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    assert running_node.ask("/simple/lamp/").json()["versions"] == ["1.0"]
    assert running_node.ask("/simple/desk/").status == 404
