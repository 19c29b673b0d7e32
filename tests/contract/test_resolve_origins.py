"""Scripts read the origins of requirements in the output of `dpip resolve`, so their text stays."""

import json

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
INPUTS = ("lamp", "-r", "base.txt", "-c", "limits.txt", "--group", "dev")


@pytest.fixture
def project(machine: Machine, index: FixtureIndex) -> Machine:
    index.add("lamp", wheel("lamp", "1.0", requires=["bulb"]))
    index.add("bulb", wheel("bulb", "1.0"))
    machine.write(
        {
            "base.txt": "# light\nbulb\n",
            "limits.txt": "bulb<2\n",
            "pyproject.toml": "[dependency-groups]\ndev = ['bulb']\n",
        }
    )
    return machine


def test_json_names_projects_and_places_in_one_list(project: Machine) -> None:
    packages = json.loads(project.dpip("resolve", *INPUTS, "--format", "json").stdout)["packages"]
    assert {package["name"]: package["wanted_by"] for package in packages} == {
        "bulb": ["base.txt, line 2", "lamp", "pyproject.toml, line 2, group dev"],
        "lamp": ["the command line"],
    }


def test_comments_name_files_as_the_command_line_does(project: Machine) -> None:
    sources = ["--group pyproject.toml:dev", "-c limits.txt", "-r base.txt", "lamp"]
    comment = "".join(f"    #   {source}\n" for source in sources)
    expected = f"bulb==1.0\n    # via\n{comment}lamp==1.0\n"
    assert project.dpip("resolve", *INPUTS).stdout.endswith(expected)
