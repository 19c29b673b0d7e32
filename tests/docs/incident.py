"""A team gets rid of a bad release, by the commands and the output that the manual shows."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from tests.docs.tutorial import MANUAL, STEP
from tests.lib.machine import Machine
from tests.lib.public_index import PublicIndex
from tests.lib.waiting import until
from tests.lib.wheels import wheel

GUIDE = (MANUAL / "incidents.md").read_text("utf-8")
BLOCK, WHO_HAS, OUTDATED, DISMISS, UNDO = STEP.findall(GUIDE)
COMMANDS = dict(re.findall(r"(?m)^\| (uv|poetry|pip) \| .*?`(.*?)`", GUIDE))
ALL_GONE = re.findall(r"Still installed at 0.*", GUIDE)[0]
PROJECT = """\
[project]
name = "shop"
version = "1"
requires-python = ">=3.11"
dependencies = ["desk"]
[tool.poetry]
package-mode = false
"""
VERSION = "-c 'import lamp; print(lamp.__version__)'"


def bad_release(
    index: PublicIndex, server: Machine, uv_user: Machine, poetry_user: Machine, pip_user: Machine
) -> None:
    """Take three members, who have joined, from installing a release until nobody has it.

    Each gets a project `shop`. The index gets the projects desk and lamp.
    """
    index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    members = alice, bob, carol = [*map(_in_new_project, (uv_user, poetry_user, pip_user))]
    for member in (alice, bob):
        member.write({"pyproject.toml": PROJECT})
    alice.run("dpip run -- uv sync")
    bob.run("dpip run -- poetry install")
    carol.write({"requirements.txt": "desk==1.0\nlamp==2.0\n"})
    carol.run("python3 -m venv .venv; .venv/bin/pip install -r requirements.txt")

    server.run(BLOCK[0])
    until(lambda: all(_alarms(member) == ["blocked-served"] for member in members))
    _follow(server, *WHO_HAS)
    assert _states(server) == ["downloaded", "installed", "installed"]

    # Whoever just goes on working is told what to do.
    assert f"run `{COMMANDS['uv']}`\n" in alice.run("dpip run -- uv sync")
    assert f"run `{COMMANDS['poetry']}`\n" in bob.run("dpip run -- poetry install")
    assert f"run `{COMMANDS['poetry']}`\n" in bob.run("dpip doctor", fails=True)
    fresh = "UV_PROJECT_ENVIRONMENT=fresh dpip run -- uv sync --locked"
    assert alice.run(fresh, fails=True).endswith(f"run `{COMMANDS['uv']}`\n")

    _follow(alice, *OUTDATED, fails=True)
    assert f"run `{COMMANDS['poetry']}`\n" in bob.run(OUTDATED[0], fails=True)
    assert "pin another release of lamp" in carol.run(OUTDATED[0], fails=True)
    assert _states(server) == ["installed"] * 3

    alice.run(COMMANDS["uv"])
    assert _states(server) == ["gone", "installed", "installed"]
    assert (_alarms(alice), _alarms(bob)) == ([], ["blocked-served"])
    bob.run(COMMANDS["poetry"])
    carol.write({"requirements.txt": "desk==1.0\nlamp==1.0\n"})
    carol.run(COMMANDS["pip"])

    # Her plain pip may have filled other environments too.
    assert _states(server) == ["downloaded", "gone", "gone"]
    carol.run(DISMISS[0])
    assert ALL_GONE in server.run(WHO_HAS[0])
    for member, python in zip(members, (".venv/bin/", "poetry run ", ".venv/bin/"), strict=True):
        assert member.run(f"{python}python {VERSION}") == "1.0\n"
        assert "Checked 2 packages" in member.run(OUTDATED[0])
        assert _alarms(member) == []

    server.run(UNDO[0])
    assert "with newer releases: lamp" in alice.run(OUTDATED[0])


def forgotten_copies(index: PublicIndex, server: Machine, erin: Machine, runner: Machine) -> None:
    """Do the same for a member with plain uv in two projects, and for a machine without dpip.

    `runner` has the URL of the server's index, with a token, in TEAM_INDEX.
    """
    index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    shop, blog = _in_new_project(erin), _in_new_project(erin, "blog")
    for project in (shop, blog):
        project.write({"pyproject.toml": PROJECT})
        project.run("uv sync")
    runner.run("uv pip install --target kept --default-index $TEAM_INDEX lamp")
    server.run(BLOCK[0])
    until(lambda: _alarms(erin) == _alarms(server) == ["blocked-served"])
    assert "Still installed at 0, only seen as a download at 2," in server.run(WHO_HAS[0])

    shop.run(OUTDATED[0], fails=True)
    shop.run(COMMANDS["uv"])
    assert blog.run(f".venv/bin/python {VERSION}") == "2.0\n"
    assert (_states(server), _alarms(erin)) == (["downloaded"], ["blocked-served"])

    blog.write({"uv.lock": (shop.project / "uv.lock").read_text()})
    blog.run("uv sync --locked")
    erin.run(DISMISS[0])
    assert "only seen as a download at 1, gone at 0, dismissed at 1," in server.run(WHO_HAS[0])
    server.run(DISMISS[0])
    assert ALL_GONE.partition(" gone at")[0] in server.run(WHO_HAS[0])
    assert _alarms(erin) == _alarms(server) == []


def _in_new_project(machine: Machine, name: str = "shop") -> Machine:
    (machine.home / name).mkdir()
    return replace(machine, project=machine.home / name)


def _follow(machine: Machine, commands: str, shown: str, *, fails: bool = False) -> None:
    output = machine.run(commands, fails=fails)
    pattern = ".*".join(re.escape(part.strip()) for part in shown.split("…"))
    assert re.search(pattern, output, re.DOTALL), f"the guide shows:\n{shown}"


def _states(server: Machine) -> list[str]:
    nodes: list[dict[str, Any]] = server.json("rules", "who-has", "lamp==2.0")["nodes"]
    return sorted(node["state"] for node in nodes if node["url"])


def _alarms(member: Machine) -> list[str]:
    return [alarm["kind"] for alarm in member.json("status")["alarms"]]
