"""Cooldown, blocks and alarms at one node, with real installers."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.features.guard.records import (
    aged,
    ask,
    backdate_pages,
    command,
    path_of,
    record,
    wait_for_feeds,
)
from tests.features.guard.two_releases import (
    NEW,
    OLD,
    home,
    index,
    said,
)
from tests.features.peers.processes import filenames, page
from tests.lib import installers
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel
from tests.resolver.metadata.source_archives import source

from dpip.__main__ import main
from dpip.client.node import queries
from dpip.features.guard.copies.tool_runs import WARNINGS

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("installer", installers.INSTALLERS)
def test_installers_get_the_older_release(home: Path, tmp_path: Path, installer: str) -> None:
    with node(home, DPIP_COOLDOWN="7 days") as running:
        assert installers.install(installer, running.simple, tmp_path / "p", "demo") == "1.0"


@pytest.mark.full
def test_cooldown_its_remedy_and_hashed_requirements(home: Path) -> None:
    command(home, "config", "set", "cooldown", "7 days")
    assert "demo==1.0" in dpip("resolve", "demo").stdout
    url = queries.running(home).url
    assert (page(url, "demo") or {})["versions"] == ["1.0"]
    for verb in ("download", "resolve"):
        line = said(verb, "demo>1", fails=True)
        assert "demo==2.0 is in cooldown until" in line
        assert "`dpip rules allow demo==2.0 --for 3d --why TEXT`" in line
    Path("locked.txt").write_text(f"demo==2.0 --hash=sha256:{NEW.sha256}\n")
    assert "warning" in said("download", "-r", "locked.txt", fails=False)
    assert filenames(url, "demo") == [OLD.filename]
    assert command(home, "rules", "explain", "demo==2.0").startswith("cooldown: ")

    command(home, "rules", "allow", "demo==2.0", "--for", "3d", "--why", "urgent fix")
    assert "demo==2.0" in dpip("resolve", "demo").stdout
    command(home, "rules", "allow", "demo==2.0", "--for", "1s", "--why", "a moment")
    until(lambda: filenames(url, "demo") == [OLD.filename])
    assert command(home, "rules", "--json") == []
    assert "urgent fix" in command(home, "rules", "--log")
    assert "urgent fix" in (home / "node.log").read_text()


def test_a_failed_resolve_blames_only_the_rules_for_projects_in_the_conflict(
    home: Path, index: FixtureIndex
) -> None:
    # This name is also a word of the explanation: "no solution found".
    index.add("solution", wheel("solution", "1.0"), wheel("solution", "2.0"))
    command(home, "block", "solution==2.0", "--why", "steals tokens")
    assert "steals tokens" in said("resolve", "Solution>1", fails=True)

    unrelated = dpip("resolve", "demo>2")

    assert "no solution found" in unrelated.stderr
    assert "steals tokens" not in unrelated.stderr


@pytest.mark.full
def test_a_failed_resolve_names_the_block_of_a_build_requirement(
    home: Path, index: FixtureIndex
) -> None:
    index.add("src", source("src", ["demo==2.0"]))
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    for _ in range(2):
        done = dpip("resolve", "src")
        assert done.returncode
        assert "steals tokens" in done.stderr.partition("hint:")[2]


def test_a_lock_through_the_proxy_and_a_packed_application(home: Path) -> None:
    uv = str(require("uv"))
    Path("pyproject.toml").write_text('[project]\nname="x"\nversion="0"\ndependencies=["demo"]\n')
    subprocess.run([uv, "lock", "-q"], check=True)
    assert dpip("pack", "demo", "-m", "code", "--include", "-o", "app.pyz").returncode == 0
    command(home, "config", "set", "cooldown", "7 days")
    sync = ("run", "--", uv, "sync", "--frozen", "--reinstall")
    assert "demo==2.0 is in cooldown" in said(*sync, fails=False)
    assert f"installed in {Path('.venv').resolve()}" in command(
        home, "rules", "who-has", "demo==2.0"
    )

    command(home, "block", NEW.sha256, "--why", "steals tokens")
    assert "installed in" in said(*sync[:-1], fails=False)
    shutil.rmtree(".venv")
    assert "steals tokens" in said(*sync, fails=True)
    # The node has a free port, which the application finds in the home.
    done = subprocess.run([sys.executable, "app.pyz"], capture_output=True, check=False)
    assert (done.returncode, b"steals tokens" in done.stderr) == (1, True)


@pytest.mark.full_except("pdm")
@pytest.mark.parametrize("tool", ["poetry", "pdm"])
def test_tools_that_look_up_locked_files_on_the_page(
    home: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, tool: str
) -> None:
    folder = Path("project").absolute()
    assert NEW.sha256 in installers.lock(tool, index.url, folder, "demo")
    shutil.rmtree(folder / "cache")
    command(home, "config", "set", "cooldown", "7 days")
    monkeypatch.chdir(folder)
    done = dpip("run", str(require(tool)), "install", **installers.environment(folder, index.url))
    assert "a locked file was served" in done.stderr, done.stdout + done.stderr
    assert installers.imported(folder, "demo") == "2.0"


@pytest.mark.promise(name="no-bypass")
def test_a_home_with_a_block_never_works_without_its_node(home: Path, index: FixtureIndex) -> None:
    assert "demo==2.0" in dpip("resolve", "demo").stdout
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    index.requests.clear()
    for verb in ("download", "resolve"):
        assert dpip(verb, "demo", DPIP_TRUSTED_NODES="invalid").returncode == 2
    assert not index.requests
    assert "demo==1.0" in dpip("resolve", "demo").stdout


@pytest.mark.parametrize("hashes", [True, False])
def test_without_upload_times_a_file_is_as_old_as_the_node_has_known_it(
    home: Path, index: FixtureIndex, hashes: bool
) -> None:
    index.switches.json, index.switches.hashes = False, hashes
    with node(home) as running:
        first = (page(running.url, "demo") or {})["files"][0]["url"].removeprefix("../..")
        assert ask(running.url + first)[0] == 200
    backdate_pages(home, 8)
    index.add("demo", wheel("demo", "3.0"))
    index.add("other", wheel("other", "1.0"))
    for _ in range(2):
        with node(home, DPIP_COOLDOWN="7 days") as running:
            assert filenames(running.url, "demo") == [OLD.filename, NEW.filename]
            assert command(home, "rules", "explain", "demo==3.0").startswith("cooldown: ")
            assert filenames(running.url, "other") == []


@pytest.mark.promise(name="private-guesses")
def test_private_packages_are_not_held_back_and_not_revealed(home: Path, tmp_path: Path) -> None:
    (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-1", "acme", introduced="0")))
    own, feed = wheel("acme", "1.0"), str(tmp_path / "feed")
    # A closed service would refuse a stranger before it looks at the hash.
    opened = "public-packages,ipfs-gateway"
    with node(
        home, DPIP_COOLDOWN="7d", DPIP_OSV_FEEDS=feed, DPIP_PUBLIC_SERVICES=opened
    ) as running:
        wait_for_feeds(running)
        assert upload(running, token(running), own)[0] == 200
        assert filenames(running.url, "acme") == [own.filename]
        command(home, "block", "acme", "--why", "has a password")
        assert ask(running.url + path_of(own))[0] == 403
        guessed = f"/files/{'0' * 64}/{own.filename}"
        paths = (path_of(own), guessed, "/simple/acme/", f"/ipfs/f01551220{own.sha256}")
        for path in (*paths, "/admin/explain?subject=acme"):
            status, body = ask(running.url + path, via="a proxy")
            assert (status, b"password" in body) == (404, False), path


@pytest.mark.promise(name="blocks")
def test_quarantine_blocks_but_deletion_only_warns(home: Path, index: FixtureIndex) -> None:
    bad, old = wheel("evil", "1.0"), wheel("demo", "0.1")
    index.add("evil", bad)
    index.add("demo", old)
    with node(home) as running:
        for name, archive in (("demo", old), ("evil", bad)):
            assert filenames(running.url, name)
            assert ask(running.url + path_of(archive))[0] == 200
        index.projects["demo"].remove(old)
        index.status["evil"] = ("quarantined", "malware")
        until(lambda: not filenames(running.url, "evil"))
        until(lambda: ask(running.url + path_of(bad))[0] == 403)
        del index.projects["evil"]
        until(lambda: page(running.url, "evil") is None)
        until(lambda: filenames(running.url, "demo") == [OLD.filename, NEW.filename])
    with node(home, "--offline") as running:
        assert b"quarantine: malware" in ask(running.url + path_of(bad))[1]
        assert ask(f"{running.url}/ipfs/f01551220{bad.sha256}")[0] == 410
        assert ask(running.url + path_of(old)) == (200, old.content)
        assert f"vanished: {old.filename}" in command(home, "status")


def test_no_file_vanishes_because_of_a_route(home: Path) -> None:
    with node(home) as running:
        assert filenames(running.url, "demo")
        assert ask(running.url + path_of(OLD))[0] == 200
        command(home, "rules", "route", "set", "demo", "private")
        until(lambda: page(running.url, "demo") is None)
    command(home, "rules", "route", "remove", "demo")
    with node(home) as running:
        assert ask(running.url + path_of(OLD)) == (200, OLD.content)
        assert queries.admin(home).get(WARNINGS, since=0)["warnings"] == []
        assert "vanished" not in command(home, "status")


@pytest.mark.parametrize(
    ("change", "there"),
    [
        ("another upstream", NEW),
        ("another upstream", wheel("demo", "1.0", size=9)),
        ("another upstream", wheel("lamp", "1.0")),
        ("a closed index", NEW),
        ("a closed index", wheel("demo", "1.0", size=9)),
    ],
)
def test_no_file_vanishes_with_a_change_of_index(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, there: Archive
) -> None:
    name = there.filename.partition("-")[0]
    with node(home) as running:
        assert ask(running.url + path_of(OLD))[0] == 200
    with FixtureIndex() as other:
        other.add(name, there)
        flags = ["--index-url", other.url]
        if change == "a closed index":
            with node(tmp_path / "publisher", *flags) as publisher:
                assert ask(publisher.url + path_of(there))[0] == 200
            root = command(tmp_path / "publisher", "index", "publish", "--json")["root"]
            car = str(tmp_path / "index.car")
            command(tmp_path / "publisher", "ipfs", "car", "export", root, "-o", car)
            command(home, "ipfs", "car", "import", car)
            command(home, "index", "use", "--only", root)
        else:
            monkeypatch.setenv("DPIP_INDEX_URL", other.url)
        with node(home) as running:
            assert filenames(running.url, name) == [there.filename]
            assert OLD.sha256.encode() not in ask(f"{running.simple}demo/")[1]
            assert "vanished" not in command(home, "rules", "explain", "demo")
            assert "vanished" not in command(home, "status")


@pytest.mark.parametrize("successor", ["upstream", "a closed index"])
def test_no_file_vanishes_with_its_closed_index(home: Path, tmp_path: Path, successor: str) -> None:
    def follow_index_with(archive: Archive) -> str:
        publisher, car = tmp_path / archive.sha256[:8], str(tmp_path / f"{archive.sha256}.car")
        with FixtureIndex() as other:
            other.add("demo", archive)
            with node(publisher, "--index-url", other.url) as running:
                assert ask(running.url + path_of(archive))[0] == 200
        root = command(publisher, "index", "publish", "--json")["root"]
        command(publisher, "ipfs", "car", "export", root, "-o", car)
        command(home, "ipfs", "car", "import", car)
        command(home, "index", "use", "--only", root)
        return str(root)

    only_there = wheel("demo", "0.5")
    first = follow_index_with(only_there)
    with node(home) as running:
        assert ask(running.url + path_of(only_there))[0] == 200
    command(home, "index", "remove", first)
    if successor == "a closed index":
        follow_index_with(NEW)
    with node(home) as running:
        assert only_there.filename not in filenames(running.url, "demo")
        assert "vanished" not in command(home, "rules", "explain", "demo")
        assert "vanished" not in command(home, "status")


def test_alarms_in_status_metrics_and_explain(home: Path, index: FixtureIndex) -> None:
    with node(home) as running:
        assert filenames(running.url, "demo")
        assert ask(running.url + path_of(NEW))[0] == 200
        assert command(home, "status", "--json")["alarms"] == []
        replacement = aged(wheel("demo", "2.0", files={"demo/payload": b"other bytes"}), 1)
        index.projects["demo"].remove(NEW)
        index.add("demo", replacement)
        until(lambda: replacement.sha256.encode() in ask(f"{running.simple}demo/")[1])
        until(lambda: f"  vanished: {NEW.filename}" in command(home, "status"))
        assert b'dpip_guard_alarms{kind="vanished"} 1.0' in ask(f"{running.url}/metrics")[1]
        assert "alarm (vanished)" in command(home, "rules", "explain", "demo==2.0")
        assert "alarm" not in command(home, "rules", "explain", "demo==1.0")

        for argv in ([], ["demo==1.0"], ["demo==2.0", "other"]):
            assert main(["rules", "dismiss", *argv, "--home", str(home)]) == 2
        owner = f"Bearer {running.node.core.owner.token()}"
        assert b"dpip rules dismiss demo==2.0" in running.ask("/", Authorization=owner).body
        assert f"Dismissed vanished: {NEW.filename}" in command(home, "rules", "dismiss", "Demo")
        assert b'dpip_guard_alarms{kind="vanished"} 0.0' in ask(f"{running.url}/metrics")[1]
    with node(home) as running:
        # The first request after a start has the project reviewed anew.
        assert filenames(running.url, "demo")
        assert command(home, "status", "--json")["alarms"] == []
        assert "alarm (vanished)" in command(home, "rules", "explain", "demo==2.0")
