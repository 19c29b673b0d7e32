"""`dpip rules explain` agrees with the page that a node serves, for each step that changes one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.guard.records import aged, ask, command, path_of
from tests.features.peers.processes import page
from tests.features.published.following.commands import follow, run, sync
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

pytestmark = pytest.mark.process
ONE, TWO, THREE = (aged(wheel("lamp", version), 40) for version in ("1.0", "2.0", "3.0"))


@pytest.fixture
def index(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.switches.serial = None
        fixture.add("lamp", ONE, TWO, THREE)
        monkeypatch.setenv("DPIP_INDEX_URL", fixture.url)
        monkeypatch.setenv("DPIP_PAGE_MAX_AGE", "0")
        yield fixture


@pytest.fixture
def home() -> Path:
    return Path(os.environ["DPIP_HOME"])


def explained(running: LocalNode) -> dict[str, str]:
    """Return decision and step by version, after comparing the decisions with the served page."""
    rows = command(running.home, "rules", "explain", "lamp", "--json")["files"]
    served = (page(running.url, "lamp") or {"files": []})["files"]
    assert {file["filename"]: bool(file.get("yanked")) for file in served} == {
        row["filename"]: row["decision"] == "yanked"
        for row in rows
        if row["decision"] in {"served", "yanked"}
    }
    assert all(row["reason"] for row in rows)
    by_version: dict[str, list[str]] = {}
    for row in rows:
        said = f"{row['decision']} {row['step']}".strip()
        by_version.setdefault(row["filename"].split("-")[1], []).append(said)
    return {version: ", ".join(sorted(said)) for version, said in by_version.items()}


def download(running: LocalNode, archive: Archive) -> None:
    assert page(running.url, "lamp")
    assert ask(running.url + path_of(archive)) == (200, archive.content)
    running.wait_until_idle()


def test_rules_and_the_yanks_of_the_index(index: FixtureIndex, home: Path) -> None:
    index.projects["lamp"] += [replace(aged(wheel("lamp", "4.0"), 20), yanked="broken")]
    index.projects["lamp"] += [aged(wheel("lamp", "5.0"), 1)]
    with node(home, DPIP_COOLDOWN="7 days") as running:
        command(home, "block", "lamp==2.0", "--why", "steals")
        assert explained(running) == {
            "1.0": "served",
            "2.0": "blocked",
            "3.0": "served",
            "4.0": "yanked index",
            "5.0": "cooldown",
        }


def test_an_offline_node_lists_only_what_it_has(index: FixtureIndex, home: Path) -> None:
    with node(home) as running:
        download(running, ONE)
    with node(home, "--offline") as running:
        left_out = "left out outage"
        assert explained(running) == {"1.0": "served", "2.0": left_out, "3.0": left_out}
        assert command(home, "rules", "explain", "lamp==3.0").startswith(
            "left out (outage): it is not stored, and its index cannot be reached\n"
        )


def test_a_mirror_names_its_rule(index: FixtureIndex, home: Path) -> None:
    run(home, "mirror", "init", "--allow", "lamp", "--latest", "1")
    index.add("desk", wheel("desk", "1.0"))
    with node(home) as running:
        left_out = "left out mirror"
        assert explained(running) == {"1.0": left_out, "2.0": left_out, "3.0": "served"}
        assert "mirror.toml" in command(home, "rules", "explain", "lamp==1.0")
        assert "'desk' is not mirrored: not on the list" in dpip("rules", "explain", "desk").stderr
    with node(home, "--offline"):
        said = dpip("rules", "explain", "lamp==1.0").stderr
        assert "what a mirror or a followed index has left out" in said


def test_a_deleted_file_comes_back_if_it_is_pinned(index: FixtureIndex, home: Path) -> None:
    with node(home) as running:
        download(running, TWO)
        download(running, THREE)
        command(home, "store", "pin", "lamp==2.0")
        index.projects["lamp"] = [ONE]
        assert explained(running) == {"1.0": "served", "2.0": "yanked deleted", "3.0": "vanished"}


def test_uploads_beside_the_files_of_upstream(index: FixtureIndex, home: Path) -> None:
    with node(home) as running:
        command(home, "private", "extend", "lamp")
        secret = token(running)
        for version in ("3.0+acme1", "4.0"):
            assert upload(running, secret, wheel("lamp", version, size=1))[0] == 200
        assert explained(running)["4.0"] == "served upload"
        index.add("lamp", wheel("lamp", "4.0"))
        assert explained(running)["3.0+acme1"] == "served upload"
        assert explained(running)["4.0"] == "left out upload, served"


def test_a_yanked_upload_and_one_without_upstream(index: FixtureIndex, home: Path) -> None:
    with node(home, DPIP_COOLDOWN="7 days") as running:
        command(home, "private", "extend", "lamp")
        secret = token(running)
        for version in ("1.0+acme1", "2.0+acme1"):
            assert upload(running, secret, wheel("lamp", version))[0] == 200
        command(home, "private", "yank", "lamp==1.0+acme1", "--reason", "broken")
        assert "yanked (upload): broken\n" in command(home, "rules", "explain", "lamp==1.0+acme1")
        del index.projects["lamp"]
        assert "it was uploaded" in command(home, "rules", "explain", "lamp==2.0+acme1")


def test_a_name_that_is_listed_twice(index: FixtureIndex, home: Path) -> None:
    index.add("lamp", wheel("lamp", "3.0", size=1))
    with node(home, DPIP_LOG_LEVEL="debug") as running:
        command(home, "block", "lamp==2.0", "--why", "steals")
        assert explained(running) == {"1.0": "served", "2.0": "blocked", "3.0": "served, served"}


def test_another_index_and_a_url(index: FixtureIndex, home: Path, tmp_path: Path) -> None:
    desk, shelf = wheel("desk", "1.0"), wheel("shelf", "1.0")
    with FixtureIndex() as extra, node(home):
        extra.add("desk", desk, wheel("desk", "2.0"))
        extra.add("shelf", shelf)
        url = f"{extra.origin}/packages/{shelf.filename}"
        done = dpip("download", "-d", str(tmp_path), "-i", extra.url, "desk==1.0", url)
        assert done.returncode == 0, done.stderr
        assert "offline" not in command(home, "rules", "explain", "shelf")
        said = command(home, "rules", "explain", "desk==2.0")
        assert said.startswith("served")
        assert f"source: the index {extra.url}; this is its stored page" in said
    with node(home, "--offline"):
        assert command(home, "rules", "explain", "desk==2.0").startswith("left out (outage)")
    assert index.count("/simple/desk") == 0


def test_a_private_name_says_why_upstreams_release_is_missing(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        command(home, "rules", "route", "set", "lamp", "private")
        assert upload(running, token(running), wheel("lamp", "0.1"))[0] == 200
        asked = index.count("/simple/lamp")
        assert explained(running) == {"0.1": "served"}
        assert "source: the uploads to this node" in dpip("rules", "explain", "lamp==3.0").stderr
        assert index.count("/simple/lamp") == asked


@pytest.mark.parametrize(
    ("use", "expected"),
    [
        (["{name}@{url}"], ["served followed index", "left out followed index", "served"]),
        (["--only", "{name}@{url}"], ["served followed index", "served followed index", None]),
        (["{root}@{url}"], ["yanked snapshot", "left out snapshot, served", "served"]),
    ],
    ids=["open", "closed", "snapshot"],
)
def test_followed_indexes(
    index: FixtureIndex, home: Path, tmp_path: Path, use: list[str], expected: list[str | None]
) -> None:
    """The publisher has 1.0, which upstream has lost, and another 2.0 than upstream."""
    publisher = tmp_path / "publisher"
    index.projects["lamp"] = [ONE, wheel("lamp", "2.0", size=1)]
    run(publisher, "mirror", "init", "--allow", "lamp", "--publish", "team")
    head = sync(publisher)["published"]
    index.projects["lamp"] = [TWO, THREE]
    with node(publisher) as publishing:
        follow(home, *(word.format(url=publishing.url, **head) for word in use))
        with node(home) as running:
            rows = explained(running)
            assert [rows.get(version) for version in ("1.0", "2.0", "3.0")] == expected


def test_the_debug_log_names_what_a_step_has_removed(index: FixtureIndex, home: Path) -> None:
    with node(home, DPIP_LOG_LEVEL="debug") as running:
        command(home, "block", "lamp==2.0", "--why", "steals")
        assert page(running.url, "lamp")
        assert f"page of lamp: removed {TWO.filename} (blocked): " in (home / "node.log").read_text(
            "utf-8"
        )


def test_upstream_does_not_hear_of_a_name_while_pip_has_another_index(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, home: Path
) -> None:
    monkeypatch.delenv("DPIP_INDEX_URL")
    with node(home, "--index-url", index.url), FixtureIndex() as company:
        said = dpip("rules", "explain", "lamp", PIP_INDEX_URL=company.url).stderr
    assert "it was not asked, because pip has another index" in said
    assert index.count("/simple/lamp") == 0


def test_a_file_name_stands_for_its_release(index: FixtureIndex, home: Path) -> None:
    with node(home):
        assert command(home, "rules", "explain", TWO.filename, "--json")["subject"] == "lamp==2.0"


def test_no_copy_is_promised_of_a_deleted_file_that_was_never_stored(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running, ONE)
        index.projects["lamp"] = [THREE]
        assert "get the stored copy" in command(home, "rules", "explain", "lamp==1.0")
        assert "get the stored copy" not in command(home, "rules", "explain", "lamp==2.0")
