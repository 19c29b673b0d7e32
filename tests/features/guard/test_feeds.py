"""OSV feeds in all formats, and an audit with what a home exports."""

from __future__ import annotations

import json
import os
import subprocess
import zipfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import ask, command, path_of, record, wait_for_feeds
from tests.features.peers.processes import filenames
from tests.node.nodes import AnyNode, dpip, node
from tests.programs import require
from tests.simple.fixture_index import Archive, FixtureIndex, wheel, zip_bytes
from tests.waiting import until

from dpip.base.http.transport import Transport
from dpip.features.guard import feeds
from dpip.features.guard.advisories import Advisories, NoOsvData

RECORDS = [
    record("MAL-2026-1", "demo", "3.0"),
    record("PYSEC-2026-2", "demo", introduced="0", fixed="2.0"),
    record("MAL-2026-3", "demo", "2.0") | {"withdrawn": "2026-05-13T00:00:00Z"},
]
MEMBERS = {f"{each['id']}.json": json.dumps(each, indent=1).encode() for each in RECORDS}
FORMS = {
    "zip": zip_bytes(MEMBERS),
    "array": json.dumps(RECORDS).encode(),
    "lines": "\n".join(map(json.dumps, RECORDS)).encode(),
    "response": json.dumps({"vulns": RECORDS}, indent=1).encode(),
}
ALL_OF_DEMO = json.dumps(record("MAL-2026-9", "demo", introduced="0"))
WHEELS = [wheel("demo", version) for version in ("1.0", "2.0", "3.0")]


def loaded(home: Path) -> list[str]:
    with closing(Advisories(home, ["feed"])) as advisories:
        return sorted(each.id for each in advisories.about("demo"))


@pytest.mark.parametrize("form", FORMS)
def test_a_broken_feed_lifts_no_block(tmp_path: Path, form: str) -> None:
    (tmp_path / "feed").write_bytes(FORMS[form])
    assert feeds.update(tmp_path, "feed", Transport()).records == 3
    bomb = zip_bytes({"a.json": bytes(feeds.MAX_RECORD + 1)})
    for broken in (FORMS[form][:-30], b"", b"[]", b"<html>Log in</html>", b'{"error": 1}', bomb):
        (tmp_path / "feed").write_bytes(broken)
        with pytest.raises(NoOsvData):
            feeds.update(tmp_path, "feed", Transport())
        assert loaded(tmp_path) == ["MAL-2026-1", "PYSEC-2026-2"]


def test_a_folder_with_zip64_and_an_invalid_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "feed" / "pypi"
    folder.mkdir(parents=True)
    monkeypatch.setattr(zipfile, "ZIP_FILECOUNT_LIMIT", 1)
    (folder / "all.zip").write_bytes(zip_bytes(MEMBERS))
    (folder / "broken.json").write_text("{")
    (folder / "one.json").write_text(json.dumps(record("MAL-2026-4", "demo", "4"), indent=2))
    assert feeds.update(tmp_path, "feed", Transport()).invalid == 1
    assert loaded(tmp_path) == ["MAL-2026-1", "MAL-2026-4", "PYSEC-2026-2"]
    (folder / "one.json").write_text('{"id": "MAL-20')
    for force in (False, True):
        assert feeds.update(tmp_path, "feed", Transport(), force=force).invalid == 2
        assert ("MAL-2026-4" in loaded(tmp_path)) != force


def test_one_record_cannot_fill_the_disk(tmp_path: Path) -> None:
    affected = [{"package": {"ecosystem": "PyPI", "name": f"a{n}"}} for n in range(2500)]
    (tmp_path / "feed").write_text(json.dumps([*RECORDS, {"id": "X-1", "affected": affected}]))
    assert feeds.update(tmp_path, "feed", Transport()).invalid == 1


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
    assert "advisory PYSEC-2026-2" in command(running.home, "rules", "explain", "demo==1.0")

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


def test_an_export_is_complete_or_fails(tmp_path: Path) -> None:
    home, exported = tmp_path / "a", tmp_path / "db" / "osv-scanner" / "PyPI" / "all.zip"
    export = ("rules", "osv", "export", str(tmp_path / "db"))
    command(home, "config", "set", "osv_feeds", "feed")
    done = dpip(*export, "--home", str(home))
    assert (done.returncode, "no complete OSV data" in done.stderr) == (1, True)
    assert not exported.exists()

    (home / "feed").write_bytes(FORMS["array"])
    command(home, "rules", "osv", "update")
    command(home, *export)
    with zipfile.ZipFile(exported) as archive:
        found = {name: json.loads(archive.read(name)) for name in archive.namelist()}
    assert found == {f"{each['id']}.json": each for each in RECORDS}


@pytest.mark.process
def test_osv_scanner_reads_an_export(tmp_path: Path) -> None:
    home, project = tmp_path / "a", tmp_path / "project"
    project.mkdir()
    command(home, "config", "set", "osv_feeds", "feed")
    (home / "feed").write_bytes(FORMS["zip"])
    command(home, "rules", "osv", "update")
    command(home, "rules", "osv", "export", str(tmp_path / "db"))
    environ = os.environ | {
        "HOME": str(tmp_path),
        "OSV_SCANNER_LOCAL_DB_CACHE_DIRECTORY": str(tmp_path / "db"),
    }
    for version, is_affected in (("1.0", True), ("2.0", False)):
        (project / "requirements.txt").write_text(f"demo=={version}\n")
        done = subprocess.run(
            [require("osv-scanner"), "--offline", "."],
            cwd=project, env=environ, capture_output=True, text=True, check=False, timeout=100,
        )  # fmt: skip
        assert done.returncode == int(is_affected), done.stderr
        assert ("PYSEC-2026-2" in done.stdout) == is_affected, done.stderr
