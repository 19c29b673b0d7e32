"""The guide to an incident works for a team that uses the real uv, poetry and pip."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.docs.incident import bad_release, forgotten_copies
from tests.lib.machine import Machine
from tests.lib.ports import free_port
from tests.lib.programs import INSTALLED_DPIP, require
from tests.lib.public_index import PublicIndex

from dpip.base.http.invitation import Invitation

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
NewMachine = Callable[[str], Machine]


@pytest.fixture
def public_index(tmp_path: Path) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as index:
        yield index


@pytest.fixture
def new_machine(tmp_path: Path, public_index: PublicIndex) -> Iterator[NewMachine]:
    programs = {"dpip": INSTALLED_DPIP, "uv": require("uv"), "poetry": require("poetry")}
    programs["python3"] = programs["python"] = Path(sys.executable).resolve()
    (tmp_path / "bin").mkdir()
    for name, path in programs.items():
        (tmp_path / "bin" / name).symlink_to(path)

    with ExitStack() as stack:

        def machine(name: str) -> Machine:
            variables = public_index.variables | {
                "PATH": f"{tmp_path / 'bin'}:{os.defpath}",
                "NO_PROXY": "localhost,127.0.0.1",
                "DPIP_PORT": str(free_port()),
            }
            made = Machine.create(tmp_path / name, **variables)
            # These would hide the files that `dpip join` writes, or be shared by all machines.
            for variable in [*made.environ]:
                if variable.startswith(("XDG_", "PIP_CONFIG_FILE", "UV_NO_", "POETRY_")):
                    del made.environ[variable]
            stack.callback(made.stop_node)
            return made

        yield machine


def start_team(server: Machine, *members: Machine) -> str:
    """Let members join a server, and return its URL."""
    server.run("dpip node start")
    url = f"http://127.0.0.1:{server.environ['DPIP_PORT']}"
    for member in members:
        invitation = server.dpip("invite", member.home.name, "--url", url).stdout
        member.dpip("join", invitation.strip())
    return url


def test_a_bad_release_from_the_first_news_until_nobody_has_it(
    public_index: PublicIndex, new_machine: NewMachine
) -> None:
    server, *members = map(new_machine, ("server", "alice", "bob", "carol"))
    start_team(server, *members)
    bad_release(public_index, server, *members)


def test_a_forgotten_project_and_a_runner_count_until_they_are_dismissed(
    public_index: PublicIndex, new_machine: NewMachine
) -> None:
    server, erin, runner = map(new_machine, ("server", "erin", "runner"))
    url = start_team(server, erin)
    # Each command stands for a new shell, in which plain uv uses the node.
    erin.environ["BASH_ENV"] = str(erin.home / ".bashrc")
    token = Invitation.parse(server.dpip("invite", "ci", "--url", url).stdout.strip()).token
    runner.environ["TEAM_INDEX"] = url.replace("//", f"//__token__:{token}@") + "/simple/"
    forgotten_copies(public_index, server, erin, runner)
