"""Lock files have a hash for each file, also if the index gives none."""

from __future__ import annotations

import hashlib
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from tests import programs
from tests.node.nodes import node
from tests.simple.fixture_index import Archive, FixtureIndex, sdist, wheel

from dpip.cli import main

WHEEL, SOURCE = wheel("lamp", "1.0"), sdist("lamp", "1.0")
FOREIGN = replace(wheel("lamp", "1.0", size=9), filename="lamp-1.0-cp311-abi3-plan9_mips.whl")
FILES = (WHEEL, SOURCE, FOREIGN)
OUTPUTS = ("lock.txt", "pylock.toml", "lock.json")


@dataclass
class Folder(FixtureIndex):
    """Pages of links, each of which ends with `fragment`. That of "links" is for --find-links."""

    fragment: Callable[[Archive], str] = lambda _archive: ""
    dead_links: tuple[Archive, ...] = ()

    def page(self, name: str) -> tuple[str, bytes]:
        files = (*self.projects[name], *self.dead_links)
        links = (
            f'<a href="/packages/{x.filename}{self.fragment(x)}">{x.filename}</a>' for x in files
        )
        return "text/html", "".join(links).encode()


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Folder]:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    with Folder() as index:
        index.add("lamp", *FILES)
        yield index


def lock(output: str, *words: str) -> int:
    return main.main(["resolve", "lamp", "--generate-hashes", "-o", output, *words])


def hashes(output: str) -> set[str]:
    return set(re.findall(r"\b[0-9a-f]{64}\b", Path(output).read_text()))


def hashes_of(*files: Archive) -> set[str]:
    return {file.sha256 for file in files}


@pytest.mark.parametrize("output", OUTPUTS)
@pytest.mark.parametrize("words", [(), ("--universal",), ("--download", "files")])
def test_all_files_are_hashed(index: Folder, output: str, words: tuple[str, ...]) -> None:
    assert lock(output, "-i", index.url, *words) == 0
    assert hashes(output) == hashes_of(*FILES)
    assert not [*Path("cache").rglob(FOREIGN.filename), *Path("cache").rglob("*.part")]


@pytest.mark.parametrize("output", OUTPUTS)
def test_wheels_on_a_page_beside_a_source_archive_on_the_index(index: Folder, output: str) -> None:
    index.projects = {"links": [WHEEL, FOREIGN]}
    with FixtureIndex() as public:
        public.add("lamp", SOURCE)
        assert lock(output, "-i", public.url, "-f", f"{index.url}links/") == 0
        assert public.count("/packages") == 0
    assert hashes(output) == hashes_of(*FILES)


def test_only_files_whose_hash_is_written_are_downloaded(index: Folder) -> None:
    assert lock("lock.txt", "-i", index.url, "--no-emit-package", "lamp") == 0
    assert main.main(["resolve", "lamp", "-i", index.url, "--universal"]) == 0
    assert main.main(["resolve", "lamp", "-i", index.url, "-o", "lock.json"]) == 0
    assert hashes("lock.json") == hashes_of(WHEEL)
    assert index.count(f"/packages/{SOURCE.filename}") == 0


@pytest.mark.parametrize("name", ["md5", "sha512"])
def test_another_digest_is_checked(
    index: Folder, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    index.fragment = lambda file: f"#{name}={hashlib.new(name, file.content).hexdigest()}"
    assert lock("lock.txt", "-i", index.url) == 0
    assert hashes("lock.txt") == hashes_of(*FILES)
    index.fragment = lambda _file: f"#{name}={hashlib.new(name, WHEEL.content).hexdigest()}"
    assert lock("other.txt", "-i", index.url) == 1
    assert f"{SOURCE.filename}: {name} is " in capsys.readouterr().err
    assert not Path("other.txt").exists()


def test_a_dead_link_is_left_out(index: Folder, capsys: pytest.CaptureFixture[str]) -> None:
    index.projects["lamp"], index.dead_links = [WHEEL], (FOREIGN,)
    assert lock("pylock.toml", "-i", index.url) == 0
    assert FOREIGN.filename not in Path("pylock.toml").read_text()
    assert f"warning: {FOREIGN.filename} is left out" in capsys.readouterr().err


@pytest.mark.process
def test_pip_and_uv_install_the_locks_that_were_made_through_a_node(
    index: Folder, tmp_path: Path
) -> None:
    with node(tmp_path / "home", "--index-url", index.url) as running:
        for output in OUTPUTS[:2]:
            assert lock(output, "--node", running.url) == 0
            assert hashes(output) == hashes_of(*FILES)
    uv = [str(programs.require("uv")), "pip", "install", "--no-cache", "--python", sys.executable]
    for number, tool in enumerate([uv, [sys.executable, "-m", "pip", "install"]]):
        for output in OUTPUTS[:2]:
            target = tmp_path / f"{number}-{output}"
            words = ["--require-hashes", "-i", index.url, "--target", str(target), "-r", output]
            subprocess.run([*tool, *words], check=True)
            assert (target / "lamp").is_dir()
