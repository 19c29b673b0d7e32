"""The guide to an incident works for a team that uses the real uv, poetry and pip."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.docs.incident import bad_release
from tests.lib.machine import Machine
from tests.lib.ports import free_port
from tests.lib.programs import INSTALLED_DPIP, require
from tests.lib.public_index import PublicIndex


@pytest.mark.process
@pytest.mark.full
@pytest.mark.timeout(600)
def test_a_bad_release_from_the_first_news_until_nobody_has_it(tmp_path: Path) -> None:
    programs = {"dpip": INSTALLED_DPIP, "uv": require("uv"), "poetry": require("poetry")}
    programs["python3"] = programs["python"] = Path(sys.executable).resolve()
    (tmp_path / "bin").mkdir()
    for name, path in programs.items():
        (tmp_path / "bin" / name).symlink_to(path)

    with PublicIndex(folder=tmp_path) as index, ExitStack() as stack:

        def machine(name: str) -> Machine:
            variables = index.variables | {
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

        server, *members = map(machine, ("server", "alice", "bob", "carol"))
        server.run("dpip node start")
        url = f"http://127.0.0.1:{server.environ['DPIP_PORT']}"
        for member in members:
            invitation = server.dpip("invite", member.home.name, "--url", url).stdout
            member.dpip("join", invitation.strip())
        bad_release(index, server, *members)
