"""Plain pip and uv print why a release is withheld, and choose what they would without it."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.guard.records import aged, ask, command
from tests.features.private.old_index import import_archives
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel

from dpip.client.setup.setup import uv_values
from dpip.settings import find_home

pytestmark = pytest.mark.process
BLOCKED = "lamp==2.0 is blocked by the owner of this node: steals tokens"
PROJECT = '[project]\nname="x"\nversion="0"\nrequires-python=">=3.11"\ndependencies=["lamp"]\n'


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalNode]:
    """A node that plain tools use as after `dpip setup`. `young` 2.0 is in cooldown."""
    monkeypatch.chdir(tmp_path)
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", *(aged(wheel("lamp", version), 30) for version in ("1.0", "2.0")))
        index.add("young", aged(wheel("young", "1.0"), 30), aged(wheel("young", "2.0"), 1))
        for version in ("1.0", "2.0"):
            index.add("desk", aged(wheel("desk", version, requires=[f"lamp=={version}"]), 30))
        index.add("beta", aged(wheel("beta", "1.0b1"), 30), aged(wheel("beta", "1.0"), 1))
        index.add("busy", *(aged(wheel("busy", f"{number}.0"), 1) for number in range(1, 6)))
        for name, value in (index.variables | {"NO_PROXY": "127.0.0.1"}).items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        with node(tmp_path / "home", DPIP_COOLDOWN="7 days") as started:
            values = uv_values(started.url, "user", {})
            Path("uv.toml").write_text("".join(f"{key} = {values[key]}\n" for key in values))
            yield started


def run(*argv: str | Path) -> tuple[int, str]:
    """Return the exit code and the output of a tool, without its line breaks."""
    environ = os.environ | {"UV_PYTHON": sys.executable, "UV_CACHE_DIR": str(Path.cwd() / "cache")}
    done = subprocess.run(argv, capture_output=True, text=True, check=False, env=environ)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def install(tool: str, running: LocalNode, *arguments: str) -> tuple[int, str]:
    argv = ("install", "--dry-run", "--target", "target", *arguments)
    if tool == "uv":
        return run(require("uv"), "pip", *argv)
    if tool == "old-uv":
        uv = require("old-uv", "old-uv/bin/uv")
        return run(uv, "--no-config", "--no-cache", "pip", *argv, "-i", running.simple)
    return run(require(tool, f"{tool}/bin/python"), "-m", "pip", *argv, "-i", running.simple)


def block(running: LocalNode, subject: str) -> None:
    command(running.home, "block", subject, "--why", "steals tokens")


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", ["pip", "uv", "old-uv"])
def test_plain_tools_print_the_reason(running: LocalNode, tool: str) -> None:
    block(running, "lamp==2.0")
    for requirement, reason in {"lamp==2.0": BLOCKED, "young==2.0": "is in cooldown"}.items():
        code, output = install(tool, running, requirement)
        assert (code, reason in output) == (1, True), output
        assert "`dpip outdated`" in output
    block(running, "lamp")
    code, output = install(tool, running, "lamp")
    assert (code, "lamp is blocked by the owner of this node: steals" in output) == (1, True), (
        output
    )


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", ["pip", "old-pip", "uv", "old-uv"])
def test_plain_tools_still_fall_back(running: LocalNode, tool: str) -> None:
    block(running, "lamp==2.0")
    code, output = install(tool, running, "desk", "young", "beta")
    chosen = output.replace("==", "-").partition("Would install")[2]
    assert code == 0, output
    assert all(f"{name}-1.0" in chosen for name in ("desk", "lamp", "young", "beta")), output


def test_a_lock_has_no_placeholder(running: LocalNode) -> None:
    uv, lock = require("uv"), Path("uv.lock")
    Path("pyproject.toml").write_text(PROJECT)
    assert run(uv, "lock", "--upgrade-package", "lamp==1.0")[0] == 0
    expected = lock.read_text()
    assert run(uv, "lock", "--upgrade")[0] == 0
    assert "lamp-2.0" in lock.read_text()
    block(running, "lamp==2.0")
    # uv may keep a yanked version that it has locked before.
    code, output = run(uv, "lock", "--upgrade-package", "other")
    assert (code, lock.read_text()) == (0, expected), output


def test_a_tool_that_reads_no_metadata_gets_the_reason_and_no_cached_file(
    running: LocalNode,
) -> None:
    uv, bad = require("uv"), aged(wheel("lamp", "2.0"), 30)
    assert run(uv, "pip", "install", "--target", "before", "lamp==2.0")[0] == 0
    block(running, "lamp==2.0")
    Path("locked.txt").write_text(f"lamp==2.0 --hash=sha256:{bad.sha256}\n")
    for code, output in (
        run(uv, "pip", "install", "--target", "after", "--no-deps", "lamp==2.0"),
        install("pip", running, "-r", "locked.txt"),
    ):
        assert (code != 0, BLOCKED in output) == (True, True), output


def test_uploads_have_placeholders_and_are_not_hidden_by_one(running: LocalNode) -> None:
    built = wheel("young", "2.0")
    universal = replace(built, filename=built.filename.replace("py3", "py2.py3"))
    for name in ("lamp", "young"):
        command(running.home, "private", "extend", name)
    import_archives(running.home, universal, wheel("lamp", "2.0+a"), wheel("acme", "1.0"))
    for subject in ("lamp==2.0", "acme"):
        block(running, subject)
    for index in ((), ("--index", f"{running.url}/private/")):
        # Upstream's file of this release is in cooldown.
        code, output = install("uv", running, *index, "young==2.0")
        assert code == 0, output
        for requirement in ("lamp==2.0+a", "acme"):
            code, output = install("uv", running, *index, requirement)
            assert (code, "steals tokens" in output) == (1, True), output


def test_other_clients_get_no_placeholder(running: LocalNode) -> None:
    block(running, "lamp==2.0")
    for agent in ("poetry/2.1", "pip/26.3 dpip/0.1.0", 'pip/23.1.2 {"ci":null}'):
        status, body = ask(f"{running.simple}lamp/", user_agent=agent)
        assert (status, b"lamp-2.0" in body) == (200, False)


def test_status_opens_with_the_latest_refusal(running: LocalNode) -> None:
    block(running, "lamp==2.0")
    assert install("pip", running, "lamp")[0] == 0
    assert command(running.home, "status").startswith("status: ")
    # Here pip says only that 2.0 is yanked.
    assert install("pip", running, "lamp>1")[0] == 1
    assert command(running.home, "status").startswith(f"withheld: {BLOCKED} (asked for ")
    command(running.home, "block", "--undo", "lamp==2.0")
    assert command(running.home, "status", "--json")["withheld"] is None


@pytest.mark.promise(name="blocks")
def test_the_cooldown_applies_although_uv_has_cached_the_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That holds under `dpip run`, unless uv is offline."""
    monkeypatch.chdir(tmp_path)
    with FixtureIndex() as index, node(find_home(), "--index-url", index.url, DPIP_COOLDOWN="7d"):
        index.switches.max_age = 600
        index.add("young", aged(wheel("young", "1.0"), 30), aged(wheel("young", "2.0"), 1))
        uv = (require("uv"), "pip", "install", "-i", index.url, "young", "--target")
        through_node: list[str | Path] = [*DPIP, "run", "--", *uv]
        assert "+ young==2.0" in run(*uv, "direct")[1]
        assert "+ young==1.0" in run(*through_node, "guarded")[1]
        assert "+ young==1.0" in run(*through_node, "offline", "--offline")[1]


def test_the_hint_does_not_guess_among_many_releases_in_cooldown(running: LocalNode) -> None:
    assert install("uv", running, "busy==1.0")[0] == 1
    status = command(running.home, "status")
    assert "2 more withheld" in status
    assert "dpip rules allow busy==VERSION" in status
