"""Commands on a member say what has happened, briefly."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.cli.commands.new_user import PIP, PROJECT, in_new_shell, index, run, user
from tests.features.guard.records import command
from tests.features.team.guides import TEAM, code_in
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel

from dpip.client.setup.record import SetupRecord
from dpip.settings import find_home

__all__ = ["index", "user"]
pytestmark = pytest.mark.process


@pytest.fixture
def server(tmp_path: Path, user: Path) -> Iterator[LocalNode]:
    """A team server with two releases of a private package, which needs a token."""
    with node(tmp_path / "server", port=0, DPIP_PRIVATE_READERS="192.0.2.0/24") as running:
        secret = token(running)
        for version in ("1.0", "2.0"):
            assert upload(running, secret, wheel("acme-tool", version))[0] == 200
        yield running


def invitation(server: LocalNode) -> str:
    return str(command(server.home, "invite", "--json")["invitation"])


@pytest.mark.full
def test_join_is_brief_and_points_to_the_gaps(server: LocalNode) -> None:
    joined = dpip("join", invitation(server))
    # One is the warning that this server has no HTTPS.
    assert len((joined.stdout + joined.stderr).splitlines()) == 6, joined
    for said in (joined.stdout, dpip("doctor").stdout):
        assert "`dpip doctor --gaps`" in said
        assert "an earlier install" not in said
    assert "an earlier install" in dpip("doctor", "--gaps").stdout


def join_and_agree(*arguments: str) -> None:
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "r+b", 0) as person, os.fdopen(terminal, "r+b", 0) as tty:
        person.write(b"y\n")
        subprocess.run([*DPIP, "join", *arguments], stdin=tty, stderr=tty, check=True)


def test_the_switch_to_the_teams_index_lasts_until_leave(server: LocalNode, user: Path) -> None:
    config = user / ".config" / "pip" / "pip.conf"
    config.parent.mkdir(parents=True)
    config.write_text(PIP.format(url="http://127.0.0.1:9/simple/"))
    join_and_agree("--no-setup", invitation(server))
    of_team = dpip("config", "get", "index_url").stdout.strip()
    assert of_team
    assert dpip("setup", "--no-service").returncode == 0
    assert dpip("setup", "--undo").returncode == 0
    assert dpip("config", "get", "index_url").stdout.strip() == of_team
    assert dpip("leave").returncode == 0
    assert not dpip("config", "get", "index_url").stdout.strip()


@pytest.mark.full
@pytest.mark.parametrize("has_terminal", [True, False])
def test_join_offers_the_teams_index_in_place_of_the_old_one(
    server: LocalNode, user: Path, has_terminal: bool
) -> None:
    config = user / ".config" / "pip" / "pip.conf"
    config.parent.mkdir(parents=True)
    with FixtureIndex() as old:
        config.write_text(before := PIP.format(url=old.url))
        if has_terminal:
            join_and_agree(invitation(server))
        else:
            last = dpip("join", invitation(server)).stdout.splitlines()[-1]
            assert f"still come from {old.url}" in last
            assert dpip(*last.split("`")[-2].split()[1:]).returncode == 0
    Path("pyproject.toml").write_text(PROJECT)
    locked = in_new_shell("uv", "lock")
    assert locked.returncode == 0, locked.stderr
    assert dpip("leave").returncode == 0
    assert config.read_text() == before
    assert bool(dpip("config", "get", "index_url").stdout.strip()) != has_terminal


def test_a_member_lists_the_teams_packages_and_blocks_only_for_itself(server: LocalNode) -> None:
    command(server.home, "rules", "route", "set", "acme-later", "private")
    assert dpip("join", "--no-setup", invitation(server)).returncode == 0
    with node(find_home(), "--offline", port=0):
        assert "acme-tool, but its node" in dpip("private", "list").stderr
    with node(find_home(), port=0):
        listed = dpip("private", "list", "--json")
    names = [row["filename"] for row in json.loads(listed.stdout)]
    assert names == [f"acme_tool-{version}-py3-none-any.whl" for version in ("1.0", "2.0")]
    assert listed.stderr == ""
    block = ("block", "demo", "--why", "steals")
    assert f"machine only. For the whole team, run it on {server.url}" in dpip(*block).stdout
    assert "machine only" not in dpip(*block, "--home", str(server.home)).stdout


@pytest.mark.full
def test_poetry_gets_the_reason_for_a_blocked_private_release(server: LocalNode) -> None:
    assert dpip("join", "--no-setup", invitation(server)).returncode == 0
    Path("pyproject.toml").write_text(
        PROJECT.replace("demo", "acme-tool")
        + "[tool.poetry]\npackage-mode = false\n"
        + f'source = [{{name = "team", url = "{server.url}/private/"}}]\n'
    )
    poetry = ("run", "--", str(require("poetry")), "--no-cache")
    variables = {"POETRY_KEYRING_ENABLED": "false", "DPIP_PORT": "0"}
    assert dpip(*poetry, "lock", **variables).returncode == 0
    command(server.home, "block", "acme-tool==2.0", "--why", "leaks a key")
    done = dpip(*poetry, "install", **variables)
    assert done.returncode != 0
    assert "dpip: acme-tool==2.0 is blocked by the team server: leaks a key" in done.stderr


@pytest.mark.full
def test_blocks_apply_to_a_job_without_dpip(
    server: LocalNode, index: PublicIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The job can reach PyPI, and uv's cache has the release from before the block."""
    monkeypatch.delenv("UV_NO_CACHE")
    monkeypatch.setenv("NODE_TOKEN", token(server, "--read-only"))
    recipe = code_in("ci.md", "A job without dpip", "sh")
    recipe = recipe.replace(TEAM, server.url).replace("packages.example", "127.0.0.1")

    def job(line: str) -> subprocess.CompletedProcess[str]:
        return run("sh", "-ec", f"rm -rf .venv\n{recipe}{line}")

    Path("pyproject.toml").write_text(PROJECT)
    assert run("uv", "sync").returncode == 0
    done = job(f"uv add --index team={server.url}/private/ acme-tool")
    assert "+ acme-tool==2.0" in done.stderr, done.stderr
    command(server.home, "block", "demo==1.0", "--why", "steals")
    for line in ("uv sync --locked", f"{DPIP[0]} -m pip download demo==1.0"):
        done = job(line)
        assert done.returncode != 0
        assert "steals" in done.stdout + done.stderr
    assert index.count("/simple/acme") == 0


@pytest.mark.full
def test_a_member_leaves_although_its_earlier_port_is_taken(server: LocalNode) -> None:
    assert dpip("join", invitation(server)).returncode == 0
    record = SetupRecord.of(find_home())
    with record.saved():
        # The server's port stands in for the default one, which a test must not use.
        record.settings["port"] = [urlsplit(server.url).port, record.port]
    assert dpip("node", "stop").returncode == 0
    assert in_new_shell("true").returncode == 0
    left = dpip("leave")
    assert left.returncode == 0, left.stderr
    assert not dpip("config", "get", "team").stdout.strip()


@pytest.mark.parametrize("order", [1, -1], ids=["mirror first", "team first"])
def test_a_mirror_does_not_seem_to_bind_a_team(tmp_path: Path, order: int) -> None:
    commands = [("mirror", "init", "--allow", "lamp"), ("invite", "alice")][::order]
    with node(tmp_path / "server") as running:
        first, second = (dpip(*each, "--home", str(running.home)) for each in commands)
        later = dpip("invite", "bob", "--home", str(running.home))
    assert (first.returncode, second.returncode, later.returncode) == (0, 0, 0)
    assert "do not bind" not in first.stderr + later.stderr
    assert second.stderr.count("do not bind the members") == 1
    assert "`dpip block`" in second.stderr


def test_rules_that_are_written_by_hand_get_that_warning_once(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(tmp_path / "server", "--index-url", index.url) as running:
        index.add("lamp", wheel("lamp", "1.0"))
        home = ("--home", str(running.home))
        assert dpip("invite", "alice", *home).returncode == 0
        (running.home / "mirror.toml").write_text('[mirror]\nallow = ["lamp"]\n')
        first, second = (dpip("mirror", "sync", *home, DPIP_INDEX_URL=index.url) for _ in range(2))
    assert (first.returncode, second.returncode) == (0, 0)
    assert first.stderr.count("do not bind the members") == 1
    assert "do not bind" not in second.stderr


def test_an_invitation_has_the_public_url_of_the_running_node(tmp_path: Path) -> None:
    with node(tmp_path / "server", port=0, DPIP_PUBLIC_URL="https://packages.example") as running:
        invited = dpip("invite", "--home", str(running.home), DPIP_PUBLIC_URL="")
    assert invited.stdout.endswith("@packages.example\n")


@pytest.mark.full
def test_doctor_fails_while_pip_bypasses_the_team_for_the_old_index(
    server: LocalNode, user: Path
) -> None:
    config = user / ".config" / "pip" / "pip.conf"
    config.parent.mkdir(parents=True)
    with FixtureIndex() as old:
        config.write_text(PIP.format(url=old.url))
        assert dpip("join", "--no-setup", invitation(server)).returncode == 0
        done = dpip("doctor", DPIP_PORT="0")
        assert done.returncode == 1
        assert "problem: plain pip may bypass the team's" in done.stdout

        assert dpip("setup").returncode == 0
        after = in_new_shell(*DPIP, "doctor")
        assert after.returncode == 0, after.stdout
        assert "bypasses" not in after.stdout
        assert f"still come from {old.url}" in after.stdout


def test_chores_on_a_member_point_to_the_server(server: LocalNode) -> None:
    def check_chores() -> None:
        for chore in (
            "private delete acme-tool",
            "private delete acme-* --older-than 90d",
            "private yank acme_tool-1.0-py3-none-any.whl",
            "private token remove team",
            "team remove team",
        ):
            done = dpip(*chore.split())
            assert done.returncode == 1, chore
            assert f"on its server, {server.url}" in done.stderr, chore

    assert "its server" not in dpip("team", "remove", "team").stderr
    assert dpip("join", "--no-setup", invitation(server)).returncode == 0
    check_chores()
    with node(find_home(), port=0):
        check_chores()
