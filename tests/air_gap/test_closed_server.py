"""A server with a snapshot gives its clients what a connected one would."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import INSTALL, LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import DESK, LAMP, SAFE, AirGap, AirGapMachine

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(900)]
OF_INDEXES = [SOURCES[name] for name in ("PyPI", "second index", "source archive")]


@dataclass
class ClosedTeam:
    """A closed `server` at `url`, with a snapshot from a `connected` machine."""

    world: AirGap
    connected: AirGapMachine
    server: AirGapMachine
    url: str

    def locked(self, tool: str, *dependencies: Dependency) -> tuple[dict[str, str], set[str]]:
        """Return the files of a project, and what it installs with the internet."""
        self.connected.run("rm -f *")
        self.connected.start_afresh()
        self.connected.write(project(tool, *dependencies))
        self.connected.run(f"{LOCK[tool]}; {INSTALL[tool]}")
        return self.connected.files(), self.connected.installed()

    def member(self, name: str) -> AirGapMachine:
        return self.world.member(name, self.server, self.url)


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedTeam]:
    with AirGap(tmp_path_factory.mktemp("team")) as world:
        team = ClosedTeam(world, world.connected("open"), *world.closed_server())
        team.locked("uv", *SOURCES.values())
        team.connected.run(f"dpip snapshot create --include-private -o {world.folder}/all.car")
        team.server.run(f"dpip snapshot use --include-private {world.folder}/all.car")
        team.server.run("dpip node start")
        yield team


def test_a_member_installs_with_plain_tools(team: ClosedTeam) -> None:
    files, expected = team.locked("uv", *OF_INDEXES)
    member = team.member("plain")
    member.write(files)
    member.run("uv sync --locked")
    assert member.installed() == expected
    for tool in ("pip", "uv pip"):
        member.start_afresh()
        member.run(f"{tool} install desk safe")
        assert member.installed() == {"desk 1.0 by PyPI", "safe 1.0 by the company"}


def test_an_image_installs_with_the_lines_of_the_guide(team: ClosedTeam) -> None:
    files, expected = team.locked("uv", *OF_INDEXES)
    image = team.world.image(team.server, team.url)
    image.write(files)
    image.run("uv sync --locked")
    assert image.installed() == expected
    index = pytorch.INDEX.replace("https://", f"{team.url}/upstream/")
    # As the guide says, uv takes this line only without the variables of the node's script.
    for tool in ("pip", "env -u UV_PROXY_INDEX uv pip"):
        image.start_afresh()
        image.run(f"{tool} install --index-url {index}/ lamp")
        assert "lamp 1.0+cpu by PyTorch" in image.installed()


def test_poetry_gets_a_private_package_from_a_primary_source(team: ClosedTeam) -> None:
    text = project("poetry", SOURCES["private index"])["pyproject.toml"]
    team.connected.run("rm -f *")
    team.connected.write({"pyproject.toml": text.replace("explicit", "primary")})
    team.connected.run("poetry lock")
    team.server.start_afresh()
    team.server.write(team.connected.files())
    team.server.run("dpip run -- poetry install")
    assert team.server.installed() == {"safe 1.0 by the company"}


def test_a_server_on_all_addresses_is_also_the_index_on_loopback(team: ClosedTeam) -> None:
    team.server.start_afresh()
    team.server.write(project("uv"))
    team.server.run(f"dpip run -- uv add --index team={team.url}/private/ safe")
    assert f'registry = "{team.url}/private/"' in team.server.files()["uv.lock"]


@pytest.mark.parametrize("tool", INSTALL)
def test_a_failed_install_names_what_is_missing_and_how_to_get_it(
    team: ClosedTeam, tool: str
) -> None:
    files, _ = team.locked(tool, Dependency("rug"))
    team.server.run("rm -f *")
    team.server.start_afresh()
    team.server.write(files)
    output = team.server.run(THROUGH_DPIP[tool], fails=True)
    assert re.search("dpip: not available offline: .*rug.*; run `dpip snapshot create", output)


def test_a_member_prefetches_from_the_snapshot(team: ClosedTeam) -> None:
    member = team.member("traveller")
    member.write(project("pip", *SOURCES.values()))
    check = "dpip prefetch --check --json 2>/dev/null"
    [before] = json.loads(member.run(check, fails=True))["projects"]
    assert before["missing"] == []
    assert {DESK.filename, LAMP.filename, SAFE.filename} <= set(before["on_team_node"])
    # The build backend of these packages is one that dpip does not know.
    [answer] = json.loads(member.run("dpip prefetch --json 2>/dev/null", fails=True))["projects"]
    assert answer["missing"] == []
    assert all("build" in reason for reason in answer["unknown"])
    assert json.loads(member.run(check, fails=True))["projects"] == [answer]


def test_the_check_of_a_member_counts_what_the_server_can_give_it(team: ClosedTeam) -> None:
    wheels = [SOURCES[name] for name in ("PyPI", "second index", "private index", "URL")]
    files, _ = team.locked("uv", *wheels)
    member = team.member("new")
    member.write(files)
    assert "This needs the team server for" in member.run("dpip prefetch --check")
    member.write({"other.txt": "rug"})
    assert re.search("missing.*rug", member.run("dpip prefetch --check other.txt", fails=True))
    team.server.run("dpip node stop")
    try:
        assert "Only what is on this machine" in member.run("dpip prefetch --check", fails=True)
    finally:
        team.server.run("dpip node start")


def test_a_lock_that_plain_uv_has_written_from_a_snapshot_is_reported(team: ClosedTeam) -> None:
    member = team.member("careless")
    member.write(team.locked("uv", SOURCES["PyPI"])[0])
    assert "lead nowhere" not in member.run(THROUGH_DPIP["uv"])
    member.run("rm uv.lock; uv sync")
    assert "lead nowhere" in member.run(THROUGH_DPIP["uv"])


def test_poetry_is_warned_that_a_new_lock_may_name_the_wrong_index(team: ClosedTeam) -> None:
    files = project("poetry", Dependency("safe", "", "https://other.example/simple"))
    team.server.run("rm -f *")
    team.server.start_afresh()
    team.server.write({"pyproject.toml": files["pyproject.toml"].replace("explicit", "primary")})
    assert "does not know their real index" in team.server.run("dpip run -- poetry lock")
    assert "warning" not in team.server.run("dpip run -- poetry install")
