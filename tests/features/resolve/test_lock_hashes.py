"""Lock files have hashes even if the index gives none, and keep their hashes and commits."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from tests.cli.projects import commit, git, project
from tests.features.resolve.resolving import Resolve
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import Archive, sdist, wheel

from dpip.__main__ import main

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


def lock(output: str, *argv: str) -> int:
    return main(["resolve", "lamp", "--generate-hashes", "-o", output, *argv])


def hashes(output: str) -> set[str]:
    return set(re.findall(r"\b[0-9a-f]{64}\b", Path(output).read_text()))


def hashes_of(*files: Archive) -> set[str]:
    return {file.sha256 for file in files}


@pytest.mark.parametrize("output", OUTPUTS)
@pytest.mark.parametrize("argv", [(), ("--universal",), ("--download", "files")])
def test_all_files_are_hashed(index: Folder, output: str, argv: tuple[str, ...]) -> None:
    assert lock(output, "-i", index.url, *argv) == 0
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
    assert main(["resolve", "lamp", "-i", index.url, "--universal"]) == 0
    assert main(["resolve", "lamp", "-i", index.url, "-o", "lock.json"]) == 0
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
    with node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        for output in OUTPUTS[:2]:
            assert lock(output) == 0
            assert hashes(output) == hashes_of(*FILES)
    uv = [str(programs.require("uv")), "pip", "install", "--no-cache", "--python", sys.executable]
    for number, tool in enumerate([uv, [sys.executable, "-m", "pip", "install"]]):
        for output in OUTPUTS[:2]:
            target = tmp_path / f"{number}-{output}"
            argv = ["--require-hashes", "-i", index.url, "--target", str(target), "-r", output]
            subprocess.run([*tool, *argv], check=True)
            assert (target / "lamp").is_dir()


# A second resolve

TAMPERED = wheel("lamp", "1.0", files={"lamp/more.py": b""})


def with_sha256(file: Archive) -> str:
    return f"#sha256={file.sha256}"


@pytest.mark.parametrize("output", OUTPUTS)
@pytest.mark.parametrize("place", ["index", "index without hashes", "page", "folder", "URL"])
def test_a_changed_file_is_refused_until_it_is_upgraded(
    index: Folder, output: str, place: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def release(file: Archive) -> None:
        index.projects["lamp"] = [file, SOURCE]
        Path("wheels", file.filename).write_bytes(file.content)

    Path("wheels").mkdir()
    argv = {
        "page": ["--no-index", "-f", f"{index.url}lamp/"],
        "folder": ["--no-index", "-f", "wheels"],
        "URL": ["-i", index.url, "-c", "url.txt"],
    }.get(place, ["-i", index.url])
    argv.append("--no-emit-options")
    Path("url.txt").write_text(f"lamp @ {index.origin}/packages/{WHEEL.filename}")
    if place == "index":
        index.fragment = with_sha256
    release(WHEEL)
    assert lock(output, *argv) == lock(output, *argv) == 0
    assert "warning" not in capsys.readouterr().err
    before = Path(output).read_text()
    release(TAMPERED)
    for more in ([], ["--universal"], ["--download", "files"], ["-P", "other"]):
        assert lock(output, *argv, "--no-cache", *more) == 1
        assert f"in the output file: {WHEEL.filename}\n" in capsys.readouterr().err
    assert Path(output).read_text() == before
    assert not Path("files").exists()
    assert lock(output, *argv, "-P", "Lamp") == 0
    assert hashes(output) - hashes_of(SOURCE) == hashes_of(TAMPERED)
    release(WHEEL)
    assert lock(output, *argv, "--upgrade") == 0
    assert Path(output).read_text() == before


@pytest.mark.parametrize("output", OUTPUTS)
def test_an_own_archive_gets_its_new_hash_with_a_warning(
    index: Folder, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    for file in (WHEEL, TAMPERED):
        Path(file.filename).write_bytes(file.content)
        options = ["--generate-hashes", "-o", output, "-i", index.url]
        assert main(["resolve", f"./{file.filename}", *options]) == 0
        assert hashes(output) == hashes_of(file)
    assert capsys.readouterr().err.count(f"{WHEEL.filename} has changed") == 1


@pytest.mark.parametrize("output", OUTPUTS)
def test_another_spelling_of_the_version_does_not_hide_a_changed_file(
    index: Folder, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    index.projects["lamp"] = [WHEEL]
    assert lock(output, "-i", index.url) == 0
    index.projects["lamp"] = [other := wheel("lamp", "1.0.0")]
    assert lock(output, "-i", index.url) == (1 if output == "lock.txt" else 0)
    assert other.filename in capsys.readouterr().err


@pytest.mark.parametrize("output", OUTPUTS[:2])
def test_hashes_of_another_algorithm_are_replaced_with_a_warning(
    index: Folder, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    index.projects["lamp"] = [WHEEL]
    assert lock(output, "-i", index.url) == 0
    text = Path(output).read_text().replace("sha256", "sha512")
    Path(output).write_text(text.replace(WHEEL.sha256, hashlib.sha512(WHEEL.content).hexdigest()))
    index.projects["lamp"] = [TAMPERED]
    assert lock(output, "-i", index.url) == 0
    assert "warning: lamp 1.0 gets new hashes, unchecked" in capsys.readouterr().err


def test_hashes_are_not_dropped_in_silence(
    index: Folder, capsys: pytest.CaptureFixture[str]
) -> None:
    assert lock("lock.txt", "-i", index.url) == 0
    assert main(["resolve", "lamp", "-i", index.url, "-o", "lock.txt"]) == 0
    assert "warning: lock.txt loses its hashes" in capsys.readouterr().err


def test_a_hash_in_the_input_replaces_that_in_the_output(index: Folder) -> None:
    index.fragment = with_sha256
    for file in (WHEEL, TAMPERED):
        index.projects["lamp"] = [file]
        Path("in.txt").write_text(f"lamp==1.0 --hash=sha256:{file.sha256}")
        assert lock("lock.txt", "-i", index.url, "-c", "in.txt") == 0
        assert hashes("lock.txt") == hashes_of(file)


@pytest.mark.process
@pytest.mark.parametrize("output", OUTPUTS[:2])
def test_files_come_and_go_as_with_uv(
    index: Folder, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    index.fragment = with_sha256
    Path("uv").mkdir()
    Path("in.txt").write_text("lamp")
    uv = [str(programs.require("uv")), "pip", "compile", "-q", "--no-cache", "in.txt"]
    uv += ["--python", sys.executable, "--generate-hashes", "-i", index.url, "-o", f"uv/{output}"]
    for files in ([WHEEL], [WHEEL, SOURCE], [WHEEL]):
        index.projects["lamp"] = files
        subprocess.run(uv, check=True)
        assert lock(output, "-i", index.url) == 0
        assert hashes(output) == hashes(f"uv/{output}")
    assert SOURCE.filename in capsys.readouterr().err
    index.projects["lamp"] = [TAMPERED]
    assert lock(f"uv/{output}", "-i", index.url) == 1


def test_a_requirements_file_keeps_its_hashes_and_downloads_only_their_files(index: Folder) -> None:
    index.projects["lamp"] = [SOURCE, FOREIGN]
    assert lock("lock.txt", "-i", index.url) == 0
    for files in ([SOURCE], FILES):
        index.projects["lamp"] = list(files)
        assert lock("lock.txt", "-i", index.url, "--download", "files") == 0
        assert hashes("lock.txt") == hashes_of(SOURCE, FOREIGN)
    assert [path.name for path in Path("files").iterdir()] == [SOURCE.filename]


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    for name in ("lamp", "shade"):
        (tmp_path / "repo" / name).mkdir(parents=True)
        (tmp_path / "repo" / name / "pyproject.toml").write_text(project(name))
    return tmp_path / "repo"


def commits(output: str) -> set[str]:
    return set(re.findall(r"\b[0-9a-f]{40}\b", Path(output).read_text()))


@pytest.mark.full_except("lock.txt-lamp @ git+URL@work#subdirectory=lamp")
@pytest.mark.parametrize(
    ("output", "line"),
    [
        *((output, "lamp @ git+URL#subdirectory=lamp") for output in OUTPUTS),
        *((output, "lamp @ git+URL@work#subdirectory=lamp") for output in OUTPUTS[:2]),
        *((output, "git+${REPO}@work#subdirectory=lamp") for output in OUTPUTS[:2]),
        ("lock.txt", "-e git+URL@work#egg=lamp&subdirectory=lamp"),
    ],
)
def test_a_commit_stays_until_it_is_upgraded(
    index: Folder, repository: Path, output: str, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def locked(*argv: str) -> set[str]:
        assert main(["resolve", "-r", "in.txt", "-o", output, "-i", index.url, *argv]) == 0
        return commits(output)

    monkeypatch.setenv("REPO", repository.as_uri())
    line = line.replace("URL", repository.as_uri())
    Path("in.txt").write_text(line)
    first = commit(repository)
    git(repository, "checkout", "-b", "work")
    assert locked() == {first}
    second = commit(repository)
    Path("in.txt").write_text(f"{line}\n{line.replace('lamp', 'shade')}")
    assert locked() == locked("--universal", "-P", "other") == {first}
    assert locked("-P", "lamp") == {second}
    third = commit(repository)
    assert locked("--upgrade") == {third}


@pytest.mark.parametrize("output", OUTPUTS)
def test_another_revision_in_the_input_moves_the_commit(
    index: Folder, repository: Path, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    for tag in ("v1", "v2"):
        tagged = commit(repository)
        git(repository, "tag", tag)
        line = f"lamp @ git+{repository.as_uri()}@{tag}#subdirectory=lamp"
        assert main(["resolve", line, "-o", output, "-i", index.url]) == 0
        assert commits(output) == {tagged}
    assert capsys.readouterr().err.count("lamp moves from commit") == 1


@pytest.mark.parametrize("strategy", ["first-index", "unsafe-first-match", "unsafe-best-match"])
def test_hashes_of_a_release_on_two_indexes(resolve: Resolve, strategy: str) -> None:
    public, own = wheel("lamp", "1.0"), sdist("lamp", "1.0")
    resolve.index.add("lamp", public)
    with FixtureIndex() as extra:
        extra.add("lamp", own)
        options = f"--extra-index-url {extra.url} --index-strategy {strategy}"
        written = resolve(f"lamp --generate-hashes {options}").out
    assert own.sha256 in written
    assert (public.sha256 in written) == (strategy == "unsafe-best-match")
