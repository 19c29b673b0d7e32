"""`dpip store verify`: differences, provenance, and resuming."""

from __future__ import annotations

import json
import subprocess
import sys
import urllib.error
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.peers.processes import fetch
from tests.ipfs.stores import delete
from tests.node.nodes import dpip, node
from tests.simple.attesting import GITHUB, Maker
from tests.simple.fixture_index import Archive, FixtureIndex, wheel

from dpip.base.errors import UsageError
from dpip.features.mirror.verify import verification
from dpip.features.private.packages import PrivatePackages
from dpip.ipfs.archive.store import LocalArchives
from dpip.settings import load
from dpip.simple.archive_metadata import Distribution
from dpip.simple.upload import Upload
from dpip.store import scan
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.content_store import opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.process

PROJECTS = verification.BATCH + 2


def sync(home: Path) -> None:
    with node(home):
        done = dpip("mirror", "sync", "--home", str(home))
    assert done.returncode == 0, done.stderr


def mirrored(home: Path, index: FixtureIndex, count: int) -> None:
    for number in range(count):
        name = f"demo-{number:03}"
        index.add(name, wheel(name, "1.0"))
    made = dpip("mirror", "init", "--home", str(home), "--index-url", index.url)
    assert made.returncode == 0, made.stderr
    sync(home)


def verify(home: Path, *words: str) -> tuple[int, dict[str, Any]]:
    done = dpip("store", "verify", "--home", str(home), "--upstream", "--json", *words)
    return done.returncode, json.loads(done.stdout)


def test_interrupted_comparison_is_resumed_with_its_findings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scan, "SAVE_EVERY", 0)

    def interrupt(_total: int, done: int, _name: str) -> None:
        if done > PROJECTS:
            raise InterruptedError

    with FixtureIndex() as index:
        mirrored(tmp_path, index, PROJECTS)
        extra = index.projects["demo-000"].pop()
        index.add("demo-000", wheel("demo-000", "2.0"))
        options = verification.Options(upstream=True)
        with pytest.raises(InterruptedError):
            verification.verify(load({"home": tmp_path}), options, progress=interrupt)
        index.requests.clear()
        code, found = verify(tmp_path)
        assert (code, found["projects"], found["archives"]) == (1, PROJECTS, PROJECTS)
        assert found["resumed"]
        assert index.count("/simple/demo-000") == 0, "what was compared is not compared again"
        assert ("extra", extra.filename) in {
            (one["kind"], one["name"]) for one in found["findings"]
        }
        code, again = verify(tmp_path)
        assert (code, again["resumed"], again["projects"]) == (1, False, PROJECTS)


def test_archives_that_were_taken_apart_are_hashed_and_not_put_back(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=50_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        sync(tmp_path)
        with opened(tmp_path) as archives:
            archives.add(archive.sha256)
            archives.files.delete(archive.sha256)
        code, found = verify(tmp_path, "demo")
        assert (code, found["size"]) == (0, len(archive.content))
        assert not list((tmp_path / "archives" / "whole").rglob(archive.filename))
        with opened(tmp_path) as archives:
            known = archives.find(archive.sha256)
            assert known is not None
            assert known.recipe is not None
            delete(archives.store, [known.recipe])
        code, found = verify(tmp_path, "demo")
        assert code == 1
        [finding] = found["findings"]
        assert (finding["kind"], finding["hashes"]["index"]) == ("lost-archive", archive.sha256)


def test_archives_that_no_page_lists_are_extra(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 1)
        index.projects["demo-000"].clear()
        index.add("demo-000", wheel("demo-000", "2.0"))
        index.switches.serial = 2000
        sync(tmp_path)
        assert verify(tmp_path)[0] == 0, "what upstream deleted has a tombstone"
        stray, uploaded = wheel("stray", "1.0"), wheel("ours", "1.0")
        put(tmp_path, stray)
        with Databases(tmp_path) as databases:
            put(tmp_path, uploaded)
            about = Distribution(uploaded.filename, "ours", "1.0", True, b"", None)
            upload = Upload(about, tmp_path, len(uploaded.content), uploaded.sha256, "me")
            PrivatePackages(databases.state).add_file(upload, "2026-01-01T00:00:00Z")
        code, found = verify(tmp_path)
    [difference] = found["findings"]
    assert (code, difference["kind"], difference["name"]) == (1, "extra", stray.filename)
    assert difference["hashes"]["store"] == stray.sha256


def put(home: Path, archive: Archive) -> None:
    """Store an archive that no page lists."""
    archives = LocalArchives(home / "archives")
    part = archives.scratch / f"{archive.sha256}.part"
    part.write_bytes(archive.content)
    archives.put(part, archive.sha256, archive.filename)
    with closing(Catalog(home / "cache.db")) as catalog:
        size = len(archive.content)
        record = ArchiveRecord(archive.sha256, archive.filename, size, None, "upstream", 0.0)
        catalog.put_archive(record).result()


def test_what_could_not_be_compared_is_told_apart(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 1)
    code, found = verify(tmp_path)
    assert (code, found["findings"]) == (9, [])
    assert "cannot read from upstream" in str(found["problems"])
    assert dpip("store", "verify", "--home", str(tmp_path)).returncode == 0
    refused = dpip("store", "verify", "--upstream", "--home", str(tmp_path), DPIP_OFFLINE="1")
    assert (refused.returncode, "offline" in refused.stderr) == (2, True)


def test_upstream_is_not_asked_for_private_names(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        mirrored(tmp_path, index, 2)
        home = {"DPIP_HOME": str(tmp_path)}
        for pattern in ("acme-*", "demo-000"):
            assert dpip("rules", "route", "set", pattern, "private", **home).returncode == 0
        index.requests.clear()
        verify(tmp_path)
        verify(tmp_path, "demo-000", "acme-tool", "Acme_Tool")
        assert {seen.path for seen in index.requests} == {"/simple/demo-001/"}


@pytest.mark.parametrize("percent", ["0", "-1", "101"])
def test_a_sample_is_a_percentage(tmp_path: Path, percent: str) -> None:
    done = dpip("store", "verify", "--sample", percent, "--home", str(tmp_path))
    assert done.returncode == 2
    assert "greater than 0 and at most 100" in done.stderr


def attested(home: Path, index: FixtureIndex, maker: Maker, *archives: Archive) -> Path:
    """Mirror a project whose first file has attestations; return the trusted root file."""
    index.add("demo", *archives)
    index.provenance[archives[0].filename] = maker.provenance()
    dpip("mirror", "init", "--home", str(home), "--index-url", index.url)
    sync(home)
    root = home / "root.json"
    root.write_bytes(maker.trusted_root())
    return root


def test_attestations_are_verified_by_a_trusted_root(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    maker = Maker(filename=archive.filename, sha256=archive.sha256)
    with FixtureIndex() as index:
        root = attested(tmp_path, index, maker, archive)
        words = ("store", "verify", "--home", str(tmp_path), "--provenance", "demo")
        rooted = dpip(*words, DPIP_TRUSTED_ROOT=str(root))
        assert rooted.returncode == 0, rooted.stdout
        assert f"{archive.filename}: verified, published by {GITHUB[12]}" in rooted.stdout
        public = dpip(*words, XDG_DATA_HOME=str(tmp_path), XDG_CACHE_HOME=str(tmp_path))
        assert public.returncode == 1
        assert f"{archive.filename}: FAILED" in public.stdout
        assert public.stderr == ""
        root.write_bytes(Maker().trusted_root())
        foreign = dpip(*words, DPIP_TRUSTED_ROOT=str(root))
        assert foreign.returncode == 1
        assert f"{archive.filename}: FAILED" in foreign.stdout


@pytest.mark.parametrize("text", ["", "{}", '{"tlogs": [], "certificateAuthorities": 1}', None])
def test_an_unusable_trusted_root_is_an_error_with_a_remedy(
    tmp_path: Path, text: str | None
) -> None:
    root = tmp_path / "root.json"
    if text is not None:
        root.write_text(text)
    with pytest.raises(UsageError, match="no usable trusted root") as failed:
        verification.attestation_verifier(str(root))
    assert "dpip config set trusted_root" in failed.value.hint


def test_a_file_without_attestations_fails_only_where_a_publisher_is_expected(
    tmp_path: Path,
) -> None:
    archive, plain = wheel("demo", "1.0"), wheel("demo", "0.9")
    maker = Maker(filename=archive.filename, sha256=archive.sha256)
    with FixtureIndex() as index:
        root = attested(tmp_path, index, maker, archive, plain)
        words = ("store", "verify", "--home", str(tmp_path))
        done = dpip(*words, "--provenance", DPIP_TRUSTED_ROOT=str(root))
        assert done.returncode == 0, done.stdout
        assert f"{plain.filename}: no attestations" in done.stdout
        assert "provenance: 1 verified, 0 failed, 1 not attested" in done.stdout
        done = dpip(*words, "--publisher", f"{GITHUB[12]}/", DPIP_TRUSTED_ROOT=str(root))
        assert done.returncode == 1
        assert f"{archive.filename}: verified" in done.stdout
        assert f"{plain.filename}: FAILED: no attestations" in done.stdout
        other = ("--publisher", "https://github.com/acme/other")
        done = dpip(*words, *other, DPIP_TRUSTED_ROOT=str(root))
        assert f"{archive.filename}: FAILED: published by {GITHUB[12]}" in done.stdout


def test_attestations_that_an_index_no_longer_names_are_still_verified(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    maker = Maker(filename=archive.filename, sha256=archive.sha256)
    with FixtureIndex() as index:
        root = attested(tmp_path, index, maker, archive)
        del index.provenance[archive.filename]
        words = ("store", "verify", "--home", str(tmp_path), "--provenance", "--json", "demo")
        done = dpip(*words, DPIP_TRUSTED_ROOT=str(root))
    assert json.loads(done.stdout)["attested"] == {
        archive.filename: {"attestations": 1, "publishers": [GITHUB[12]], "problems": []}
    }


def test_without_the_extra_the_error_names_it(tmp_path: Path) -> None:
    """Only with `--provenance`: nothing else needs these packages."""
    code = "import sys; sys.modules['sigstore'] = None; from dpip.cli.main import entry; entry()"
    words = [sys.executable, "-c", code, "store", "verify", "--home", str(tmp_path)]
    assert subprocess.run([*words, "--offline"], check=False).returncode == 0
    done = subprocess.run([*words, "--provenance"], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "hint: install dpip from its clone with the extra: '.[provenance]'" in done.stderr


def test_attestations_are_kept_for_when_upstream_is_away(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    maker = Maker(filename=archive.filename, sha256=archive.sha256)
    root = tmp_path / "root.json"
    root.write_bytes(maker.trusted_root())
    home, said = tmp_path / "home", maker.provenance()
    with FixtureIndex() as index:
        index.add("demo", archive)
        index.provenance[archive.filename] = said
        address = f"integrity/{archive.sha256}/{archive.filename}"
        with node(home, "--index-url", index.url) as running:
            fetch(f"{running.url}/simple/demo/")
            assert fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}")
            running.wait_until_idle()
            assert index.count("/integrity/") == 1
            assert fetch(f"{running.url}/{address}") == said
            assert index.count("/integrity/") == 1
        flags = ("--home", str(home), "--provenance", "demo")
        index.stop()
        with node(home, "--index-url", index.url) as running:
            assert fetch(f"{running.url}/{address}") == said
        checked = dpip("store", "verify", *flags, DPIP_TRUSTED_ROOT=str(root), DPIP_OFFLINE="1")
        assert f"verified, published by {GITHUB[12]}" in checked.stdout, checked.stdout


def test_what_is_no_provenance_object_is_neither_given_nor_kept(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        index.add("demo", archive)
        index.provenance[archive.filename] = b"<html>moved</html>"
        fetch(f"{running.url}/simple/demo/")
        assert fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}")
        for path, code in (
            (f"{archive.sha256}/{archive.filename}", 502),
            (f"{'0' * 64}/{archive.filename}", 404),
        ):
            with pytest.raises(urllib.error.HTTPError) as failed:
                fetch(f"{running.url}/integrity/{path}")
            failed.value.close()
            assert failed.value.code == code


def test_the_upstream_is_that_of_the_node(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        with node(tmp_path, "--index-url", index.url) as running:
            fetch(f"{running.simple}demo/")
        index.requests.clear()
        code, found = verify(tmp_path)
        assert (code, found["projects"], found["problems"]) == (0, 1, [])
        assert index.count("/simple/demo/") == 1
