"""Ways around the guard: extra indexes, requests left to a host, missing hashes, and mistakes."""

from __future__ import annotations

import contextlib
import http.client
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.guard.records import (
    aged,
    ask,
    command,
    path_of,
    proxied,
    record,
    wait_for_feeds,
)
from tests.features.guard.two_releases import NEW, OLD, home, index, said
from tests.features.peers.processes import filenames, page
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.programs import require
from tests.lib.stand_ins import returning
from tests.lib.timeouts import STREAMING, expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.cache.files.downloads import Downloader
from dpip.client.node import queries
from dpip.features.guard.copies.tool_runs import SET_LOCKED_HASHES
from dpip.features.guard.policy.store import RuleLog
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.node.monitoring.refusals import PackageRequest
from dpip.store.databases import Databases

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process
FIRST, SECOND = aged(wheel("acme", "1.0+cpu"), 20), aged(wheel("acme", "2.0+cpu"), 1)


@pytest.fixture
def extra() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("acme", FIRST, SECOND)
        yield fixture


def test_installers_with_an_extra_index(
    home: Path, index: FixtureIndex, extra: FixtureIndex
) -> None:
    uv = str(require("uv"))
    Path("pyproject.toml").write_text(
        '[project]\nname="x"\nversion="0"\ndependencies=["acme"]\n'
        f'[[tool.uv.index]]\nurl="{extra.url}"\n'
    )
    subprocess.run([uv, "lock", "-q"], check=True)
    sync = ("run", "--", uv, "sync", "--frozen", "--reinstall")
    with node(home, DPIP_COOLDOWN="7 days"):
        line = said("download", "--extra-index-url", extra.url, "acme>=2", fails=True)
        assert "`dpip rules allow acme==2.0+cpu --for 3d --why TEXT`" in line
        assert "acme==2.0+cpu is in cooldown" in said(*sync, fails=False)
    index.requests.clear()
    with node(home, DPIP_COOLDOWN="7 days", DPIP_COOLDOWN_EXCEPTIONS=extra.url) as running:
        for subject in ("acme==2", SECOND.sha256):
            copies = command(home, "rules", "who-has", subject, "--json")["copies"]
            assert sorted(copy["kind"] for copy in copies) == ["installed", "stored"]
        assert "exempt" in command(home, "rules", "explain", "acme==2")
        assert index.count("/simple/acme") == 0
        assert b"2.0+cpu" in proxied(running, f"{extra.url}acme/", extra.url)[1]
        assert "Only members" in command(home, "block", "acme==2", "--why", "steals tokens")
        Path(".venv").rename("removed")
        assert "steals tokens" in said(*sync, fails=True)
        command(home, "config", "set", "cache_extra_indexes", "off")
        assert f"do not apply to {extra.url}" in said("run", "true", fails=False)


def test_nothing_blocked_is_left_to_the_host(
    home: Path, index: FixtureIndex, extra: FixtureIndex
) -> None:
    url = extra.url
    with node(home) as running:

        def status(path: str, **headers: str) -> int:
            return proxied(running, url + path, url, **headers)[0]

        assert status("acme/") == 200
        for subject in ("acme==3.post1", FIRST.sha256):
            command(home, "block", subject, "--why", "bad")
        assert status("x/acme-4.tar.gz") == 404, "the host's answer"
        for name in ("Acme-3.0-1.tar.gz", "acme-3.post1-py3-none-any.whl", FIRST.filename):
            assert status(f"x/{name}") == 403, name
        assert proxied(running, f"{index.url}a/b/acme-3.post1.tar.bz2")[0] == 403
        page = proxied(running, f"{url}acme/", url, dpip_index_authorization="Bearer x")[1]
        assert (FIRST.filename.encode() in page, SECOND.filename.encode() in page) == (False, True)
        extra.switches.credentials = ("me", "secret")
        assert status("acme/") == 401, "the tool needs the 401"
        extra.switches.credentials, extra.switches.status = None, 500
        assert status("other/") == 500


def test_signed_rules_records_and_quarantine_apply_to_a_mirror(
    home: Path, index: FixtureIndex, extra: FixtureIndex, tmp_path: Path
) -> None:
    issuer = f"orn:koi-net.node:security+{'a' * 64}"
    with Databases(home) as databases:
        log = RuleLog(databases.state)
        for version in ("1", "2"):
            log.add(RuleEntry(Action.BLOCK, Subject("acme", version), "", "", 1, None, issuer))
    (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-1", "acme", "3")))
    extra.add("acme", wheel("acme", "3"), wheel("acme", "4"))
    extra.add("demo", OLD)
    with node(home, DPIP_TRUSTED_NODES=issuer, DPIP_OSV_FEEDS=str(tmp_path / "feed")) as running:

        def only_file(name: str) -> str:
            [file] = json.loads(proxied(running, f"{extra.url}{name}/", extra.url)[1])["files"]
            return str(file["url"])

        wait_for_feeds(running)
        assert "acme-4" in only_file("acme")
        assert filenames(running.url, "demo")
        assert ask(running.url + path_of(OLD))[0] == 200
        index.status["demo"] = ("quarantined", "malware")
        until(lambda: not filenames(running.url, "demo"))
        until(lambda: proxied(running, only_file("demo"), extra.url)[0] == 403)


def test_blocks_on_an_index_without_hashes(home: Path, index: FixtureIndex) -> None:
    index.switches.hashes = False
    large = wheel("demo", "3.0", size=2**20)
    index.add("demo", large)
    for archive in (NEW, large):
        command(home, "block", archive.sha256, "--why", "bad")
    with node(home, **STREAMING) as running:
        files = (page(running.url, "demo") or {})["files"]
        old, *blocked = (running.url + file["url"].removeprefix("../..") for file in files)
        for url in blocked:
            with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
                assert ask(url)[0] == 403
            assert ask(url, range="bytes=10-")[0] == 403
        assert ask(old) == (200, OLD.content)
        assert "stored as" in command(home, "rules", "who-has", OLD.sha256)
        command(home, "block", "demo==1.0", "--why", "bad")
        for name in (OLD.filename, "other-1.zip"):
            assert ask(f"{running.url}/files/{OLD.sha256}/{name}")[0] == 403


def test_a_complete_download_that_is_blocked_sends_no_byte(home: Path, index: FixtureIndex) -> None:
    index.switches.hashes = False
    large = wheel("demo", "3.0", size=2**20)
    index.add("demo", large)
    command(home, "block", large.sha256, "--why", "bad")
    with node(home) as running:
        link = (page(running.url, "demo") or {})["files"][-1]["url"]
        assert ask(running.url + link.removeprefix("../.."))[0] == 403


def test_a_file_that_cannot_be_stored_is_not_forwarded_past_a_block_of_its_hash(
    home: Path, index: FixtureIndex
) -> None:
    index.switches.hashes = False
    command(home, "block", NEW.sha256, "--why", "bad")
    with node(home) as running, patch.object(Downloader, "has_room", returning(False)):
        _, new = (page(running.url, "demo") or {})["files"]
        status, body = ask(running.url + new["url"].removeprefix("../.."))
    assert status == 404
    assert b"cannot be stored" in body


def test_a_slow_store_lets_no_file_past_a_block_of_its_hash(
    home: Path, index: FixtureIndex
) -> None:
    index.switches.hashes = False
    command(home, "block", NEW.sha256, "--why", "bad")
    with node(home, **expiring(storing=0)) as running:
        _, new = (page(running.url, "demo") or {})["files"]
        assert ask(running.url + new["url"].removeprefix("../.."))[0] == 403


def test_a_locked_file_in_cooldown_is_served_before_its_page_was_read(home: Path) -> None:
    with node(home, DPIP_COOLDOWN="7 days") as running:
        assert ask(running.url + path_of(NEW)) == (200, NEW.content)


def test_a_block_holds_for_a_routed_file_before_its_page_was_read(
    home: Path, extra: FixtureIndex
) -> None:
    command(home, "rules", "route", "set", "acme", extra.url)
    command(home, "block", "acme==1.0", "--why", "bad")
    with node(home, **expiring(file_decision=3600)) as running:
        assert [ask(running.url + path_of(FIRST))[0] for _ in range(2)] == [403, 403]


def test_a_killed_command_leaves_no_exception_from_the_cooldown(home: Path) -> None:
    with (
        node_process(home, DPIP_COOLDOWN="7d") as running,
        subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child,
    ):
        assert filenames(running.url, "demo") == [OLD.filename]
        queries.admin(home).post(SET_LOCKED_HASHES, pid=child.pid, hashes=[NEW.sha256])
        assert NEW.filename in filenames(running.url, "demo")
        child.kill()
        until(lambda: filenames(running.url, "demo") == [OLD.filename])


@pytest.mark.parametrize("root", ["whl/cpu", "api/pypi/team/simple"])
def test_failures_are_explained_for_pages_below_any_path(root: str) -> None:
    assert PackageRequest(0, "", f"/upstream/host/{root}/demo/", None).page_of == "demo"


def test_the_missing_json_of_a_blocked_release_is_explained(
    home: Path, index: FixtureIndex
) -> None:
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    url = index.url.replace("/simple/", "/pypi/demo/2.0/json")
    agent = {"User-Agent": "poetry/2"}
    script = f"import urllib.request as r; r.urlopen(r.Request({url!r}, headers={agent!r}))"
    assert "steals tokens" in said("run", "--", sys.executable, "-c", script, fails=True)


@pytest.mark.promise(name="blocks")
def test_a_blocked_tool_does_not_run_from_the_cache_of_uv(
    home: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("UV_NO_CACHE")
    for name in ("UV_CACHE_DIR", "UV_TOOL_DIR"):
        monkeypatch.setenv(name, str(Path(name).absolute()))
    tool = (
        str(require("uv")),
        "tool",
        "run",
        "--from",
        "demo==2.0",
        "python",
        "-c",
        "print('ran')",
    )
    subprocess.run(tool, check=True, capture_output=True)
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    done = dpip("run", "--", *tool[:3], "--offline", *tool[3:])
    assert (bool(done.returncode), done.stdout) == (True, "")
    # As `uv tool install` leaves it.
    Path("UV_TOOL_DIR/demo/lib/python3/site-packages/demo-2.0.dist-info").mkdir(parents=True)
    assert "steals tokens" in dpip("run", "--", *tool[:3], "--offline", "demo@2.0").stderr
    assert "UV_TOOL_DIR" in command(home, "rules", "who-has", "demo==2.0")


def test_a_cooldown_holds_on_a_new_node_without_upload_times(
    home: Path, index: FixtureIndex
) -> None:
    index.switches.upload_times = False
    with node(home, DPIP_COOLDOWN="7 days"):
        assert "cooldown_exceptions" in said("download", "demo", fails=True)
        assert "cooldown_exceptions" in said("resolve", "demo", fails=True)
    with node(home, DPIP_COOLDOWN="7 days", DPIP_COOLDOWN_EXCEPTIONS=index.url):
        assert dpip("download", "demo").returncode == 0


def test_an_install_from_the_cache_of_uv_fails(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("UV_NO_CACHE")
    Path("pyproject.toml").write_text('[project]\nname="x"\nversion="0"\ndependencies=["demo"]\n')
    # dpip cannot know of this cache.
    Path("sync.sh").write_text(f'UV_CACHE_DIR=uv-cache {require("uv")} sync "$@"')
    sync = ("run", "--", "sh", "sync.sh")
    assert dpip(*sync).returncode == 0
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    assert "steals tokens" in said(*sync, "--frozen", fails=False)
    Path(".venv").rename("removed")
    done = dpip(*sync, "--frozen")
    assert (done.returncode, "uv cache clean demo" in done.stderr) == (1, True)
