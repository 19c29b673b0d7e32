"""The lock file of somebody who follows a closed index works for those who do not."""

import pytest
from tests.air_gap.projects import LOCK, Dependency, project
from tests.combinations.states import World, following
from tests.lib.network import PUBLIC_FILES

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]


@pytest.mark.parametrize(
    ("lock", "install"),
    [
        (f"dpip run -- {LOCK['uv']}", "uv sync --locked"),
        ("dpip resolve lamp -o pylock.toml", "uv pip install -r pylock.toml"),
    ],
    ids=["uv", "resolve"],
)
def test_a_file_from_pypi_is_locked_with_its_url_there(tmp_path, lock, install):
    with World(tmp_path) as world:
        user = following(world, "--only")
        world.network.requests.clear()
        user.write(project("uv", Dependency("lamp")))
        assert "warning" not in user.run(lock)
        files = user.files()
        assert f"https://{PUBLIC_FILES}/packages/" in str(files)
        assert "dpip-followed-index" not in str(files)
        assert "lamp==1.0" in user.run(f"dpip run -- {install}")
        assert not [x for x, _ in world.network.requests if "lamp" in x.target]

        colleague = world.connected("colleague")
        colleague.write(files)
        assert "lamp==1.0" in colleague.run(install)
