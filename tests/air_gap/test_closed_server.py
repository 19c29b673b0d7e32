"""A server with a snapshot gives its clients what a connected one would."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import INSTALL, LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import Machine, World
from tests.parity.network import TORCH, TORCH_FILES
from tests.ports import free_port

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(900)]
OF_INDEXES = [SOURCES[name] for name in ("PyPI", "second index", "source archive")]


@dataclass
class Team:
    """A closed `server` at `url`, with a snapshot from a `connected` machine."""

    world: World
    connected: Machine
    server: Machine
    url: str

    def locked(self, tool: str, *dependencies: Dependency) -> tuple[dict[str, str], set[str]]:
        """Return the files of a project, and what it installs with the internet."""
        self.connected.run("rm -f *")
        self.connected.start_afresh()
        self.connected.write(project(tool, *dependencies))
        self.connected.run(f"{LOCK[tool]}; {INSTALL[tool]}")
        return self.connected.files(), self.connected.installed()

    def member(self, name: str) -> Machine:
        member = self.world.closed(name)
        [invitation] = re.findall(
            r"http://\S+@\S+", self.server.run(f"dpip invite {name} --url {self.url}")
        )
        member.run(f"dpip config set port {free_port()}; dpip join {invitation}")
        return member


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    with World(tmp_path_factory.mktemp("team")) as world:
        port = free_port()
        team = Team(
            world, world.connected("open"), world.closed("server"), f"http://127.0.0.1:{port}"
        )
        team.locked("uv", *SOURCES.values())
        team.connected.run(f"dpip snapshot create --include-private -o {world.folder}/all.car")
        team.server.run(f"""
            dpip config set port {port}
            dpip config set host 0.0.0.0
            dpip config set public_hosts pypi,{TORCH}/whl/cpu={TORCH_FILES}/whl
            dpip snapshot use --include-private {world.folder}/all.car
            dpip node start
        """)
        yield team


@pytest.mark.parametrize("tool", INSTALL)
def test_a_member_installs_from_every_source(team: Team, tool: str) -> None:
    files, expected = team.locked(tool, *SOURCES.values())
    member = team.member(f"with-{tool}")
    member.write(files)
    member.run(THROUGH_DPIP[tool])
    assert member.installed() == expected
    assert member.files() == files


def test_a_member_installs_with_plain_tools(team: Team) -> None:
    files, expected = team.locked("uv", *OF_INDEXES)
    member = team.member("plain")
    member.write(files)
    member.run("uv sync --locked")
    assert member.installed() == expected
    for tool in ("pip", "uv pip"):
        member.start_afresh()
        member.run(f"{tool} install desk safe")
        assert member.installed() == {"desk 1.0 by PyPI", "safe 1.0 by the company"}


def test_an_image_installs_with_the_lines_of_the_guide(team: Team) -> None:
    files, expected = team.locked("uv", *OF_INDEXES)
    image = team.world.closed("image")
    image.write(files)
    fetch = "python -c 'import sys, urllib.request as r; r.urlretrieve(*sys.argv[1:])'"
    image.run(f"""
        mkdir -p ~/etc/uv
        {fetch} {team.url}/uv.toml ~/etc/uv/uv.toml
        {fetch} {team.url}/uv.sh ~/etc/uv/dpip.sh
        . ~/etc/uv/dpip.sh && uv sync --locked
    """)
    assert image.installed() == expected
    index = pytorch.INDEX.replace("https://", f"{team.url}/upstream/")
    for tool in ("pip", "uv --no-config pip"):
        image.start_afresh()
        image.run(f"{tool} install --index-url {index}/ lamp")
        assert "lamp 1.0+cpu by PyTorch" in image.installed()


def test_poetry_gets_a_private_package_from_a_primary_source(team: Team) -> None:
    text = project("poetry", SOURCES["private index"])["pyproject.toml"]
    team.connected.run("rm -f *")
    team.connected.write({"pyproject.toml": text.replace("explicit", "primary")})
    team.connected.run("poetry lock")
    team.server.start_afresh()
    team.server.write(team.connected.files())
    team.server.run("dpip run -- poetry install")
    assert team.server.installed() == {"safe 1.0 by the company"}


def test_a_server_on_all_addresses_is_also_the_index_on_loopback(team: Team) -> None:
    team.server.start_afresh()
    team.server.write(project("uv"))
    team.server.run(f"dpip run -- uv add --index team={team.url}/private/ safe")
    assert f'registry = "{team.url}/private/"' in team.server.files()["uv.lock"]


@pytest.mark.parametrize("tool", INSTALL)
def test_a_failed_install_names_what_is_missing_and_how_to_get_it(team: Team, tool: str) -> None:
    files, _ = team.locked(tool, Dependency("rug"))
    team.server.run("rm -f *")
    team.server.start_afresh()
    team.server.write(files)
    output = team.server.run(THROUGH_DPIP[tool], fails=True)
    assert re.search("dpip: not available offline: .*rug.*; run `dpip snapshot create", output)
