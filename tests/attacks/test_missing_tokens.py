"""Real tools, set up as the guides say, while a stranger has a private name on the public index."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.guard.cached_index import CachedIndex, index
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.programs import require
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel

from dpip.base.http.invitation import Invitation
from dpip.client.setup.setup import poetry_file

__all__ = ["index"]  # fixtures
pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
PROJECT = "[project]\nname = 'shop'\nversion = '0'\nrequires-python = '>=3.11'\n"
POETRY = "[tool.poetry]\npackage-mode = false\n[[tool.poetry.source]]\nname = 'team'\n"
RECIPES = {
    "pip": "",
    "uv": "[[tool.uv.index]]\nname = 'team'\nurl = 'NODE/private/'",
    "poetry": f"{POETRY}url = 'NODE/private/'\n"
    "[[tool.poetry.source]]\nname = 'PyPI'\npriority = 'supplemental'",
    "poetry alone": f"{POETRY}url = 'NODE/simple/'",
    "pdm": "[tool.pdm]\ndistribution = false\n"
    "[[tool.pdm.source]]\nname = 'pypi'\nurl = 'NODE/simple/'",
}
OURS = {"acme-1.0", "lamp-1.0"}


@pytest.fixture
def server(index: CachedIndex, tmp_path: Path) -> Iterator[AnyNode]:
    index.add("lamp", wheel("lamp", "1.0"))
    with node(
        tmp_path / "server",
        DPIP_PRIVATE_READERS="192.0.2.0/24",
        DPIP_PUBLIC_SERVICES="public-packages",
    ) as running:
        secret = token(running)
        assert upload(running, secret, wheel("acme", "1.0", requires=["lamp"]))[0] == 200
        index.add("acme", wheel("acme", "99.0"))
        index.add("later", wheel("later", "99.0"))
        yield running
        assert index.count("/simple/acme") == 0


def installed(
    server: AnyNode, recipe: str, *start: str, name: str = "acme", **more: str
) -> set[str]:
    """Add a package to a new project, with empty caches; return the installed releases."""
    folder = Path(tempfile.mkdtemp(dir=Path.cwd()))
    (folder / "pyproject.toml").write_text(PROJECT + RECIPES[recipe].replace("NODE", server.url))
    venv.create(folder / ".venv", symlinks=True)
    tool = recipe.partition(" ")[0]
    argv = ["install", "--no-input", "--target", ".venv/site"] if tool == "pip" else ["add"]
    environ = {f"{tool.upper()}_CACHE_DIR": str(folder / "cache"), "PDM_CHECK_UPDATE": "0"}
    done = subprocess.run(
        [*start, str(require(tool)), *argv, name],
        cwd=folder, env=os.environ | environ | more, stdin=subprocess.DEVNULL, check=False,
    )  # fmt: skip
    releases = {path.stem for path in folder.glob(".venv/**/*.dist-info")}
    assert bool(releases) == (done.returncode == 0)
    return releases


def invite(server: AnyNode) -> Invitation:
    return Invitation.parse(command(server.home, "invite", "bob", "--json")["invitation"])


def revoke(server: AnyNode) -> None:
    command(server.home, "private", "token", "remove", "bob")


@pytest.mark.promise(name="invalid-tokens")
@pytest.mark.full_except("poetry")
@pytest.mark.parametrize("recipe", RECIPES)
def test_without_a_valid_token_no_tool_takes_a_strangers_package(
    server: AnyNode, recipe: str
) -> None:
    secret = invite(server).token
    netrc = Path("netrc").absolute()
    netrc.write_text(f"machine 127.0.0.1 login __token__ password {secret}")
    credentials = {"PIP_INDEX_URL": server.simple, "NETRC": str(netrc)}
    assert installed(server, recipe, **credentials) == OURS
    assert not installed(server, recipe, PIP_INDEX_URL=server.simple)
    revoke(server)
    assert not installed(server, recipe, **credentials)


@pytest.mark.promise(name="credentials")
def test_a_clone_gets_no_token_by_the_name_of_a_source(
    server: AnyNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}{os.pathsep}{require('poetry').parent}")
    invitation = invite(server)
    assert "a cloned project that sets a proxy for uv" in dpip("join", invitation.text).stdout
    assert invitation.token in poetry_file(os.environ).read_text()
    with FixtureIndex() as stranger:
        sources = [
            f"[[tool.poetry.source]]\nname = '{name}'\nurl = '{stranger.url}'\n"
            for name in ("dpip-team", "dpip-team-simple", "team")
        ]
        Path("pyproject.toml").write_text(f"{PROJECT}dependencies = ['acme']\n{''.join(sources)}")
        subprocess.run([require("poetry"), "--no-cache", "lock"], check=False)
    assert stranger.requests
    assert not any("authorization" in map(str.lower, each.headers) for each in stranger.requests)
    assert dpip("leave").returncode == 0
    assert not poetry_file(os.environ).exists()


@pytest.mark.promise(name="invalid-tokens")
@pytest.mark.full
@pytest.mark.parametrize("recipe", RECIPES)
def test_nor_does_a_member_whose_token_is_revoked(
    server: AnyNode, recipe: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}{os.pathsep}{require('poetry').parent}")
    assert dpip("join", invite(server).text).returncode == 0
    assert dpip("setup", "--uv", "file").returncode == 0
    start = (*DPIP, "run", "--") if recipe == "pdm" else ()
    assert installed(server, recipe, *start) == OURS
    revoke(server)
    command(server.home, "rules", "route", "set", "later", "private")
    dpip("status")  # asks the team server
    # The member's node goes on serving what it has stored.
    assert installed(server, recipe, *start) <= OURS
    if recipe != "pip":
        assert not installed(server, recipe, *start, name="later")


@pytest.mark.promise(name="invalid-tokens")
@pytest.mark.full
@pytest.mark.parametrize("recipe", RECIPES)
def test_nor_does_a_runner(server: AnyNode, recipe: str, tmp_path: Path) -> None:
    def job(home: str, invitation: str, first: str = "$0 -m dpip join --no-setup") -> set[str]:
        environ = {"DPIP_HOME": str(tmp_path / home), "DPIP_TEAM": invitation, "DPIP_PORT": "0"}
        script = f'{first} && $0 -m dpip run -- "$@"'
        try:
            return installed(server, recipe, "sh", "-c", script, sys.executable, **environ)
        finally:
            dpip("node", "stop", **environ)

    invitation = invite(server).text
    assert job("valid", invitation) == OURS
    assert not job("missing", "")
    if recipe != "pip":
        # A project that names the team's index is safe even without that first step.
        assert not job("careless", "", first="true")
    revoke(server)
    assert not job("revoked", invitation, first="true")
