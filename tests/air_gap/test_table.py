"""Each tool with each source of packages, in each place behind the air gap.

A cell installs the very files that the tool installs with the internet, and leaves the lock file
as it is. Or it is a limit, which `dpip snapshot create` has named before the snapshot is carried.

One project has a package from each source. Without dpip, a single unreachable host fails a whole
install, so there each source has a project of its own.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from tests.air_gap.projects import INSTALL, LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import AirGap, AirGapMachine

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(1200)]
EVERYTHING = [*SOURCES.values(), Dependency("rug")]
WORKS_WITHOUT_DPIP = {
    "pip": {"PyPI", "source archive", "second index", "private index"},
    "uv": {"PyPI", "source archive", "second index"},
    "pdm": {"PyPI", "source archive"},
    "poetry": set(),
}
"""As in the table of docs/reference/snapshot-use.md."""


@dataclass
class Crossing:
    """A project's `files`, what they install `online`, and what `snapshot create` has `said`."""

    tool: str
    world: AirGap
    connected: AirGapMachine
    files: dict[str, str]
    online: set[str]
    said: str
    server: AirGapMachine
    url: str
    image: AirGapMachine

    def with_snapshot(self, name: str) -> AirGapMachine:
        machine = self.world.closed(name)
        machine.run(f"dpip snapshot use --include-private {self.world.folder}/all.car")
        return machine

    def install_on(self, machine: AirGapMachine) -> set[str]:
        machine.write(self.files)
        machine.run(THROUGH_DPIP[self.tool])
        assert machine.files() == self.files
        return machine.installed()


@pytest.fixture(scope="module", params=INSTALL)
def crossing(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Crossing]:
    tool = request.param
    with AirGap(tmp_path_factory.mktemp(tool)) as world:
        connected = world.connected("open")
        connected.write(project(tool, *EVERYTHING))
        connected.run(f"{LOCK[tool]}; {INSTALL[tool]}")
        online = connected.installed()
        assert {line.split()[0] for line in online} == {"bulb", *(each.name for each in EVERYTHING)}
        said = connected.run(f"dpip snapshot create --include-private -o {world.folder}/all.car")
        server, url = world.closed_server()
        server.run(f"dpip snapshot use --include-private {world.folder}/all.car; dpip node start")
        yield Crossing(
            tool=tool,
            world=world,
            connected=connected,
            files=connected.files(),
            online=online,
            said=said,
            server=server,
            url=url,
            image=world.image(server, url),
        )


def test_on_the_same_kind_of_machine(crossing: Crossing) -> None:
    assert crossing.install_on(crossing.with_snapshot("same")) == crossing.online


def test_with_another_glibc(crossing: Crossing) -> None:
    machine = crossing.with_snapshot("older")
    machine.pretend_glibc("2.27")
    others = {line for line in crossing.online if not line.startswith("rug")}
    assert crossing.install_on(machine) == {*others, "rug 1.0 by glibc 2.17"} != crossing.online


def test_on_a_member_of_a_closed_team(crossing: Crossing) -> None:
    member = crossing.world.member("member", crossing.server, crossing.url)
    assert crossing.install_on(member) == crossing.online


@pytest.mark.parametrize("source", SOURCES)
def test_on_a_client_without_dpip(crossing: Crossing, source: str) -> None:
    tool = crossing.tool
    name = SOURCES[source].name
    if source not in WORKS_WITHOUT_DPIP[tool]:
        assert re.search(
            rf"note: ({tool} needs `dpip run`|.*without dpip.*\b{name}\b)", crossing.said
        )
        return
    crossing.connected.run("rm -f *")
    crossing.connected.write(project(tool, SOURCES[source]))
    crossing.connected.run(LOCK[tool])
    image = crossing.image
    image.start_afresh()
    image.write(crossing.connected.files())
    image.run(INSTALL[tool])
    assert name in {line.split()[0] for line in image.installed()}
    assert image.installed() <= crossing.online
