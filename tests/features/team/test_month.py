"""A company's first month, with the real uv, pip and poetry, and the commands of the guides."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.docs.incident import bad_release
from tests.features.team.company import Company
from tests.features.team.guides import code_in
from tests.lib.machine import Machine
from tests.lib.ports import free_port
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(1800)]
POETRY_PROJECT = """\
[project]
name = "blog"
version = "1"
requires-python = ">=3.11"
dependencies = []
[tool.poetry]
package-mode = false
"""
UPDATE = ("snapshots.md", "Update or remove a snapshot")
VERSIONS = "import acme_core as a, jinja as j; print(a.__version__, j.__version__)"


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    with Company(tmp_path) as made:
        made.index.add("flask", wheel("flask", "1.0", requires=["jinja"], size=300_000))
        made.index.add("jinja", wheel("jinja", "1.0", requires=["markup"]))
        made.index.add("markup", wheel("markup", "1.0"))
        made.release(wheel("acme-core", "1.0", requires=["flask"]))
        yield made


def in_folder(machine: Machine, name: str) -> Machine:
    (machine.home / name).mkdir(exist_ok=True)
    return replace(machine, project=machine.home / name)


def start_projects(company: Company, member: Machine) -> None:
    """Let a member add flask with each tool, and the private package with uv and pip."""
    store = in_folder(member, "store")
    store.run("uv init --bare")
    assert "+ markup==1.0" in store.run("dpip run -- uv add flask")
    assert "+ acme-core" in store.run(f"uv add --index team={company.url}/private/ acme-core")
    blog = in_folder(member, "blog")
    blog.write({"pyproject.toml": POETRY_PROJECT})
    assert "Installing markup (1.0)" in blog.run("dpip run -- poetry add flask")
    assert "markup-1.0" in member.run("python3 -m venv tools; tools/bin/pip install acme-core")
    for install in ("tools/bin/pip install", "dpip run -- tools/bin/pip install"):
        assert "No matching distribution" in member.run(f"{install} flusk", fails=True)


def supply_a_closed_site(company: Company, makers: list[Machine]) -> None:
    """Deliver a project and two updates. Each is written by another member."""
    usb = company.folder / "usb"
    usb.mkdir()
    nowhere = f"http://127.0.0.1:{free_port()}"
    site, reviewer = company.machine("site", nowhere), company.machine("reviewer")

    def of_guide(commands: str, base: str, new: str) -> str:
        names = {"shop.car": base, "update.car": new}
        commands = re.sub(r"\w+\.car", lambda name: names[name[0]], commands)
        commands = re.sub(r"snapshot (create|use) ", r"\g<0>--include-private ", commands)
        return commands.replace("/media/usb", str(usb)).replace("--cache", "--cache --grace 0s")

    def install_at_site() -> str:
        site.run(f"rm -rf .venv ~/.cache/uv; cp {usb}/pyproject.toml {usb}/uv.lock .")
        # The lock file names the server, which on loopback the site could reach.
        company.server.run("dpip node stop")
        site.run("dpip run -- uv sync --locked")
        company.server.run("dpip node start")
        return site.run(f".venv/bin/python -c '{VERSIONS}'").strip()

    first, *later = (in_folder(maker, "store") for maker in makers)
    write = code_in("snapshots.md", "Write the snapshot", "sh", number=1)
    first.run(of_guide(write, "0.car", ""))
    site.run(of_guide(code_in("snapshots.md", "Install on the closed machine", "sh"), "0.car", ""))
    assert install_at_site() == "1.0 1.0"

    # The first update changes nothing but a private package.
    changes = {"acme-core": "2.0 1.0", "jinja": "2.0 2.0"}
    company.release(wheel("acme-core", "2.0", requires=["flask"]))
    company.index.add("jinja", wheel("jinja", "2.0", requires=["markup"]))
    for number, (maker, name) in enumerate(zip(later, changes, strict=True), 1):
        base, new = f"{number - 1}.car", f"{number}.car"
        for file in ("pyproject.toml", "uv.lock"):
            shutil.copy(usb / file, maker.project)
        maker.run(f"dpip run -- uv lock --upgrade-package {name}; cp uv.lock {usb}")
        maker.run(of_guide(code_in(*UPDATE, "sh"), base, new))
        assert (usb / new).stat().st_size < 50_000
        shown = reviewer.json("snapshot", "show", usb / new)
        assert [file["project"] for file in (*shown["added"], *shown["removed"])] == [name, name]
        site.run(of_guide(code_in(*UPDATE, "sh", number=1), base, new))
        (usb / base).unlink()
        assert install_at_site() == changes[name]
        assert len(site.json("snapshot", "list")) == 1


def test_a_month(company: Company) -> None:
    alice, carol = company.member("alice"), company.member("carol")
    bob = company.member("bob", company.firewall.url)
    # Bob comes first, so that the server has nothing yet.
    for member in (bob, alice):
        start_projects(company, member)
    for name in ("store/uv.lock", "blog/poetry.lock"):
        assert (bob.home / name).read_text() == (alice.home / name).read_text()
    assert company.firewall.requests() == []

    bad_release(company.index, company.server, alice, bob, carol)
    assert company.firewall.requests() == []

    supply_a_closed_site(company, [bob, alice, carol])


@pytest.mark.parametrize("firewall", ["rejects", "drops"])
def test_each_tool_says_that_the_server_is_down_or_refuses_the_member(
    company: Company, firewall: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    alice = company.member("alice")
    start_projects(company, alice)
    # Bob has not installed anything yet.
    proxy = company.firewall.url if firewall == "drops" else f"http://127.0.0.1:{free_port()}"
    monkeypatch.setenv("DPIP_TIMEOUTS", f"{os.environ['DPIP_TIMEOUTS']},probe=1")
    bob = company.member("bob", proxy)
    for folder in ("store", "blog"):
        shutil.copytree(
            alice.home / folder, bob.home / folder, ignore=shutil.ignore_patterns(".venv")
        )
    bob.run("python3 -m venv tools; dpip node restart")
    commands = [
        "tools/bin/pip install acme-core",
        "tools/bin/pip install flask",
        "dpip run -- tools/bin/pip install acme-core",
        "dpip run -- tools/bin/pip install flask",
        "cd ~/store; uv sync --locked",
        "cd ~/store; dpip run -- uv sync --locked",
        "cd ~/blog; dpip run -- poetry install",
    ]

    def check(reason: str) -> None:
        for command in commands:
            output = " ".join(bob.run(command, fails=True).split())
            assert re.search(f"the team server (\\S+ )?{reason}", output), command
            assert "disk" not in output
            assert "server [hidden URL]" not in output

    company.server.run("dpip node stop")
    check("cannot be reached")
    company.server.run("dpip node start")
    bob.run("dpip doctor; tools/bin/pip download --no-deps flask")
    company.server.run("dpip team remove bob")
    bob.run("dpip doctor", fails=True)
    check("refuses the invitation")
