"""A mirror that publishes itself, and homes that check and follow it."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.features.published.following.commands import ask, follow, get, run, sync
from tests.ipfs.name_server import name_server
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip import command_table, settings
from dpip.base.errors import DpipError, UsageError
from dpip.client.node import queries
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_environment import open_node_session
from dpip.features.published.following.comparison import IndexComparison
from dpip.ipc.admin import RELOAD_SETTINGS
from dpip.ipc.relay_protocol import RELAY
from dpip.simple.model import File

pytestmark = pytest.mark.process

OLD, LISTED, NEW = (wheel("demo", version) for version in ("0.9", "1.0", "2.0"))
FORGED = wheel("demo", "1.0", files={"demo/extra.py": b""})
DOMAIN = "packages.example.org"


def offered(url: str) -> list[Archive]:
    page = get(url).decode()
    return [file for file in (OLD, LISTED, FORGED, NEW) if file.sha256 in page]


@pytest.fixture
def upstream(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.switches.serial = None
        index.add("demo", OLD, LISTED)
        monkeypatch.setenv("DPIP_INDEX_URL", index.url)
        yield index


@pytest.fixture
def head(upstream: FixtureIndex, tmp_path: Path) -> Any:
    """The head of a mirror that lacks upstream's newest release."""
    run(tmp_path / "mirror", "mirror", "init", "--allow", "demo", "--publish", "team")
    published = sync(tmp_path / "mirror")["published"]
    upstream.add("demo", NEW)
    return published


def test_mirror_publishes_only_rounds_that_changed_something(head: Any, tmp_path: Path) -> None:
    rounds = [sync(tmp_path / "mirror")["published"] for _ in range(2)]
    assert head["sequence"] < rounds[0]["sequence"] == rounds[1]["sequence"]
    assert f"published as {head['name']}, " in run(tmp_path / "mirror", "mirror", "status")
    run(tmp_path / "other", "mirror", "init", "--allow", "demo", "--publish", "team")
    assert sync(tmp_path / "other")["published"]["name"] != head["name"]


def test_follower_gets_all_of_upstream_with_and_without_the_publisher(
    upstream: FixtureIndex, head: Any, tmp_path: Path
) -> None:
    upstream.add("other", wheel("other", "1.0"))
    with node(tmp_path / "mirror") as publisher:
        follow(tmp_path / "home", f"{head['name']}@{publisher.url}")
        with node(tmp_path / "home") as follower:
            assert offered(f"{follower.simple}demo/") == [OLD, LISTED, NEW]
            before = upstream.count("/packages/")
            assert get(f"{follower.url}/files/{OLD.sha256}/{OLD.filename}") == OLD.content
            assert upstream.count("/packages/") == before
    with node(tmp_path / "home") as follower:
        assert b"other-1.0" in get(f"{follower.simple}other/")
        for file in (LISTED, NEW):
            assert get(f"{follower.url}/files/{file.sha256}/{file.filename}") == file.content


def test_use_and_drop_apply_to_the_next_request(
    upstream: FixtureIndex, head: Any, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    upstream.projects["demo"] = [LISTED, NEW]
    with node(tmp_path / "mirror") as publisher:
        index = f"{head['name']}@{publisher.url}"
        run(home, "index", "use", index)
        with node(home) as follower:
            page = f"{follower.simple}demo/"
            assert offered(page) == [OLD, LISTED, NEW]
            run(home, "index", "remove", index)
            assert offered(page) == [LISTED, NEW]
            run(home, "index", "use", "--only", index)
            assert offered(page) == [OLD, LISTED]
            run(home, "index", "use", f"{index}+http://127.0.0.1:9")
            assert offered(page) == [OLD, LISTED], "another gateway does not open it"
            assert get(f"{follower.url}/files/{OLD.sha256}/{OLD.filename}") == OLD.content
            (home / "config.toml").write_text("index = [")
            with pytest.raises(DpipError, match="cannot read"):
                queries.admin(home).post(RELOAD_SETTINGS, name="followed_indexes")
            assert offered(page) == [OLD, LISTED]


def test_a_followed_index_brings_no_project_that_a_mirror_denies(head: Any, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with node(tmp_path / "mirror") as publisher:
        run(home, "index", "use", f"{head['name']}@{publisher.url}")
        (home / "mirror.toml").write_text('[mirror]\ndeny = ["demo"]')
        with node(home) as follower:
            assert follower.ask("/simple/demo/").status == 404


def test_head_comes_from_a_peer_that_announced_it_earlier(head: Any, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with (
        node(tmp_path / "mirror") as publisher,
        node(home, "--first-contact", publisher.url) as follower,
    ):
        until(lambda: json.loads(get(f"{follower.url}/healthz"))["peers"])
        run(home, "index", "use", "--only", head["name"])
        until(lambda: ask(home, "index", "list")[0]["root"])
        assert offered(f"{follower.simple}demo/") == [OLD, LISTED]


@pytest.mark.full
def test_closed_index_wins_over_upstream_in_resolve_and_mirror_sync(
    head: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "home"
    monkeypatch.setenv("DPIP_PORT", "0")
    with node_process(tmp_path / "mirror") as publisher, FixtureIndex() as stranger:
        follow(home, "--only", f"{head['name']}@{publisher.url}")
        stranger.add("demo", wheel("demo", "9.0"))
        try:
            for more in ([], ["--extra-index-url", stranger.url]):
                assert run(home, "resolve", "--no-annotate", "demo", *more) == "demo==1.0\n"
        finally:
            run(home, "node", "stop")
        run(home, "mirror", "init", "--allow", "demo")
        run(home, "mirror", "sync")
    with node_process(home, "--offline") as follower:
        assert offered(f"{follower.simple}demo/") == [OLD, LISTED]


def test_root_is_followed_by_its_cid(head: Any, tmp_path: Path) -> None:
    home = tmp_path / "home"
    sync(tmp_path / "mirror")
    with node(tmp_path / "mirror") as publisher:
        follow(home, "--only", f"{head['root']}@{publisher.url}")
        with node(home) as follower:
            assert offered(f"{follower.simple}demo/") == [OLD, LISTED]
            assert get(f"{follower.url}/files/{OLD.sha256}/{OLD.filename}") == OLD.content
    assert ask(home, "index", "remove", head["root"]) == []


def test_verify_finds_forged_metadata() -> None:
    genuine, forged, unhashed = (
        File(LISTED.filename, "", {"sha256": LISTED.sha256}, core_metadata=hashes)
        for hashes in ({"sha256": "a" * 64}, {"sha256": "b" * 64}, {})
    )
    report = IndexComparison(index="", root="", total=1)
    for listed in (genuine, forged, unhashed):
        report.add([listed], [genuine])
    assert [one.name for one in report.findings] == [f"{LISTED.filename}.metadata"] * 2
    report.add([forged], [File(LISTED.filename, "", genuine.hashes)])
    assert report.problems == [f"{LISTED.filename}.metadata: upstream gives no SHA-256"]


def test_verify_finds_a_yank_that_the_index_lacks() -> None:
    listed, yanked = (
        File(LISTED.filename, "", {"sha256": "a" * 64}, yanked=why) for why in (None, "")
    )
    report = IndexComparison(index="", root="", total=1)
    report.add([yanked], [listed])
    assert report.findings == []
    report.add([listed], [yanked])
    assert [one.name for one in report.findings] == [LISTED.filename]


def test_outage_of_upstream_leaves_what_can_be_installed(
    upstream: FixtureIndex, head: Any, tmp_path: Path
) -> None:
    with node(tmp_path / "mirror") as publisher:
        follow(tmp_path / "home", f"{head['name']}@{publisher.url}")
        with node(tmp_path / "home", DPIP_PAGE_MAX_AGE="0") as follower:
            get(f"{follower.simple}demo/")
            get(f"{follower.url}/files/{OLD.sha256}/{OLD.filename}")
            upstream.switches.status = 503
            assert offered(f"{follower.simple}demo/") == [OLD, LISTED]
    with node(tmp_path / "home", DPIP_PAGE_MAX_AGE="0") as follower:
        assert offered(f"{follower.simple}demo/") == [OLD]


def test_conflict_is_found_by_verify_and_refused_by_followers(
    upstream: FixtureIndex, head: Any, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    with node(tmp_path / "mirror") as publisher:
        index = f"{head['name']}@{publisher.url}"
        report = ask(home, "store", "verify", "--index", index)
        assert (report["files"], report["missing"], report["missing_files"]) == (2, 1, None)
        assert NEW.filename in run(home, "store", "verify", "--index", index, "--complete", "Demo")
        assert ask(home, "index", "list") == []
        upstream.projects["demo"] = [FORGED, NEW]
        report = ask(home, "store", "verify", "--index", index, code=1)
        assert [one["kind"] for one in report["findings"]] == ["extra", "different"]
        run(home, "index", "use", index)
        with node(home) as follower:
            assert offered(f"{follower.simple}demo/") == [OLD, NEW]
        assert f"refused: {LISTED.filename}: hash mismatch" in run(home, "index", "list")
        run(home, "rules", "route", "set", "demo", "private")
        before = upstream.count("/simple/demo")
        run(home, "store", "verify", "--index", index, code=9)
        assert upstream.count("/simple/demo") == before


def test_closed_index_by_domain_name(
    head: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "home"
    links = {DOMAIN: "/ipns/alias.example", "alias.example": f"/ipns/{head['name']}"}
    links["loop.example"] = "/ipns/loop.example"
    with name_server(links) as server:
        monkeypatch.setenv("DPIP_DNSLINK_SERVERS", server)
        with node(tmp_path / "mirror") as publisher:
            assert offered(f"{publisher.url}/ipns/{DOMAIN}/demo/") == [OLD, LISTED]
            for wrong in ("missing.example", "loop.example"):
                run(home, "index", "use", wrong, code=1)
                with pytest.raises(urllib.error.HTTPError, match="400") as refused:
                    get(f"{publisher.url}/ipns/{wrong}/")
                refused.value.close()
            assert ask(home, "index", "use", DOMAIN) == [f"{DOMAIN}={head['name']}"]
            assert ask(home, "index", "list")[0]["gateways"] == [f"https://{DOMAIN}"]
            links[DOMAIN] = head["root"]
            follow(home, f"{DOMAIN}@{publisher.url}", "--only")
            with node(home) as follower:
                assert offered(f"{follower.simple}demo/") == [OLD, LISTED]
    assert ask(home, "index", "remove", DOMAIN) == []


@pytest.mark.parametrize("has_head", [False, True])
def test_closed_index_never_falls_back_to_upstream(
    upstream: FixtureIndex, head: Any, tmp_path: Path, has_head: bool
) -> None:
    home = tmp_path / "home"
    with node(home) as follower:
        get(f"{follower.url}/files/{offered(f'{follower.simple}demo/')[2].sha256}/{NEW.filename}")
        if has_head:
            with node(tmp_path / "mirror") as publisher:
                follow(home, f"{head['name']}@{publisher.url}", "--only")
        else:
            run(home, "index", "use", "--only", f"{head['name']}@http://127.0.0.1:9")
        with pytest.raises(urllib.error.HTTPError, match="503") as refused:
            get(f"{follower.simple}demo/")
        refused.value.close()
    with node(home) as follower:
        for name in ("demo", "demo", "secret"):
            with pytest.raises(urllib.error.HTTPError, match="503") as refused:
                get(f"{follower.simple}{name}/")
            refused.value.close()
    assert upstream.count("/simple/secret") == 0


def test_closed_index_holds_for_lock_tools_and_during_an_outage(head: Any, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with node(tmp_path / "mirror") as publisher:
        follow(home, f"{head['name']}@{publisher.url}", "--only")
        with node(home) as follower:
            public = queries.indexes(home, follower.url)["urls"][-1]
            url = f"{follower.url}/upstream/{public.partition('://')[2].rstrip('/')}/demo/"
            request = urllib.request.Request(url, headers={RELAY: '["https"]'})
            with urllib.request.urlopen(request, timeout=60) as response:
                assert NEW.sha256.encode() not in response.read()
            get(f"{follower.url}/files/{OLD.sha256}/{OLD.filename}")
    with node(home, DPIP_PAGE_MAX_AGE="0") as follower:
        assert offered(f"{follower.simple}demo/") == [OLD]


def test_closed_index_keeps_tools_from_running_without_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    monkeypatch.setenv("DPIP_FOLLOWED_INDEXES", f"only:{DOMAIN}")
    command = ["pip", "install", "--proxy=http://127.0.0.1:9"]
    with (
        pytest.raises(UsageError, match="bypasses"),
        open_node_session(command, "", {}, ProxyReport(), command_table),
    ):
        pass


def test_default_index_is_followed_until_it_is_dropped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(settings, "DEFAULT_INDEX_FILE", tmp_path / "default-index.txt")
    assert "published index" not in run(tmp_path, "doctor")
    settings.DEFAULT_INDEX_FILE.write_text(f"{DOMAIN}\n")
    assert f"comes with the published index {DOMAIN}" in run(tmp_path, "doctor")
    assert ask(tmp_path, "doctor")["default_index"] == [DOMAIN]
    assert ask(tmp_path, "index", "list")[0]["name"] == DOMAIN
    run(tmp_path, "index", "remove", DOMAIN)
    assert ask(tmp_path, "index", "list") == []


def test_a_command_that_fails_on_a_conflict_is_told_why(
    upstream: FixtureIndex, head: Any, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    upstream.projects["demo"] = [FORGED]
    with node(tmp_path / "mirror") as publisher:
        follow(home, f"{head['name']}@{publisher.url}")
        with node(home):
            for argv in (["download", "-i", upstream.url, "-d", str(tmp_path)], ["resolve"]):
                done = dpip(*argv, "demo==1.0", DPIP_HOME=str(home))
                assert done.returncode == 1
                assert f"{LISTED.filename} is refused: hash mismatch" in done.stderr, argv
