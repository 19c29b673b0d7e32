"""A blocked archive on the user's disk is never placed."""

from __future__ import annotations

import pytest
from tests.lib.machine import Machine
from tests.lib.programs import require
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
GOOD, BAD = wheel("lamp", "1.0"), wheel("lamp", "2.0")
DESK = wheel("desk", "1.0", requires=["lamp"])
LINKS = ("--no-index", "--find-links", "wheels")
COMMANDS = {
    "path": ("install", "--upgrade", f"wheels/{BAD.filename}"),
    "file": ("install", "-r", "requirements.txt"),
    "links": ("install", *LINKS, "--upgrade", "--upgrade-strategy=eager", "desk"),
    "pip, file": ("install", "--use-pip", "-r", "requirements.txt"),
    "pip, links": ("install", "--use-pip", *LINKS, "--upgrade", "desk", "lamp"),
    "download": ("download", *LINKS, "lamp"),
    "pip, download": ("download", "--use-pip", *LINKS, "lamp"),
}


def prepare(machine: Machine, subject: str) -> None:
    (machine.project / "wheels").mkdir()
    for archive in (GOOD, BAD, DESK):
        (machine.project / "wheels" / archive.filename).write_bytes(archive.content)
    machine.write({"requirements.txt": f"./wheels/{BAD.filename}\n"})
    machine.dpip("block", subject, "--why", "steals tokens")
    # The blocked wheel beside it is no obstacle.
    machine.dpip("install", *LINKS, "lamp<2")


def assert_unchanged(machine: Machine) -> None:
    assert [path.name for path in machine.project.rglob("*.dist-info")] == ["lamp-1.0.dist-info"]
    assert not list(machine.project.glob("*.whl"))


@pytest.mark.promise(name="blocks")
@pytest.mark.full_except("links-name", "pip, links-hash")
@pytest.mark.parametrize("subject", ["lamp==2.0", BAD.sha256], ids=["name", "hash"])
@pytest.mark.parametrize("way", COMMANDS)
def test_dpip_installs_and_saves_nothing(machine: Machine, way: str, subject: str) -> None:
    """Neither `dpip install` nor `dpip download` places a blocked local file."""
    prepare(machine, subject)
    done = machine.dpip(*COMMANDS[way], code=1)
    assert "steals tokens" in done.stderr
    assert "Successfully" not in done.stdout
    assert_unchanged(machine)


def test_a_tool_does_not_start_to_install_one_that_it_names(machine: Machine) -> None:
    prepare(machine, "lamp==2.0")
    path = f"wheels/{BAD.filename}"
    done = machine.dpip("run", "--", require("uv"), "pip", "install", path, code=1)
    assert "steals tokens" in done.stderr
    assert_unchanged(machine)
    machine.dpip("run", "--", "python", "-m", "zipfile", "--list", path)
