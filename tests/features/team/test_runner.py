"""A CI runner is a member by one variable, without `dpip join`."""

from __future__ import annotations

import re
import sys
import time
import tomllib
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.lib.team import Team
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel
from tests.node.http.serving import with_tls

from dpip.base.http.invitation import Invitation
from dpip.features.team.stored_rules import Teams
from dpip.settings import find_home
from dpip.store.databases import Databases

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]
PROJECT = """
[project]
name = "shop"
version = "0"
dependencies = ["acme-tool", "demo"]

[[tool.uv.index]]
name = "team"
url = "{node}/private/"
"""


def test_one_variable_gives_a_runner_the_packages_and_rules_of_its_team(tmp_path: Path) -> None:
    home, folder = tmp_path / "server", tmp_path / "wheels"
    with (
        FixtureIndex() as index,
        node(home, "--index-url", index.url, port=0, DPIP_PRIVATE_READERS="192.0.2.0/24") as server,
    ):
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1"))
        index.add("acme-tool", wheel("acme-tool", "99.0"))
        secret = token(server, "--project", "acme-tool")
        assert upload(server, secret, wheel("acme-tool", "1.0", requires=["demo"]))[0] == 200
        command(home, "block", "demo==1.1", "--why", "steals tokens")
        invitation = command(home, "invite", "ci", "--json")["invitation"]
        done = dpip(
            "download", "acme-tool", "--dest", str(folder),
            DPIP_TEAM=invitation, DPIP_INDEX_URL=index.url, DPIP_PORT="0",
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        assert index.count("/simple/acme") == 0
    assert sorted(path.name.split("-py3")[0] for path in folder.iterdir()) == [
        "acme_tool-1.0",
        "demo-1.0",
    ]


def files_with(secret: str, folder: Path) -> list[str]:
    files = (path for path in folder.rglob("*") if path.is_file() and not path.is_symlink())
    return [path.name for path in files if secret.encode() in path.read_bytes()]


@pytest.mark.parametrize("was_stored", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_later_job_without_the_secret_gets_no_private_package(
    team: Team, machine: Machine, was_stored: bool
) -> None:
    server, index = team.nodes["server"], team.index
    index.add("demo", wheel("demo", "1.0"))
    index.add("acme-tool", wheel("acme-tool", "99.0"))
    assert (
        upload(server, token(server, "--project", "acme-tool"), wheel("acme-tool", "1.0"))[0] == 200
    )
    secret: dict[str, Any] = {"DPIP_TEAM": team.run("server", "invite", "ci")}
    team_token = Invitation.parse(secret["DPIP_TEAM"]).token
    del machine.environ["PIP_INDEX_URL"]
    machine.environ.pop("PIP_CONFIG_FILE", None)
    machine.dpip("config", "set", "index_url", index.url)
    pip = (sys.executable, "-m", "pip", "download", "--no-input", "--no-cache-dir")
    if was_stored:
        machine.dpip("join", "--store-token", "--no-service", **secret)
        machine.call(*pip, "acme-tool")
        assert "config.toml" in files_with(team_token, machine.home)
        assert "uv.toml" in files_with("proxy-index", machine.home)

    machine.dpip("join", **secret)
    assert "acme-tool" in machine.dpip("download", "acme-tool", **secret).stdout
    machine.dpip("run", "--", *pip, "acme-tool", **secret)
    machine.dpip("setup", "--no-service", **secret)
    assert files_with(team_token, machine.home) == files_with("dpip-read-", machine.home) == []

    machine.dpip("join", **secret)
    machine.call(*pip, "demo")
    machine.call(*pip, "acme-tool", code=1)
    for way in ([], ["--use-pip"]):
        assert "dpip join" in machine.dpip("download", *way, "acme-tool", code=6).stderr
    # Its rules could never be renewed, so public packages stop too.
    for argv in (("download", "demo"), ("resolve", "demo"), ("run", "true"), ("index", "publish")):
        said = machine.dpip(*argv, code=6).stderr
        assert all(word in said for word in ("DPIP_TEAM", "DPIP_HOME", "`dpip leave`")), said
    machine.dpip("download", "demo", **secret)
    machine.dpip("leave")
    machine.dpip("download", "demo")
    assert index.count("/simple/acme") == 0


@pytest.mark.promise(name="signed-rules")
@pytest.mark.full
def test_with_its_cache_a_runner_installs_while_the_team_is_down(tmp_path: Path) -> None:
    home, cache = tmp_path / "server", str(tmp_path / "dpip-cache.tar")
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1"))
        index.add("acme-tool", wheel("acme-tool", "99.0"))
        with node(home, "--index-url", index.url) as server:
            tool = wheel("acme-tool", "1.0", requires=["demo"])
            assert upload(server, token(server, "--project", "acme-tool"), tool)[0] == 200
            command(home, "block", "demo==1.1", "--why", "steals tokens")
            invitation = command(home, "invite", "ci", "--json")["invitation"]
            job = {"DPIP_TEAM": invitation, "DPIP_INDEX_URL": index.url, "DPIP_PORT": "0"}
            first = dpip("download", "acme-tool", "--dest", str(tmp_path / "first"), **job)
            assert first.returncode == 0, first.stderr
            assert dpip("node", "backup", "--packages-only", cache, **job).returncode == 0
            dpip("node", "stop")

        job["DPIP_HOME"] = str(tmp_path / "next")
        assert dpip("node", "restore", cache, **job).returncode == 0
        try:
            done = dpip("download", "acme-tool", "--dest", str(tmp_path / "wheels"), **job)
            # For plain pip and uv.
            joined = dpip("join", "--no-setup", **job)
        finally:
            dpip("node", "stop", **job)
        assert index.count("/simple/acme") == 0
    for step in (done, joined):
        assert step.returncode == 0, step.stderr
        assert re.search(r"cannot be reached.*its rules of \d+ \w+ ago still apply", step.stderr)
    assert "blocks: 1" in joined.stdout
    wheels = sorted(path.name.split("-py3")[0] for path in (tmp_path / "wheels").iterdir())
    assert wheels == ["acme_tool-1.0", "demo-1.0"]


@pytest.mark.promise(name="signed-rules")
@pytest.mark.parametrize(("minutes", "is_said"), [(5, False), (45, True)])
def test_a_laptop_that_is_cut_off_says_so_within_the_hour(
    tmp_path: Path, minutes: int, is_said: bool
) -> None:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        laptop = {"DPIP_INDEX_URL": index.url, "DPIP_PORT": "0"}
        with node(tmp_path / "server", "--index-url", index.url):
            invitation = command(tmp_path / "server", "invite", "--json")["invitation"]
            assert dpip("join", "--no-setup", invitation, **laptop).returncode == 0
        with Databases(find_home()) as databases:
            Teams(databases.state).confirm(time.time() - 60 * minutes)
        with node(find_home(), "--index-url", index.url):
            done = dpip("download", "demo", "--dest", str(tmp_path / "wheels"), **laptop)
    assert done.returncode == 0, done.stderr
    assert (f"its rules of {minutes} minutes ago still apply" in done.stderr) == is_said


def test_a_refused_certificate_of_the_server_is_mentioned_at_once(tmp_path: Path) -> None:
    home, port = tmp_path / "server", free_port()
    with (
        FixtureIndex() as index,
        node(home, "--index-url", index.url, port=0, **with_tls(tmp_path, port)),
    ):
        index.add("demo", wheel("demo", "1.0"))
        laptop = {"DPIP_INDEX_URL": index.url, "DPIP_PORT": "0"}
        trusted = dict.fromkeys(
            ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"], str(tmp_path / "chain.pem")
        )
        url = f"https://127.0.0.1:{port}"
        invitation = command(home, "invite", "--url", url, "--json")["invitation"]
        assert dpip("join", "--no-setup", invitation, **laptop, **trusted).returncode == 0
        with node(find_home(), "--index-url", index.url):
            done = dpip("download", "demo", "--dest", str(tmp_path / "wheels"), **laptop)
    assert done.returncode == 0, done.stderr
    assert re.search(r"warning: the team server .*certificate", done.stderr)


def test_a_lock_with_the_teams_index_and_a_patch_is_prefetched(tmp_path: Path) -> None:
    home, project = tmp_path / "server", tmp_path / "shop"
    archives = wheel("acme-tool", "1.0"), wheel("demo", "1.0+acme1")
    with FixtureIndex() as index, node(home, "--index-url", index.url, port=0) as server:
        index.add("demo", wheel("demo", "1.0"))
        assert dpip("private", "extend", "demo", DPIP_HOME=str(home)).returncode == 0
        for archive in archives:
            assert upload(server, token(server), archive)[0] == 200
        invitation = command(home, "invite", "ci", "--json")["invitation"]
        member = {"DPIP_TEAM": invitation, "DPIP_INDEX_URL": index.url, "DPIP_PORT": "0"}
        project.mkdir()
        (project / "pyproject.toml").write_text(PROJECT.format(node=server.url))
        lock = [
            "resolve",
            "-r",
            str(project / "pyproject.toml"),
            "-o",
            str(project / "pylock.toml"),
        ]
        for argv in (lock, ["prefetch", str(project)], ["prefetch", "--check", str(project)]):
            done = dpip(*argv, **member)
            assert done.returncode == 0, done.stdout + done.stderr
        packages = tomllib.loads((project / "pylock.toml").read_text())["packages"]
        assert [(each["version"], each["index"].rstrip("/")) for each in packages] == [
            (version, f"{server.url}/private") for version in ("1.0", "1.0+acme1")
        ]
