"""A package in a folder of --find-links is looked up on the indexes all the same."""

import pytest
from tests.lib.wheels import Wheel

pytestmark = pytest.mark.process
INHOUSE = Wheel("inhouse", "1.0", "the project")


@pytest.mark.full_except("public")
@pytest.mark.parametrize("name", ["public", "private", "no index"])
def test_it_installs_offline_after_prefetch(world, name):
    user = world.connected("user")
    (user.project / "wheels").mkdir()
    (user.project / "wheels" / INHOUSE.filename).write_bytes(INHOUSE.content)
    other = "--no-index" if name == "no index" else "lamp"
    user.write({"requirements.txt": f"--find-links wheels\ninhouse\n{other}\n"})
    if name == "private":
        user.run("dpip rules route set inhouse private")
    assert "1 stored" in user.run("dpip prefetch && dpip prefetch --check")
    assert any("inhouse" in x.target for x, _ in world.network.requests) == (name == "public")
    with user.disconnected():
        user.run("dpip run -- uv pip install -r requirements.txt")
    assert "inhouse 1.0 by the project" in user.installed()
