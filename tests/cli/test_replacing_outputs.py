"""A command that writes to a named file replaces only an empty one, or one of its own kind."""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

COMMANDS = [
    "ipfs car export bafkqaaa -o",
    "ipfs key export self -o",
    "node backup",
    "node backup --packages-only",
    "snapshot create requirements.txt -o",
    "pack lamp -m lamp:main -o",
    "resolve lamp -o",
]


@pytest.fixture(autouse=True)
def project(
    index: FixtureIndex, running_node: LocalNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.add("lamp", wheel("lamp", "1.0", files={"lamp/__init__.py": b"def main(): pass"}))
    monkeypatch.setenv("DPIP_INDEX_URL", index.url)
    monkeypatch.chdir(tmp_path)
    Path("requirements.txt").write_text("lamp")


@pytest.mark.parametrize("command", COMMANDS)
def test_only_a_file_of_the_same_kind_is_replaced(command: str) -> None:
    Path("uv.lock").write_text('version = 1\n\n[[package]]\nname = "lamp"\nversion = "1.0"\n')
    Path("manifest.json").write_text("[]")
    with tarfile.open("image.tar", "w") as image:
        image.add("manifest.json")
    Path("copy.db").write_bytes(Path("dpip-home/state.db").read_bytes())
    for name in ("uv.lock", "image.tar", "copy.db"):
        before = Path(name).read_bytes()
        assert dpip(*command.split(), name).returncode != 0, name
        assert Path(name).read_bytes() == before
    Path("out").touch()
    for _ in ("empty", "of the same kind"):
        done = dpip(*command.split(), "out")
        assert (done.returncode, Path("out").stat().st_size > 0) == (0, True), done.stderr


def test_the_export_of_another_key_is_not_replaced() -> None:
    dpip("ipfs", "key", "gen", "other").check_returncode()
    dpip("ipfs", "key", "export", "other", "-o", "index.key").check_returncode()
    done = dpip("ipfs", "key", "export", "self", "-o", "index.key")
    assert (done.returncode, "would be overwritten" in done.stderr) == (2, True)
