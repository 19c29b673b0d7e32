"""Offline, uv locks again although its index has no metadata files, like many company mirrors."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.air_gap.random_cases import (
    LINKS,
    OUTSIDER,
    PublicIndex,
    host_with_links,
    old_wheel,
    source_archive,
    with_wheels_for_macos,
)
from tests.air_gap.world import AirGap
from tests.lib.network import COMPANY, PUBLIC, PUBLIC_FILES, Request, Response
from tests.lib.wheels import Archive

from dpip.store.databases import Databases
from dpip.store.state.prefetched import prefetched_names

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
PROJECT = "[project]\nname = 'room'\nversion = '1.0'\nrequires-python = '>=3.11'\n"


class CompanyIndex(PublicIndex):
    def _file_url(self, archive: Archive) -> str:
        return f"https://{COMPANY}/packages/{archive.filename}"


@pytest.mark.parametrize("host", [PUBLIC, pytest.param(COMPANY, marks=pytest.mark.full)])
def test_uv_adds_a_prefetched_package(world: AirGap, host: str) -> None:
    # The public index has its files on another host than its pages.
    index, settings = PublicIndex(), ""
    if host == COMPANY:
        index = CompanyIndex()
        settings = f"[[tool.uv.index]]\nurl = 'https://{COMPANY}/simple'\ndefault = true\n"
    index.switches.metadata = False
    for_windows = ["plug; os_name == 'nt'", "cable; os_name == 'nt'"]
    index.add("lamp", old_wheel("lamp", "1.0", requires=for_windows))
    # This one has no wheel, so uv reads its source archive.
    cable = source_archive(old_wheel("cable", "1.0"), hides_dependencies=False, asked=[], saws=())
    index.add("cable", cable)
    index.add("plug", old_wheel("plug", "1.0"))
    index.add("desk", old_wheel("desk", "1.0"))
    with_wheels_for_macos(index)
    # Of this package for Windows, only the metadata of one wheel is stored, and not of the first.
    index.projects["plug"][0] = replace(
        index.projects["plug"][0], upload_time="2026-02-01T00:00:00Z"
    )
    world.network.hosts |= dict.fromkeys((host, PUBLIC_FILES), index)

    machine = world.connected("connected")
    machine.write({"pyproject.toml": f"{PROJECT}dependencies = ['lamp', 'desk']\n{settings}"})
    assert "note:" not in machine.run("uv lock; dpip prefetch")
    with Databases(machine.home / ".local/share/dpip") as databases:
        assert cable.filename in prefetched_names(databases.state), "the size limit spares it"
    locked = machine.files()["uv.lock"]
    with machine.disconnected():
        machine.run("dpip run -- uv remove --no-sync desk; dpip run -- uv add --raw desk")
    assert machine.files()["uv.lock"] == locked


@pytest.mark.full
def test_a_note_names_an_archive_for_other_platforms_that_uv_has_to_build(world: AirGap) -> None:
    index = PublicIndex()
    index.add("saw", old_wheel("saw", "1.0"))
    index.add("lamp", old_wheel("lamp", "1.0", requires=["cable; os_name == 'nt'"]))
    cable = old_wheel("cable", "1.0")
    index.add("cable", source_archive(cable, hides_dependencies=True, asked=[], saws=("1.0",)))
    world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), index)

    machine = world.connected("connected")
    machine.write({"pyproject.toml": f"{PROJECT}dependencies = ['lamp']\n"})
    machine.run("uv lock; dpip snapshot create -o ../room.car")
    with Databases(machine.home / ".local/share/dpip") as databases:
        [source] = index.projects["cable"]
        assert not databases.catalog.is_stored(source.sha256), "a snapshot does not need it"
    output = machine.run("dpip prefetch")
    assert "may fail: cable-1.0.tar.gz shows its dependencies only in a build" in output
    assert "stored" in output
    machine.run("dpip prefetch -- uv lock --refresh")
    with machine.disconnected():
        machine.run("dpip run -- uv version --no-sync 2")


@pytest.mark.full
def test_uv_locks_again_with_indexes_that_lack_a_package(world: AirGap) -> None:
    """uv asks the company's index for `lamp`, and both indexes for the package of --find-links."""
    public, company = PublicIndex(), CompanyIndex()
    public.add("lamp", old_wheel("lamp", "1.0"))
    public.add("hay", old_wheel("hay", "1.0"))
    company.add("safe", old_wheel("safe", "1.0"))

    def answer(request: Request) -> Response:
        return (host_with_links if request.path.startswith("/links/") else company)(request)

    world.network.hosts |= {PUBLIC: public, PUBLIC_FILES: public, COMPANY: answer}
    settings = f"[tool.uv]\nfind-links = ['{LINKS}']\n"
    settings += f"[[tool.uv.index]]\nurl = 'https://{COMPANY}/simple'\n"
    machine = world.connected("connected")
    dependencies = f"dependencies = ['lamp', 'safe', '{OUTSIDER}']\n"
    machine.write({"pyproject.toml": PROJECT + dependencies + settings})
    machine.run("uv lock; dpip prefetch")
    with machine.disconnected():
        machine.run("dpip run -- uv sync --locked")
        # The company's old 404 would send uv to PyPI, where a stranger may own the linked name.
        stopped = machine.run("dpip run -- uv version --no-sync 2", fails=True)
        assert f"{COMPANY}/simple/{OUTSIDER}/" in stopped
        assert f"cannot connect to {COMPANY}" in stopped
        assert "`dpip config set offline on`" in stopped
        machine.run("dpip config set offline on; dpip run -- uv version --no-sync 2")
