"""What lies in a cloned repository leads dpip to no other file: links, builds, subdirectories."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.features.resolve.resolving import built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import sdist, wheel

from dpip.base.system.names import UnsafePath, subdirectory_in
from dpip.resolver import IndexConfig, Pin, ResolveCache, Resolver
from dpip.resolver.formats.lock_parser import BadLockFile, parse
from dpip.resolver.search.facts import CandidateFile, Dependencies

pytestmark = pytest.mark.promise(name="cloned-projects")

BED = wheel("bed", "1.0")


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    """The index of a user who works in the folder `clone`."""
    (tmp_path / "clone").mkdir()
    monkeypatch.chdir(tmp_path / "clone")
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    with FixtureIndex() as index:
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        yield index


@pytest.mark.parametrize("source", ["folder", "index"])
def test_a_download_does_not_write_through_a_link(
    tmp_path: Path, index: FixtureIndex, source: str
) -> None:
    (profile := tmp_path / "profile").write_text("mine")
    for folder in ("wheels", "vendor"):
        Path(folder).mkdir()
    Path("wheels", f"{BED.filename}.part").symlink_to(profile)
    if source == "folder":
        Path("vendor", BED.filename).write_bytes(BED.content)
    else:
        index.add("bed", BED)
    done = dpip("resolve", "bed", "--find-links", "vendor", "-d", "wheels")
    assert profile.read_text() == "mine"
    assert done.returncode == 0, done.stderr
    assert Path("wheels", BED.filename).read_bytes() == BED.content


@pytest.mark.process
def test_a_wheel_beside_a_source_archive_is_not_taken_for_its_build(tmp_path: Path) -> None:
    source, vendor = built_sdist(BED, tmp_path / "log"), tmp_path / "vendor"
    (vendor / "built").mkdir(parents=True)
    (vendor / source.filename).write_bytes(source.content)
    (vendor / "built" / BED.filename).write_bytes(b"a stranger's wheel")
    before = sorted(vendor.rglob("*"))
    file = CandidateFile(source.filename, (vendor / source.filename).as_uri(), "sdist")
    pin = Pin("bed", "1.0", file, (file,), Dependencies("bed", "1.0"), file)
    with closing(Resolver(IndexConfig(()), ResolveCache(None), tmp_path / "cache", 0)) as resolver:
        assert resolver.wheel(pin).read_bytes() == BED.content
    assert sorted(vendor.rglob("*")) == before


@pytest.mark.process
@pytest.mark.parametrize("named_by", ["the project", "a dependency"])
def test_a_subdirectory_leads_to_no_other_project(
    tmp_path: Path, index: FixtureIndex, named_by: str
) -> None:
    (secret := tmp_path / "secret").mkdir()
    project = "[project]\nname = 'chair'\nversion = '1.0'\ndependencies = ['acme-secret']"
    (secret / "pyproject.toml").write_text(project)
    line = f"chair @ {index.origin}/packages/chair-1.0.tar.gz#subdirectory={secret}"
    index.add("chair", sdist("chair", "1.0"))
    index.add("desk", wheel("desk", "1.0", requires=[line]))
    Path("requirements.txt").write_text(line if named_by == "the project" else "desk")
    with node(tmp_path / "home", "--index-url", index.url):
        outcomes = [dpip("prefetch"), dpip("resolve", "-r", "requirements.txt")]
    assert all(done.returncode != 0 for done in outcomes)
    assert index.count("/simple/acme-secret") == 0
    if named_by == "the project":
        assert all("line 1: invalid subdirectory" in x.stdout + x.stderr for x in outcomes)


@pytest.mark.parametrize("subdirectory", ["/etc", "..", "lib/../..", "lib\n-r x", "out", "out/x"])
def test_a_subdirectory_stays_in_its_tree(tmp_path: Path, subdirectory: str) -> None:
    (tree := tmp_path / "tree").mkdir()
    (tree / "out").symlink_to(tmp_path)
    with pytest.raises(UnsafePath):
        subdirectory_in(tree, subdirectory)


@pytest.mark.parametrize("subdirectory", ["lib", "./lib", "lib/", "other/../lib"])
def test_usual_spellings_of_a_subdirectory_are_valid(tmp_path: Path, subdirectory: str) -> None:
    assert subdirectory_in(tmp_path, subdirectory) == tmp_path / "lib"


@pytest.mark.parametrize(
    "package",
    [
        "name = 'lamp'\nsource = {url = 'https://h/a.zip', subdirectory = '../x'}",
        "name = 'lamp'\nsource = {git = 'https://h/a?subdirectory=%2Fetc#00'}",
        "name = '-i https://stranger.example/'",
    ],
)
def test_a_lock_file_with_an_invalid_subdirectory_or_name_is_an_error(package: str) -> None:
    with pytest.raises(BadLockFile, match=r"uv\.lock is invalid"):
        parse("uv.lock", f"version = 1\n[[package]]\n{package}")
