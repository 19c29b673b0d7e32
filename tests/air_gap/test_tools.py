"""Tools and what they fetch for a new environment cross the gap; dpip's advice about them holds."""

from __future__ import annotations

import io
import json
import re
import zipfile
from functools import cached_property

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import LOCK, SOURCES, project
from tests.air_gap.world import AirGap, AirGapMachine, follow_advice
from tests.lib import programs
from tests.lib.ports import free_port
from tests.lib.wheels import Member, Wheel
from tests.parity.tools import program_of

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
SEEDS = [
    *(Wheel(name, x, "PyPI") for name in ("pip", "setuptools", "packaging") for x in ("98", "99")),
    Wheel("wheel", "99", "PyPI", more_metadata=("Requires-Dist: packaging",)),
]


def tool(version: str) -> Wheel:
    """Return a release of a program that prints its version, and needs an old bulb."""
    members = (
        Member("hammer_main/__init__.py", f"def main(): print('hammer {version} runs')".encode()),
        Member(
            f"hammer-{version}.dist-info/entry_points.txt",
            b"[console_scripts]\nhammer = hammer_main:main\n",
        ),
    )
    needs = ("Requires-Dist: bulb<2",)
    return Wheel("hammer", version, "PyPI", more_members=members, more_metadata=needs)


class RealPip(Wheel):
    """The pip of the peer, packed into a wheel again."""

    @cached_property
    def content(self) -> bytes:
        [site] = program_of("pip").parents[1].glob("lib/*/site-packages")
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            for path in site.glob("pip*/**/*"):
                if path.is_file() and path.suffix != ".pyc":
                    archive.write(path, path.relative_to(site))
        return buffer.getvalue()


def real_pip() -> Wheel:
    [info] = program_of("pip").parents[1].glob("lib/*/site-packages/pip-*.dist-info")
    return RealPip("pip", info.stem.removeprefix("pip-"), "PyPA")


def files_in(machine: AirGapMachine, options: str = "") -> set[str]:
    made = machine.run(f"dpip snapshot create -q --json {options} 2>/dev/null")
    return {name.partition("-py3")[0] for name in json.loads(made)["files"]}


@pytest.mark.full
def test_pipx_runs_after_its_advice_was_followed(world: AirGap) -> None:
    world.pypi.wheels += [real_pip(), tool("1.0"), tool("2.0")]
    connected, closed = world.connected("connected"), world.closed("closed")
    connected.run("echo 'bulb>=2' > requirements.txt; dpip snapshot create -o ../../a.car")
    closed.run("dpip snapshot use ../../a.car")
    install = f"dpip run -- {programs.require('pipx')} install --backend pip hammer==1.0"
    follow_advice(closed.run(install, fails=True), connected, closed)
    closed.run(install)
    assert closed.run("~/.local/bin/hammer") == "hammer 1.0 runs\n"


@pytest.mark.full
@pytest.mark.parametrize(
    "install",
    [
        "dpip install 'hammer<2' saw",
        "dpip run -- uvx hammer@1.0",
        "dpip run -- uv pip install -U hammer rug",
        "dpip run -- sh -c 'uv pip install hammer'",
    ],
)
def test_the_advice_for_a_missing_package_holds(world: AirGap, install: str) -> None:
    world.pypi.wheels += [tool("1.0"), tool("2.0")]
    connected, closed = world.connected("connected"), world.closed("closed")
    connected.run("dpip snapshot create --with desk -o ../../a.car")
    closed.run("dpip snapshot use ../../a.car")
    follow_advice(closed.run(install, fails=True), connected, closed)
    closed.run(install)


@pytest.mark.full
def test_the_advice_names_the_python_of_the_closed_machine(world: AirGap) -> None:
    world.pypi.wheels += [Wheel("nail", "1.0", "PyPI", tag="cp39-none-any")]
    connected, closed = world.connected("connected"), world.closed("closed")
    connected.run("dpip snapshot create --with desk -o ../../a.car")
    python = programs.require("python-3.9", "python-3.9/bin/python")
    closed.run(f"dpip snapshot use ../../a.car; {python} -m venv --clear .venv")
    follow_advice(closed.run("dpip install nail", fails=True), connected, closed)
    closed.run("dpip install nail")
    assert closed.installed() == {"nail 1.0 by PyPI"}


@pytest.mark.full
def test_a_laptop_has_the_seeds_and_can_follow_the_advice(world: AirGap) -> None:
    world.pypi.wheels += [*SEEDS, tool("1.0")]
    laptop = world.connected("laptop")
    # Another test may have the default port, and `node start` takes no other by itself.
    offline = f"dpip node stop; dpip node start --offline --port {free_port()}"
    laptop.run(f"echo desk > requirements.txt; dpip prefetch; {offline}")
    laptop.run("dpip run -- uv pip install --upgrade setuptools wheel")
    assert laptop.installed() == {f"{x} 99 by PyPI" for x in ("setuptools", "wheel", "packaging")}
    [advice] = re.findall("`(dpip prefetch.*)`", laptop.run("dpip run -- uvx hammer", fails=True))
    assert "--with hammer: stored" in laptop.run(f"dpip node stop; {advice}; {offline}")
    assert "hammer 1.0 runs" in laptop.run("dpip run -- uvx hammer")


@pytest.mark.full
def test_the_seeds_can_be_left_out_and_hide_nothing(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.run("echo bulb==1.0 > requirements.txt")
    before = connected.run("dpip snapshot create -q")
    world.pypi.wheels += SEEDS
    connected.run("dpip node stop; rm -r ~/.local/share/dpip")
    without = "--exclude pip --exclude setuptools --exclude wheel"
    assert connected.run(f"dpip snapshot create -q {without}").endswith(before.splitlines(True)[-1])
    seeds = {"pip-99", "setuptools-99", "wheel-99", "packaging-99"}
    assert files_in(connected, "-o ../../a.car") == {"bulb-1.0", *seeds}

    other = world.connected("other")
    other.run("dpip snapshot use --only ../../a.car")
    other.run("dpip run -- uv pip install bulb setuptools==98 packaging==98")
    expected = {"bulb 1.0 by PyPI", "setuptools 98 by PyPI", "packaging 98 by PyPI"}
    assert other.installed() == expected
    closed = world.closed("closed")
    closed.run("dpip snapshot use --only ../../a.car; dpip install --upgrade setuptools wheel")
    assert closed.installed() == {f"{x} 99 by PyPI" for x in ("setuptools", "wheel", "packaging")}

    # A blocked one is no error, and what the project itself needs is closed as ever.
    connected.run("dpip block pip --why steals; echo packaging==99 > requirements.txt")
    assert files_in(connected, "-o ../../b.car") == seeds - {"pip-99"}
    other.run("dpip snapshot use --only ../../b.car")
    other.start_afresh()
    other.run("dpip run -- uv pip install packaging==98", fails=True)


@pytest.mark.full
def test_a_private_url_is_not_taken_for_a_strangers(world: AirGap) -> None:
    connected, closed = world.connected("connected"), world.closed("closed")
    connected.write(project("uv", SOURCES["URL"]))
    connected.run(f"dpip config set public_hosts pypi; {LOCK['uv']}")
    connected.run("dpip snapshot create --include-private -o ../../a.car")
    closed.write(connected.files())
    closed.run("dpip snapshot use --include-private ../../a.car")
    for _ in range(2):
        assert "may be a stranger" not in closed.run("dpip run -- uv sync --locked")
    assert closed.installed() == {"vase 1.0+cpu by a nightly build"}

    # Another file of that project is still noticed.
    world.pytorch.wheels.append(strangers := Wheel("vase", "2.0+cpu", "a stranger"))
    other = world.connected("other")
    other.run(f"uv pip install {pytorch.url_of(strangers)}")
    other.run("dpip snapshot use --include-private ../../a.car")
    assert "may be a stranger's" in other.run("dpip run -- uv pip install desk")
