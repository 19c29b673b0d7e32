from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.ipfs.kubo import daemon as scratch
from tests.lib import programs

from dpip import settings
from dpip.__main__ import main
from dpip.ipfs import car
from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    Run = Callable[..., str]

pytestmark = pytest.mark.process


@pytest.fixture
def run(capfdbinary: pytest.CaptureFixture[bytes]) -> Run:
    """Return a function that runs `dpip ipfs` and returns its output, stripped."""

    def run_argv(*argv: object, code: int = 0) -> str:
        capfdbinary.readouterr()
        assert main(["ipfs", *map(str, argv)]) == code
        out, error = capfdbinary.readouterr()
        return (error if code else out).decode().rstrip("\n")

    return run_argv


@pytest.fixture
def big(tmp_path: Path) -> Path:
    (tmp_path / "big").write_text("0123456789" * 256_000)
    return tmp_path / "big"


def test_added_files_can_be_read(run: Run, big: Path, tmp_path: Path) -> None:
    (tmp_path / "a.txt").write_bytes(b"hi\n")
    added = [line.split() for line in run("add", tmp_path / "a.txt", big).splitlines()]
    assert [name for _, _, name in added] == ["a.txt", "big"]
    assert run("cat", added[0][1]) == "hi"
    assert run("cat", f"/ipfs/{added[1][1]}") == big.read_text()
    assert len(run("ls", added[1][1]).splitlines()) == 3
    assert "is a directory" in run("add", tmp_path, code=2)


def test_cids_are_kubos(run: Run, big: Path, tmp_path: Path) -> None:
    kubo = scratch.create(programs.require("kubo"), tmp_path / "repo")
    kubo.run("config", "profile", "apply", "unixfs-v1-2025")
    small = "--chunker=size-1000"
    for argv in ([], [small], ["--chunker=rabin"], [small, "--trickle"]):
        theirs = kubo.run("add", "-n", "-Q", *argv, str(big)).decode().strip()
        assert run("add", "-q", *argv, big) == theirs


def test_cars_carry_content_to_another_home(
    run: Run, big: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = run("add", "-q", big)
    run("car", "export", root, "-o", tmp_path / "all.car")
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "other"))
    assert "no block" in run("cat", root, code=1)
    assert run("car", "import", tmp_path / "all.car") == root
    assert run("cat", root) == big.read_text()
    (tmp_path / "bad.car").write_bytes((tmp_path / "all.car").read_bytes()[:-1])
    assert "CAR" in run("car", "import", tmp_path / "bad.car", code=1)


@pytest.mark.parametrize("codec", [0x0129, 0x70], ids=["DAG-JSON", "invalid DAG-PB"])
def test_a_root_whose_links_are_unknown_is_not_pinned(run: Run, tmp_path: Path, codec: int) -> None:
    root = CID.of(b"{}", codec)
    (tmp_path / "odd.car").write_bytes(b"".join(car.write([root], [Block(root, b"{}")])))
    assert "cannot pin" in run("car", "import", tmp_path / "odd.car", code=1)
    assert main(["store", "gc"]) == 0


def test_keys(run: Run, tmp_path: Path) -> None:
    name = run("key", "gen", "mine")
    assert f"{name} mine" in run("key", "list", "-l").splitlines()
    target = tmp_path / "mine.key"
    run("key", "export", "mine", "-o", target)
    assert target.stat().st_mode & 0o077 == 0
    assert run("key", "import", "copy", target) == name
    assert run("key", "import", "of-pem", settings.find_home() / "keys/mine.pem") == name
    run("key", "rm", "copy")
    assert "no key" in run("key", "export", "copy", code=1)
    inside = settings.find_home() / "keys/mine.pem"
    assert "among the stored keys" in run("key", "export", "mine", "-o", inside, code=2)
    assert "invalid key name" in run("key", "gen", "../x", code=1)


@pytest.mark.parametrize(
    "argv", [("cat", "nope"), ("ls", "bafkqaaa"), ("add", "/nowhere/at/all"), ("cat", "/ipns/x")]
)
def test_errors_are_messages(run: Run, argv: tuple[str, ...]) -> None:
    assert run(*argv, code=1).startswith("error: ")
