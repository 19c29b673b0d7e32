from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import sdist, tar_bytes, wheel
from tests.resolver.metadata.dynamic_metadata import (
    dynamic_sdist,
    solve,
    versions,
)

from dpip.resolver.config import IndexConfig
from dpip.resolver.download_pins import download
from dpip.resolver.errors import HashMismatch, MetadataDiffers
from dpip.resolver.fetch.cache import ResolveCache
from dpip.resolver.metadata import core_metadata
from dpip.resolver.metadata.sdist import released_metadata
from dpip.resolver.resolve import Resolver
from dpip.resolver.search.facts import Dependencies, DirectReference, UnavailableFact

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("app", wheel("app", "1.0", requires=["lib"], size=100_000))
        index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0"))
        index.add("helper", wheel("helper", "1.0"))
        yield index


@pytest.fixture
def resolver(index: FixtureIndex, tmp_path: Path) -> Iterator[Resolver]:
    resolver = new_resolver(index, tmp_path)
    yield resolver
    resolver.close()


def new_resolver(index: FixtureIndex, tmp_path: Path) -> Resolver:
    store = ResolveCache(tmp_path / "facts.sqlite")
    return Resolver(IndexConfig((index.url,)), store, tmp_path, time.time())


def asked(index: FixtureIndex, ending: str) -> int:
    return sum(seen.path.endswith(ending) for seen in index.requests)


def test_metadata_file_replaces_the_wheel(resolver: Resolver, index: FixtureIndex) -> None:
    assert versions(solve(resolver, "app")) == {"app": "1.0", "lib": "2.0"}
    assert asked(index, ".whl") == 0


@pytest.mark.parametrize("ranges", [True, False])
def test_wheel_without_a_metadata_file(
    resolver: Resolver, index: FixtureIndex, *, ranges: bool
) -> None:
    index.switches.metadata = False
    index.switches.ranges = ranges
    assert versions(solve(resolver, "app")) == {"app": "1.0", "lib": "2.0"}
    assert asked(index, ".metadata") == 0
    assert asked(index, "app-1.0-py3-none-any.whl") == (1 if ranges else 2)
    assert asked(index, "lib-2.0-py3-none-any.whl") == 1, "only the first request is in vain"


def test_metadata_file_with_a_wrong_hash(resolver: Resolver, index: FixtureIndex) -> None:
    index.switches.metadata_lies = True
    assert versions(solve(resolver, "app")) == {"app": "1.0", "lib": "2.0"}
    assert asked(index, ".metadata") == 1
    assert versions(solve(resolver, "helper")) == {"helper": "1.0"}
    assert asked(index, ".metadata") == 1, "the host is not asked again"


def test_missing_metadata_file(index: FixtureIndex, tmp_path: Path) -> None:
    for name in ("app", "lib"):
        index.projects[name] = [
            replace(each, filename=each.filename) for each in index.projects[name]
        ]
    resolver = new_resolver(index, tmp_path)
    page = resolver.facts.project("app") or resolver.indexes.project("app")
    assert not isinstance(page, UnavailableFact)
    index.switches.metadata = False
    assert isinstance(resolver.readers.metadata.read(page.files[0][0]), Dependencies)
    assert asked(index, ".metadata") == 1
    resolver.close()


def test_cached_metadata_is_not_requested_again(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    solve(resolver, "app")
    index.requests.clear()
    again = new_resolver(index, tmp_path)
    solve(again, "app")
    assert asked(index, ".metadata") == 0
    again.close()


def test_static_sdist_is_not_built(resolver: Resolver, index: FixtureIndex) -> None:
    index.add("src", sdist("src", "1.0", requires=["lib<2"]))
    assert versions(solve(resolver, "src")) == {"src": "1.0", "lib": "1.0"}


def test_dynamic_sdist_is_built(resolver: Resolver, index: FixtureIndex, tmp_path: Path) -> None:
    index.add("src", dynamic_sdist())
    assert versions(solve(resolver, "src")) == {"src": "1.0", "lib": "2.0"}
    assert asked(index, "helper-1.0-py3-none-any.whl") == 1
    index.requests.clear()
    again = new_resolver(index, tmp_path)
    solve(again, "src")
    assert asked(index, ".tar.gz") == 0, "what was built is kept by the archive's hash"
    again.close()


@pytest.mark.parametrize(
    "backend", [b"raise SystemExit('no luck')", b"def build_wheel(*a): return 'none.whl'", b"("]
)
def test_failed_build_names_the_archive(
    resolver: Resolver, index: FixtureIndex, backend: bytes
) -> None:
    index.add("src", dynamic_sdist(backend))
    page = resolver.indexes.project("src")
    assert not isinstance(page, UnavailableFact)
    found = resolver.readers.metadata.read(page.files[0][0])
    assert isinstance(found, UnavailableFact)
    assert "src-1.0.tar.gz" in found.detail
    assert resolver.readers.metadata.cached(page.files[0][0]) is None


@pytest.mark.parametrize(
    "text",
    [
        b"no metadata at all",
        b"Metadata-Version: 2.1\nName: other\nVersion: 1.0\n",
        b"Metadata-Version: 2.1\nName: bad\nVersion: 2.0\n",
        b"Metadata-Version: 2.1\nName: bad\nVersion: 1.0\nRequires-Dist: a >= b c\n",
    ],
)
def test_metadata_of_another_project_is_rejected(
    resolver: Resolver, index: FixtureIndex, text: bytes
) -> None:
    good = wheel("bad", "1.0")
    from tests.lib.wheels import zip_bytes

    content = zip_bytes({"bad-1.0.dist-info/METADATA": text})
    index.add("bad", replace(good, content=content, metadata=text))
    page = resolver.indexes.project("bad")
    assert not isinstance(page, UnavailableFact)
    assert isinstance(resolver.readers.metadata.read(page.files[0][0]), UnavailableFact)
    assert resolver.readers.metadata.cached(page.files[0][0]) is None


def test_metadata_cache_is_separate_for_each_index(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    index.switches.metadata = False
    solve(resolver, "lib")
    page = resolver.indexes.project("lib")
    assert not isinstance(page, UnavailableFact)
    elsewhere = msgspec.structs.replace(page.files[0][0], index="https://another.example/simple/")
    assert resolver.readers.metadata.cached(page.files[0][0]) is not None
    assert resolver.readers.metadata.cached(elsewhere) is None


def test_downloaded_files_are_verified_and_reused(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    solution = solve(resolver, "app")
    paths = download(solution.pins, tmp_path / "files", resolver.downloads)
    assert [path.read_bytes() for path in paths] == [
        index.projects["app"][0].content,
        index.projects["lib"][1].content,
    ]
    index.requests.clear()
    download(solution.pins, tmp_path / "files", resolver.downloads)
    assert index.requests == []


def test_interrupted_download_of_a_pin_is_resumed(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    solution = solve(resolver, "app")
    index.switches.truncate, index.switches.truncate_times = 30_000, 1
    download(solution.pins[:1], tmp_path / "files", resolver.downloads)
    ranges = [seen.headers.get("range") for seen in index.requests]
    assert "bytes=30000-" in ranges


def test_download_with_a_wrong_hash_is_deleted(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    solution = solve(resolver, "app")
    index.switches.wrong_bytes = True
    with pytest.raises(HashMismatch, match=r"app-1\.0"):
        download(solution.pins, tmp_path / "files", resolver.downloads)
    assert list((tmp_path / "files").iterdir()) == []


def test_wheel_with_different_metadata_is_rejected(
    resolver: Resolver, index: FixtureIndex, tmp_path: Path
) -> None:
    honest = index.projects["app"][0]
    assert honest.metadata is not None
    lie = honest.metadata.replace(b"lib", b"lib<2")
    index.projects["app"][0] = replace(honest, metadata=lie)
    solution = solve(resolver, "app")
    assert versions(solution)["lib"] == "1.0"
    with pytest.raises(MetadataDiffers, match="lib"):
        download(solution.pins, tmp_path / "files", resolver.downloads)


def git(tree: Path, *argv: str) -> str:
    who = ["-c", "user.name=t", "-c", "user.email=t@example.invalid"]
    done = subprocess.run(
        ["git", *who, *argv], cwd=tree, check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


def test_direct_references(resolver: Resolver, index: FixtureIndex, tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    tree.mkdir()
    (tree / "pyproject.toml").write_text(
        '[project]\nname = "local"\nversion = "0.1"\ndependencies = ["lib<2"]\n'
    )
    git(tree, "init", "--quiet", "--initial-branch=main")
    git(tree, "add", ".")
    git(tree, "commit", "--quiet", "-m", "one")
    commit = git(tree, "rev-parse", "HEAD")
    found = resolver.readers.direct_urls.read(tree.as_uri())
    assert isinstance(found, DirectReference)
    assert str(found.dependencies.requires[0]) == "lib<2"
    for revision in ("", "@main", f"@{commit}"):
        found = resolver.readers.direct_urls.read(f"git+{tree.as_uri()}{revision}")
        assert isinstance(found, DirectReference), found
        assert found.file.url.endswith(f"@{commit}")
    archive = index.projects["app"][0]
    found = resolver.readers.direct_urls.read(f"{index.origin}/packages/{archive.filename}")
    assert isinstance(found, DirectReference)
    assert found.file.sha256 == archive.sha256
    missing = resolver.readers.direct_urls.read((tmp_path / "none").as_uri())
    assert isinstance(missing, UnavailableFact)


def test_dependencies_without_a_build_are_those_of_the_release(tmp_path: Path) -> None:
    requires = b"six>=1\n\n[:python_version < '3']\nfutures\n\n[fast:os_name == 'nt']\nspeed\n"
    members = {
        "old-1.0/PKG-INFO": b"Metadata-Version: 1.1\nName: old\nVersion: 1.0\n",
        "old-1.0/setup.py": b"raise SystemExit('this must not run')",
        "old-1.0/src/old.egg-info/requires.txt": requires,
    }
    path = tmp_path / "old-1.0.tar.gz"
    path.write_bytes(tar_bytes(members))
    found = core_metadata.parse(released_metadata(path, path.name), path.name)
    assert found.requires_dist == (
        "six>=1",
        "futures ; python_version < '3'",
        "speed ; (os_name == 'nt') and extra == \"fast\"",
    )
