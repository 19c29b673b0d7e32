"""Which projects the requirements of a command pin."""

import pytest

from dpip.projects.pins import pinned_projects


@pytest.mark.parametrize(
    ("requirements", "is_pinned"),
    [
        (["Lamp[led] == 1.0"], True),
        (["lamp===1.0"], True),
        (["lamp>=1,==1.2"], True),
        (["lamp", "lamp==1.0"], True),
        (["lamp==1.0; os_name == 'nt'", "lamp==1.1; os_name != 'nt'"], True),
        (["lamp==1.0; os_name == 'nt'", "lamp; os_name != 'nt'"], False),
        (["lamp==1.*"], False),
        (["lamp~=1.0"], False),
        (["lamp=="], False),
    ],
)
def test_a_project_is_pinned_if_only_one_version_is_allowed(requirements, is_pinned):
    expected = {"lamp"} if is_pinned else set()
    assert pinned_projects(requirements, [], "") == expected
    assert pinned_projects([], [], f"[project]\ndependencies = {requirements}") == expected


def test_extras_and_groups_of_a_project_pin_too():
    project = """
        project.optional-dependencies.led = ["bulb==1", "wire"]
        dependency-groups.dev = ["desk==2"]
    """
    assert pinned_projects([], [], project) == {"bulb", "desk"}


def test_an_invalid_project_pins_nothing():
    assert pinned_projects(["lamp==1"], [], "[project") == {"lamp"}
