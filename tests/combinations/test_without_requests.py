"""What a tool or a command gets without asking the node: caches, local files and settings."""

from datetime import UTC, datetime

import pytest
from tests.combinations.states import COMPANY_INDEX, STATES, World, fresh, upload_acme
from tests.lib.network import COMPANY
from tests.lib.network_index import Index
from tests.lib.wheels import Wheel

from dpip.base.system.sockets import can_tell_users

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]
PROJECT = "[project]\nname='room'\nversion='1'\nrequires-python='>=3.11'\ndependencies=['desk']\n"
TOKEN = "Xq7Zp3Kw9Lm2Vb8Tn4Rc"


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as world:
        yield world


def refused(machine, command):
    """Return the output of a command that has to fail in an empty environment, and leave it so."""
    machine.run("rm -rf .venv/lib/*/site-packages/[a-z]*")
    said = machine.run(command, fails=True)
    assert not machine.installed(), command
    return said


@pytest.mark.skipif(not can_tell_users(), reason="the system names no socket's user")
def test_plain_tools_read_private_packages_without_a_token_unless_netrc_interferes(world):
    user = STATES["setup"](world)
    upload_acme(user, f"http://127.0.0.1:{user.run('dpip config get port').strip()}")
    user.run("! grep -r dpip-read- ~/.config; uv pip install acme; pip download acme")
    assert user.installed() == {"acme 1.0 by the team"}

    user.run("echo 'default login me password other' >> ~/.netrc; dpip setup")
    user.run("grep -q dpip-read- ~/.config/pip/pip.conf; pip download --no-cache-dir acme")


def test_the_node_of_another_home_is_written_only_if_it_is_named(world):
    user = STATES["setup"](world)
    index = f"http://127.0.0.1:{user.run('dpip config get port').strip()}/dpip/simple/"
    resolve = f"DPIP_HOME={user.home}/other DPIP_PORT=0 dpip resolve lamp"
    try:
        for options in ("--format pylock", "--format json", "--emit-index-url"):
            assert "another data directory" in user.run(f"{resolve} {options}", fails=True)
        assert "lamp==1.0" in user.run(resolve)
        assert index in user.run(f"{resolve} --emit-index-url --index-url {index}")
    finally:
        user.attempt("dpip node stop --home ~/other")


def test_a_young_deleted_file_comes_from_no_cache_until_it_is_pinned(world):
    young = Wheel("desk", "2.0", "a thief", uploaded=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}")
    world.pypi.wheels.append(young)
    user = STATES["setup"](world)
    user.write({"pyproject.toml": PROJECT})
    user.run("""
        dpip run -- uv sync; uv sync --reinstall
        dpip resolve desk -o pylock.toml; dpip download desk -d wheels
        dpip install --force-reinstall -r pylock.toml
        dpip run -- pip install --force-reinstall -r pylock.toml
    """)
    world.pypi.wheels.remove(young)
    refused(user, "dpip node restart; dpip install desk==2.0")

    refused(user, "uv sync --frozen")
    for command in (
        "dpip run -- uv sync --frozen",
        "dpip install -r pylock.toml",
        "dpip run -- pip install -r pylock.toml",
        "dpip install -f wheels desk",
    ):
        assert f"dpip store pin {young.filename}" in refused(user, command)
    user.run(f"dpip store pin {young.filename}; dpip run -- uv sync --frozen")
    assert user.installed() == {"desk 2.0 by a thief"}


def test_a_blocked_local_wheel_is_refused_beforehand(world):
    user, desk = fresh(world), Wheel("desk", "1.0", "a thief")
    path = f"wheels/{desk.filename}"
    (user.project / "wheels").mkdir()
    (user.project / path).write_bytes(desk.content)
    user.write(
        {
            "path.txt": f"./{path}\n",
            "links.txt": "--no-index\n-f wheels\ndesk\n",
            "pyproject.toml": f"{PROJECT}[tool.uv.sources]\ndesk={{path='{path}'}}\n",
        }
    )
    user.run("uv lock; uv export -o pylock.toml; dpip block desk==1.0 --why steals")
    for command in (
        "run -- pip install -r path.txt",
        "run -- uv pip install -r links.txt",
        "run -- uv pip sync pylock.toml",
        "run -- uv sync",
        "run -- uv sync --frozen",
        "resolve -r links.txt --download out",
        "pack -r path.txt -m desk -o out",
        "pack -r links.txt -m desk -o out",
    ):
        assert "steals; its file is in" in refused(user, f"dpip {command}")
        assert not (user.project / "out").exists()
    user.run("dpip run -- uv pip install lamp")


def test_a_backup_of_packages_has_no_query_of_a_link_and_replaces_no_full_one(world):
    user = fresh(world)
    world.network.hosts[COMPANY] = Index([Wheel("safe", "1.0", "us")], link_query=f"token={TOKEN}")
    install = f"dpip install --no-cache-dir --force-reinstall -i {COMPANY_INDEX} safe"
    user.run(f"{install}; dpip node backup --packages-only ~/b.tar; dpip node backup ~/full.tar")
    assert TOKEN.encode() not in (user.home / "b.tar").read_bytes()
    full = (user.home / "full.tar").read_bytes()
    assert "full backup" in user.run("dpip node backup --packages-only ~/full.tar", fails=True)
    assert (user.home / "full.tar").read_bytes() == full

    user.run("dpip node backup --packages-only ~/b.tar; dpip node stop")
    user.environ |= {"DPIP_HOME": str(user.home / "next"), "DPIP_PORT": "0"}
    user.run("dpip node restore ~/b.tar")
    with user.disconnected():
        # The pages are compressed, so only their links show what they have.
        assert TOKEN not in user.run(f"{install} --report -")
    user.run(f"{install}; dpip node stop")
