"""OSV feeds in all formats, and real audit tools against the node."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.guard.records import ask, command, path_of, record
from tests.node.nodes import AnyNode, node
from tests.peers.processes import filenames
from tests.programs import require
from tests.simple.fixture_index import FixtureIndex, wheel, zip_bytes
from tests.waiting import until

from dpip.guard import feeds
from dpip.guard.advisories import Advisories, NoOsvData
from dpip.http.transport import Transport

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
WHEELS = [wheel("demo", version) for version in ("1.0", "2.0", "3.0")]


def loaded(home: Path) -> list[str]:
    with closing(Advisories(home, ["feed"])) as advisories:
        return sorted(each.id for each, _ in advisories.about("demo"))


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
        until(lambda: ask(f"{found.url}/osv/v1/vulns/MAL-2026-1")[0] == 200)
        yield found


@pytest.mark.process
def test_feeds_are_followed_and_block_malware_only(running: AnyNode, tmp_path: Path) -> None:
    assert filenames(running.url, "demo") == [each.filename for each in WHEELS[:2]]
    status, body = ask(running.url + path_of(WHEELS[2]))
    assert (status, b"MAL-2026-1" in body) == (403, True)
    until(lambda: ask(f"{running.url}/ipfs/f01551220{WHEELS[2].sha256}")[0] == 410)
    assert "advisory PYSEC-2026-2" in command(running.home, "rules", "explain", "demo==1.0")
    queries = [{"package": {"purl": f"pkg:pypi/demo@{version}"}} for version in ("2.0", "3.0")]
    _, body = ask(f"{running.url}/osv/v1/querybatch", {"queries": queries})
    found = {"id": "MAL-2026-1", "modified": RECORDS[0]["modified"]}
    assert json.loads(body) == {"results": [{}, {"vulns": [found]}]}
    assert ask(f"{running.url}/osv/v1/query", {"package": 1})[0] == 400
    # An empty answer would mean "no vulnerabilities".
    for unknown in ({"package": {"purl": "pkg:npm/demo@1.0"}}, {"commit": "a" * 40}):
        assert ask(f"{running.url}/osv/v1/query", unknown)[0] == 400

    url = f"{running.url}/osv/PyPI/all.zip"
    flags = ("--index-url", running.simple)
    with node(tmp_path / "b", *flags, DPIP_OSV_FEEDS=url, DPIP_PAGE_MAX_AGE="1") as second:
        until(lambda: ask(f"{second.url}/osv/v1/vulns/MAL-2026-1")[0] == 200)
        (tmp_path / "all.zip").write_text(json.dumps(record("MAL-2026-9", "demo", introduced="0")))
        until(lambda: ask(f"{second.url}/osv/v1/vulns/MAL-2026-9")[0] == 200)
    assert filenames(running.url, "demo") == []


@pytest.mark.process
@pytest.mark.parametrize("tool", ["uv", "pip-audit", "osv-scanner"])
def test_audit_tools(running: AnyNode, tmp_path: Path, tool: str) -> None:
    project = tmp_path / "project"
    project.mkdir()
    command(running.home, "rules", "osv", "export", str(tmp_path / "db"))
    words = {
        "uv": f"audit --no-cache --service-url {running.url}/osv/ --default-index {running.simple}",
        "pip-audit": f"-s osv --osv-url {running.url}/osv/v1/query"
        " --disable-pip --no-deps -r requirements.txt",
        "osv-scanner": "--offline .",
    }[tool]
    environ = os.environ | {
        "HOME": str(tmp_path),
        "UV_PYTHON": sys.executable,
        "OSV_SCANNER_LOCAL_DB_CACHE_DIRECTORY": str(tmp_path / "db"),
    }
    for version, is_affected in (("1.0", True), ("2.0", False)):
        (project / "requirements.txt").write_text(f"demo=={version}\n")
        text = f'[project]\nname = "x"\nversion = "0"\ndependencies = ["demo=={version}"]\n'
        (project / "pyproject.toml").write_text(text)
        done = subprocess.run(
            [require(tool), *words.split()],
            cwd=project, env=environ, capture_output=True, text=True, check=False, timeout=100,
        )  # fmt: skip
        assert done.returncode == int(is_affected), done.stderr
        assert ("PYSEC-2026-2" in done.stdout) == is_affected, done.stderr
