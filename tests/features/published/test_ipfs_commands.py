from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests import programs
from tests.ipfs import kubo as scratch

from dpip.cli import main

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    Run = Callable[..., str]

pytestmark = pytest.mark.process


@pytest.fixture
def run(capfdbinary: pytest.CaptureFixture[bytes]) -> Run:
    """Return a function that runs `dpip ipfs` and returns its output, stripped."""

    def run_words(*words: object, code: int = 0) -> str:
        capfdbinary.readouterr()
        assert main.main(["ipfs", *map(str, words)]) == code
        out, error = capfdbinary.readouterr()
        return (error if code else out).decode().rstrip("\n")

    return run_words


@pytest.fixture
def files(tmp_path: Path) -> Path:
    (tmp_path / "files" / "sub").mkdir(parents=True)
    (tmp_path / "files" / "a.txt").write_bytes(b"hi\n")
    (tmp_path / "files" / "sub" / "big").write_bytes(bytes(range(256)) * 10_000)
    (tmp_path / "files" / "sub" / "link").symlink_to("big")
    (tmp_path / "files" / ".hidden").write_bytes(b"hidden")
    return tmp_path / "files"


def test_flags_take_a_value_only_after_an_equals_sign(run: Run, files: Path) -> None:
    add = "add", "-Q", "--profile=unixfs-v0-2015", "--pin"
    assert run(*add, files / "a.txt").startswith("Qm")
    assert run(*add, "--raw-leaves", files / "a.txt").startswith("bafk")
    assert run(*add, "--raw-leaves=false", files / "a.txt").startswith("Qm")


def test_added_files_can_be_read(run: Run, files: Path) -> None:
    root = run("add", "-r", "-Q", files)
    assert run("cat", f"{root}/a.txt") == "hi"
    assert [line.split()[2] for line in run("ls", root).splitlines()] == ["a.txt", "sub"]


def test_only_hash_stores_nothing(run: Run, files: Path) -> None:
    cid = run("add", "-n", "-Q", files / "a.txt")
    assert "no block" in run("cat", cid, code=1)
    assert run("add", "-Q", files / "a.txt") == cid


def test_cids_are_kubos(run: Run, files: Path, tmp_path: Path) -> None:
    kubo = scratch.create(programs.require("kubo"), tmp_path / "repo")
    for words in (
        ["--cid-version=1", "--chunker=size-1000", "--raw-leaves=false", "--max-file-links=174"],
        ["--cid-version=0", "--chunker=rabin", "--max-file-links=174"],
        ["--cid-version=1", "--chunker=buzhash", "--raw-leaves", "--max-file-links=10", "-w"],
        ["--cid-version=1", "--chunker=size-262144", "--max-file-links=174", "-H"],
    ):
        theirs = kubo.run("add", "-r", "-n", "-Q", *words, str(files)).decode().strip()
        assert run("add", "-r", "-n", "-Q", *words, files) == theirs


def test_cars_carry_content_to_another_home(
    run: Run, files: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = run("add", "-r", "-Q", files)
    run("car", "export", root, "-o", tmp_path / "all.car")
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "other"))
    assert "no block" in run("cat", f"{root}/a.txt", code=1)
    assert run("car", "import", tmp_path / "all.car") == root
    assert run("cat", f"{root}/a.txt") == "hi"
    (tmp_path / "bad.car").write_bytes((tmp_path / "all.car").read_bytes()[:-1])
    assert "CAR" in run("car", "import", tmp_path / "bad.car", code=1)


def test_keys(run: Run, tmp_path: Path) -> None:
    name = run("key", "gen", "mine")
    assert f"{name} mine" in run("key", "list", "-l").splitlines()
    target = tmp_path / "mine.key"
    run("key", "export", "mine", "-o", target)
    assert target.stat().st_mode & 0o077 == 0
    assert run("key", "import", "copy", target) == name
    run("key", "rm", "copy")
    assert "no key" in run("key", "export", "copy", code=1)
    assert "invalid key name" in run("key", "gen", "../x", code=1)


@pytest.mark.parametrize(
    "words", [("cat", "nope"), ("ls", "bafkqaaa"), ("add", "/nowhere/at/all"), ("cat", "/ipns/x")]
)
def test_errors_are_messages(run: Run, words: tuple[str, ...]) -> None:
    assert run(*words, code=1).startswith("error: ")
