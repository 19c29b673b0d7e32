"""A private package in each command: it arrives, PyPI is not asked, and no file names the node."""

import re

import pytest
from tests.combinations.everyday import hosts, wheels
from tests.combinations.states import World, fresh, member, set_up, upload_acme
from tests.lib.network import PUBLIC, PUBLIC_FILES

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]
NO_URL = "dpip knows no URL for acme but that of this machine's node"


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as world:
        yield world
        assert not [x for x, _ in world.network.requests if "acme" in x.target]


def test_a_member_names_the_teams_server(world):
    user = member(world)
    team = user.environ["TEAM"]
    user.write({"requirements.txt": "acme\nlamp\n"})
    assert "acme==1.0" in user.run("dpip run -- uv pip compile requirements.txt")
    for names in ("lamp", "acme lamp"):
        assert f"--index-url {team}/simple/\n" in user.run(f"dpip resolve {names} --emit-index-url")
    lock = user.run("dpip resolve -q acme --format pylock")
    assert set(re.findall(r"http://[^/]+", lock)) == {team}
    for command in ("dpip run -- uv pip compile -o pylock.toml requirements.txt", "dpip lock acme"):
        lock = user.run(f"{command} > /dev/null 2>&1; cat pylock.toml; rm pylock.toml")
        assert set(re.findall(r"http://[^/]+", lock)) == {team}
    user.run("dpip mirror init --yes -r requirements.txt")
    assert "complete: 2 projects" in user.run("dpip mirror sync")


@pytest.mark.full
def test_a_lock_file_keeps_the_private_index_however_the_invitation_spells_it(world):
    user = member(world, host="LocalHost")
    private = f"{user.environ['TEAM']}/private/"
    lock = user.run(f"dpip resolve -q acme --index-url {private} --format pylock")
    assert f'index = "{private}"'.lower() in lock.lower()


@pytest.mark.full
@pytest.mark.parametrize("tool", ["pip", "uv", "poetry", "pdm"])
def test_a_member_carries_it_across_a_gap_only_on_request(world, tool):
    user = member(world)
    team = user.environ["TEAM"]
    head = "[project]\nname = 'room'\nversion = '1'\nrequires-python = '>=3.11'\n"
    head += "dependencies = ['acme', 'lamp']\n"
    settings, install = {
        "pip": ("", "pip install -r requirements.txt"),
        "uv": (f"[[tool.uv.index]]\nname = 'team'\nurl = '{team}/private/'", "uv sync --locked"),
        "poetry": (
            (
                f"[tool.poetry]\npackage-mode = false\n[[tool.poetry.source]]\nname = 'team'\n"
                f"url = '{team}/private/'\n[[tool.poetry.source]]\nname = 'PyPI'\n"
                "priority = 'supplemental'"
            ),
            "poetry install",
        ),
        "pdm": (
            (
                f"[tool.pdm]\ndistribution = false\n[[tool.pdm.source]]\nname = 'pypi'\n"
                f"url = '{team}/simple/'"
            ),
            "pdm sync",
        ),
    }[tool]
    if tool == "pip":
        user.write({"requirements.txt": "acme\nlamp\n"})
    else:
        user.write({"pyproject.toml": head + settings})
        user.run(f"dpip run -- {tool} lock")
        assert set(re.findall(r"http://[^/]+", user.files()[f"{tool}.lock"])) <= {team}
    assert "1 stored" in user.run("dpip prefetch --build")
    assert "--include-private" in user.run("dpip snapshot create -o ../../a.car", fails=True)
    user.run("dpip snapshot create --include-private -o ../../a.car")
    assert "acme-1.0" in wheels(user, user.run("dpip snapshot show --json ../../a.car"))
    closed = world.closed("closed")
    closed.write(user.files())
    closed.run(f"dpip snapshot use --include-private ../../a.car; dpip run -- {install}")
    assert "acme 1.0 by the team" in closed.installed()


@pytest.mark.full_except("fresh")
@pytest.mark.parametrize("state", [fresh, set_up(fresh)], ids=["fresh", "setup"])
def test_an_upload_has_no_url_unless_the_node_is_named(world, state):
    user = state(world)
    url = f"http://127.0.0.1:{user.run('dpip config get port').strip()}"
    user.run("dpip status || dpip node start")
    upload_acme(user, url)
    for options in ("-o pylock.toml", "--format json", "--emit-index-url -o requirements.txt"):
        assert NO_URL in user.run(f"dpip resolve acme lamp {options}", fails=True)
    for command in ("run -- uv pip compile -o pylock.toml <(echo acme)", "lock acme"):
        assert "must not name this index" in user.run(f"dpip {command}", fails=True)
    assert not user.files()
    assert "acme==1.0" in user.run("dpip resolve acme --format requirements")
    assert hosts(user, user.run("dpip resolve -q lamp --emit-index-url")) == {PUBLIC}
    assert f"{url}/files/" in user.run(f"dpip resolve acme --format pylock -i {url}/simple/")
    user.run("dpip pack acme lamp -m acme -o ~/a.pyz; python -m zipfile -e ~/a.pyz ~/packed")
    assert hosts(user, user.run("cat ~/packed/*.json")) == {PUBLIC_FILES}

    user.run("dpip config set public_url https://packages.example")
    lock = user.run("dpip resolve -q acme --format pylock")
    assert hosts(user, lock) == {"packages.example"}


@pytest.mark.full_except("https://packages.example")
@pytest.mark.parametrize("public", ["https://packages.example", "https://Corp.example:443/dpip/"])
def test_the_owner_uses_files_that_name_the_public_url(world, public):
    user = fresh(world)
    user.run(f"dpip config set public_url {public}; dpip node start")
    upload_acme(user, f"http://127.0.0.1:{user.run('dpip config get port').strip()}")
    public = public.rstrip("/").lower().replace(":443", "")
    project = "[project]\nname = 'room'\nversion = '1'\nrequires-python = '>=3.11'\n"
    user.write({"pyproject.toml": project})
    user.run(f"dpip run -- uv add --index team={public}/private/ acme")
    user.run("dpip run -- uv add lamp")
    lock = user.files()["uv.lock"]
    assert f'registry = "{public}/private/"' in lock
    assert f'url = "{public}/files/' in lock
    assert f"https://{PUBLIC}/simple" in lock
    assert "+ acme==1.0" in user.run("rm -r .venv; dpip run -- uv sync --locked --no-cache")
    user.run("uv cache clean; rm -r .venv; dpip run -- uv sync --locked")
    assert "+ acme==1.0" in user.run("rm -r .venv; uv sync --locked --offline")

    user.run("dpip resolve acme lamp --emit-index-url -o requirements.txt")
    assert f"--index-url {public}/simple/" in user.files()["requirements.txt"]
    user.run("dpip resolve acme lamp -o pylock.toml")
    for file in ("requirements.txt", "pylock.toml"):
        install = f"rm -rf ~/target; dpip install --target ~/target -r {file}"
        assert "acme-1.0" in user.run(install)
    assert "1 stored" in user.run("dpip prefetch requirements.txt")

    user.write({"pyproject.toml": project})
    user.run(f"rm uv.lock; dpip run -- uv add --default-index {public}/simple/ acme lamp")
    assert "1 stored" in user.run("dpip prefetch uv.lock")
    assert "could not be checked" not in user.run("dpip outdated -r uv.lock")
