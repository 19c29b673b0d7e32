"""OSV feeds in all formats."""

from __future__ import annotations

import io
import json
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import ask, command, path_of, record, wait_for_feeds
from tests.features.peers.processes import filenames
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel, zip_bytes

from dpip.base.http.transport import Transport
from dpip.base.pip.indexes import public_index_url
from dpip.features.guard.feeds import feeds
from dpip.features.guard.feeds.advisories import Advisories, NoOsvData, copy_of

RECORDS = [
    record("MAL-2026-1", "demo", "3.0"),
    record("PYSEC-2026-2", "demo", introduced="0", fixed="2.0"),
    record("MAL-2026-3", "demo", "2.0") | {"withdrawn": "2026-05-13T00:00:00Z"},
]
MEMBERS = {f"{each['id']}.json": json.dumps(each, indent=1).encode() for each in RECORDS}
FORMS = {
    "zip": zip_bytes(MEMBERS),
    "array": json.dumps(RECORDS).encode(),
}
ALL_OF_DEMO = json.dumps(record("MAL-2026-9", "demo", introduced="0"))
WHEELS = [wheel("demo", version) for version in ("1.0", "2.0", "3.0")]


def loaded(home: Path) -> list[str]:
    return [each.id for each in Advisories(home, ["feed"]).malicious().get("demo", ())]


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("form", FORMS)
def test_a_broken_feed_lifts_no_block(tmp_path: Path, form: str) -> None:
    (tmp_path / "feed").write_bytes(FORMS[form])
    assert feeds.update(tmp_path, "feed", Transport()).records == 3
    bomb = zip_bytes({"a.json": bytes(feeds.MAX_RECORD + 1)})
    for broken in (FORMS[form][:-30], b"", b"[]", b"<html>Log in</html>", b'{"error": 1}', bomb):
        (tmp_path / "feed").write_bytes(broken)
        with pytest.raises(NoOsvData):
            feeds.update(tmp_path, "feed", Transport())
        assert loaded(tmp_path) == ["MAL-2026-1"]


@pytest.mark.parametrize(
    ("ecosystem", "is_blocked", "invalid"),
    [("pypi", True, 0), ("PYPI", True, 0), ("pip", True, 0), ("npm", False, 0), ("", False, 1)],
)
def test_a_handwritten_ecosystem_blocks_or_is_counted(
    tmp_path: Path, ecosystem: str, is_blocked: bool, invalid: int
) -> None:
    affected = {"package": {"ecosystem": ecosystem, "name": "demo"}, "versions": ["1.0"]}
    (tmp_path / "feed").write_text(json.dumps([*RECORDS, {"id": "MAL-1", "affected": [affected]}]))
    assert feeds.update(tmp_path, "feed", Transport()).invalid == invalid
    advisories = Advisories(tmp_path, ["feed"]).malicious()["demo"]
    assert any(advisory.affects("demo", "1.0") for advisory in advisories) == is_blocked


def test_an_invalid_record_lifts_no_block(tmp_path: Path) -> None:
    one = json.dumps(record("MAL-2026-4", "demo", "4")).encode()
    (tmp_path / "feed").write_bytes(zip_bytes(MEMBERS | {"one.json": one, "broken.json": b"{"}))
    assert feeds.update(tmp_path, "feed", Transport()).invalid == 1
    assert loaded(tmp_path) == ["MAL-2026-1", "MAL-2026-4"]
    (tmp_path / "feed").write_bytes(zip_bytes(MEMBERS | {"one.json": one[:20]}))
    for force in (False, True):
        assert feeds.update(tmp_path, "feed", Transport(), force=force).invalid == 1
        assert ("MAL-2026-4" in loaded(tmp_path)) != force


def test_a_damaged_copy_lifts_no_block_and_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "feed").write_bytes(FORMS["zip"])
    feeds.update(tmp_path, "feed", Transport())
    copy_of(tmp_path, "feed").write_bytes(b"\0" * 100)
    advisories = Advisories(tmp_path, ["feed"])
    with pytest.raises(NoOsvData):
        advisories.malicious()
    feeds.update(tmp_path, "feed", Transport())
    advisories.reload()
    assert advisories.malicious().keys() == {"demo"}


def test_the_later_record_of_two_feeds_counts(tmp_path: Path) -> None:
    withdrawn = RECORDS[0] | dict.fromkeys(("modified", "withdrawn"), "2026-06-01T00:00:00Z")
    for name, content in (("later", withdrawn), ("feed", RECORDS)):
        (tmp_path / name).write_text(json.dumps(content))
        feeds.update(tmp_path, name, Transport())
    assert Advisories(tmp_path, ["later", "feed"]).malicious() == {}


def test_other_forms_of_a_feed_are_refused(tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    (tmp_path / "lines").write_text("\n".join(map(json.dumps, RECORDS)))
    (tmp_path / "response").write_text(json.dumps({"vulns": RECORDS}))
    for name in ("folder", "lines", "response"):
        with pytest.raises(NoOsvData, match="a feed is a ZIP"):
            feeds.update(tmp_path, name, Transport())


@pytest.mark.parametrize("limit", ["MAX_FEED", "MAX_UNPACKED", "MAX_KEPT"])
def test_a_feed_has_limits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    (tmp_path / "feed").write_bytes(FORMS["zip"])
    monkeypatch.setattr(feeds, limit, 400)
    with pytest.raises(NoOsvData, match="larger than the limit of 400 bytes; use a feed"):
        feeds.update(tmp_path, "feed", Transport())


def test_a_zip_file_cannot_lie_about_its_sizes(tmp_path: Path) -> None:
    for method in (zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2):
        with zipfile.ZipFile(content := io.BytesIO(), "w", method) as archive:
            archive.writestr("a.json", ALL_OF_DEMO + " " * feeds.MAX_RECORD)
            archive.getinfo("a.json").file_size = len(ALL_OF_DEMO)
        (tmp_path / "feed").write_bytes(content.getvalue())
        with pytest.raises(NoOsvData):
            feeds.update(tmp_path, "feed", Transport())


def test_one_record_cannot_fill_the_disk(tmp_path: Path) -> None:
    affected = [{"package": {"ecosystem": "PyPI", "name": f"a{n}"}} for n in range(2500)]
    (tmp_path / "feed").write_text(json.dumps([*RECORDS, {"id": "X-1", "affected": affected}]))
    assert feeds.update(tmp_path, "feed", Transport()).invalid == 1


@pytest.mark.parametrize("value", ["enabled", "none", "on https://me:secret@feed.example/all.zip"])
def test_a_mistyped_word_does_not_replace_the_feeds(value: str) -> None:
    feed = "https://feed.example/all.zip"
    assert dpip("config", "set", "osv_feeds", feed).returncode == 0
    refused = dpip("config", "set", "osv_feeds", value)
    assert (refused.returncode, "secret" in refused.stderr) == (2, False)
    assert dpip("config", "get", "osv_feeds").stdout == f"{feed}\n"


def test_the_error_about_a_mistyped_url_has_no_password(tmp_path: Path) -> None:
    with pytest.raises(NoOsvData) as raised:
        feeds.update(tmp_path, "htps://me:secret@feed.example/all.zip", Transport())
    assert "secret" not in raised.value.message


def test_a_route_to_pypi_does_not_lift_blocks_silently() -> None:
    def warns(source: str) -> bool:
        routed = dpip("rules", "route", "set", "six", source)
        assert routed.returncode == 0, routed.stderr
        return "malware feeds do not block" in routed.stderr

    assert not warns(public_index_url())
    assert dpip("config", "set", "osv_feeds", "https://feed.example/all.zip").returncode == 0
    assert not warns("https://company.example/simple/")
    assert not warns("upstream")
    assert warns(public_index_url())


def test_a_feed_protects_only_once_it_is_loaded(tmp_path: Path) -> None:
    feed = tmp_path / "all.zip"
    feed.write_bytes(b"PK half a download")
    assert dpip("config", "set", "osv_feeds", str(feed)).returncode == 0
    assert dpip("rules", "osv", "update").returncode == 1
    assert "malware: 1 feed not loaded yet" in dpip("rules").stdout
    feed.write_bytes(FORMS["zip"])
    assert dpip("rules", "osv", "update").returncode == 0
    feed.unlink()
    assert dpip("rules", "osv", "update").returncode == 1
    assert "malware: refused by 1 feed\n" in dpip("rules").stdout


@pytest.mark.process
@pytest.mark.full
def test_a_node_without_its_feed_is_not_ready_while_the_host_hangs(tmp_path: Path) -> None:
    with FixtureIndex() as index, FixtureIndex() as host:
        environ: dict[str, Any] = {"DPIP_OSV_FEEDS": f"{host.origin}/packages/all.zip"}
        environ |= expiring(first_feeds=0)
        host.switches.gate = gate = threading.Event()
        with node(tmp_path, "--index-url", index.url, **environ) as running:
            assert ask(f"{running.url}/readyz")[0] == 503
            gate.set()  # The first attempt gets a 404, and a later one hangs again.
            policy, tasks = running.node.features.guard.policy, running.node.core.supervisor.tasks
            until(policy.feeds_tried.is_set)
            gate.clear()
            until(lambda: len(host.requests) > 1)
            until(lambda: not tasks["guard: OSV feeds"].failure)
            assert ask(f"{running.url}/readyz")[0] == 503
            assert "so it blocks nothing" in policy.overdue_feeds.warnings()[0]
            host.add("feed", Archive("all.zip", FORMS["zip"]))
            gate.set()
            until(lambda: ask(f"{running.url}/readyz")[0] == 200)


@pytest.fixture
def running(tmp_path: Path) -> Iterator[AnyNode]:
    (tmp_path / "all.zip").write_bytes(FORMS["zip"])
    command(tmp_path / "a", "config", "set", "osv_feeds", str(tmp_path / "all.zip"))
    with FixtureIndex() as index, node(tmp_path / "a", "--index-url", index.url) as found:
        index.add("demo", *WHEELS)
        wait_for_feeds(found)
        yield found


@pytest.mark.process
def test_feeds_are_followed_and_block_malware_only(running: AnyNode, tmp_path: Path) -> None:
    assert filenames(running.url, "demo") == [each.filename for each in WHEELS[:2]]
    status, body = ask(running.url + path_of(WHEELS[2]))
    assert (status, b"MAL-2026-1" in body) == (403, True)
    until(lambda: ask(f"{running.url}/ipfs/f01551220{WHEELS[2].sha256}")[0] == 410)

    (tmp_path / "all.zip").write_text(ALL_OF_DEMO)
    until(lambda: filenames(running.url, "demo") == [])


@pytest.mark.process
def test_a_feed_at_a_url_is_loaded_again(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("demo", *WHEELS)
        index.add("feed", Archive("all.zip", FORMS["zip"]))
        environ: dict[str, Any] = {
            "DPIP_OSV_FEEDS": f"{index.origin}/packages/all.zip",
            "DPIP_PAGE_MAX_AGE": "1",
        }
        with node(tmp_path, "--index-url", index.url, **environ) as running:
            wait_for_feeds(running)
            assert filenames(running.url, "demo") == [each.filename for each in WHEELS[:2]]
            index.projects["feed"] = [Archive("all.zip", ALL_OF_DEMO.encode())]
            until(lambda: filenames(running.url, "demo") == [])
