"""`dpip outdated` on a machine: what is installed, pipes, and whether its advice works."""

import json
import re

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def _packages(index: FixtureIndex) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    index.add("shade", wheel("shade", "1.0", requires=["lamp"]))


def advised_command(output: str) -> str:
    advice = re.search(r"`(dpip (?:run|install) .*?)`", output)
    assert advice, output
    return advice[1]


@pytest.mark.parametrize("requirement", ["shade==1.0", "shade"])
def test_an_installed_blocked_release_fails_although_no_file_pins_it(
    machine: Machine, requirement: str
) -> None:
    usual_code = 0 if "==" in requirement else 2
    machine.write({"requirements.txt": requirement})
    machine.dpip("install", "-r", "requirements.txt")
    machine.dpip("outdated", code=usual_code)
    machine.dpip("block", "lamp==2.0", "--why", "drill")
    found = json.loads(machine.dpip("outdated", "--json", code=1).stdout)
    assert (found["kind"], found["name"], found["installed"]) == ("blocked", "lamp", True)
    output = machine.dpip("outdated", code=1).stdout
    assert re.match(r"installed in .+: lamp==2\.0 is blocked by .*drill", output)
    machine.run(advised_command(output))
    machine.dpip("outdated", code=usual_code)


def test_a_release_that_is_pinned_and_installed_takes_one_line(machine: Machine) -> None:
    machine.write({"requirements.txt": "lamp==2.0"})
    machine.dpip("install", "-r", "requirements.txt")
    machine.dpip("block", "lamp==2.0", "--why", "drill")
    assert machine.dpip("outdated", code=1).stdout.count("is blocked") == 1


def test_standard_input_and_pipes_are_read(machine: Machine) -> None:
    output = machine.run("echo lamp==1.0 | dpip outdated -r -")
    assert output == "lamp 2.0 is released (locked: 1.0)\nChecked 1 package in standard input\n"
    assert "lamp 2.0 is released" in machine.run("dpip outdated -r <(echo lamp==1.0)")


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("tool", "options"),
    [
        ("uv", "--dev lamp"),
        ("uv", "--optional web 'lamp>=2'"),
        pytest.param("poetry", "--group test lamp", marks=pytest.mark.full),
        pytest.param("pdm", "--dev --group test lamp", marks=pytest.mark.full),
        pytest.param("pdm", "--group web lamp", marks=pytest.mark.full),
    ],
)
def test_the_advised_command_works_for_a_group_and_an_extra(
    machine: Machine, index: FixtureIndex, tool: str, options: str
) -> None:
    (machine.home / "tools").mkdir()
    (machine.home / "tools" / tool).symlink_to(programs.require(tool))
    machine.environ["PATH"] += f":{machine.home / 'tools'}"
    machine.environ["PDM_CHECK_UPDATE"] = "false"
    settings = {
        "uv": f"[[tool.uv.index]]\nurl = '{index.url}'\ndefault = true\n",
        "poetry": "[tool.poetry]\npackage-mode = false\n"
        f"[[tool.poetry.source]]\nname = 'own'\nurl = '{index.url}'\n",
        "pdm": "[tool.pdm]\ndistribution = false\n"
        f"[[tool.pdm.source]]\nname = 'pypi'\nurl = '{index.url}'\n",
    }
    project = "[project]\nname = 'shop'\nversion = '1'\nrequires-python = '>=3.11'\n"
    machine.write({"pyproject.toml": project + settings[tool]})
    machine.run(f"dpip run -- {tool} add {options}")
    machine.dpip("block", "lamp==2.0", "--why", "drill")
    machine.run(advised_command(machine.dpip("outdated", code=1).stdout))
    assert machine.dpip("outdated").stdout == f"Checked 1 package in {tool}.lock\n"
