"""A checkout with a stranger's index beside it, for tests of `dpip resolve` with projects."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.__main__ import main


def project(name: str, *requires: str, more: str = "") -> str:
    """Return a pyproject.toml. `more` begins in line 5."""
    return f'[project]\nname = "{name}"\nversion = "1"\ndependencies = {list(requires)}\n{more}\n'


def git(folder: Path, *argv: str) -> str:
    who = ["-c", "user.name=t", "-c", "user.email=t@example.invalid"]
    done = subprocess.run(
        ["git", *who, *argv], cwd=folder, check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


def commit(folder: Path) -> str:
    for argv in (["init", "-q"], ["add", "."], ["commit", "-q", "--allow-empty", "-m", "one"]):
        git(folder, *argv)
    return git(folder, "rev-parse", "HEAD")


@dataclass
class Checkout:
    folder: Path
    public: FixtureIndex
    """The default index. It has a stranger's inhouse 9.0."""
    own: FixtureIndex
    """The company's index, with inhouse 1.0."""
    capsys: pytest.CaptureFixture[str]
    stderr: str = ""
    """Standard error of the last command."""

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            path = self.folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(text.replace("OWN_INDEX", self.own.url).encode())

    def run(self, command: str, code: int = 0) -> str:
        cache = ["--cache-dir", str(self.folder.parent / "cache")]
        # As pip has this index too, no warning says that the output lacks it.
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PIP_INDEX_URL", self.public.url)
            found = main([*command.split(), *cache, "--index-url", self.public.url])
        printed, self.stderr = self.capsys.readouterr()
        assert found == code, self.stderr
        return printed

    def pins(self, arguments: str) -> list[str]:
        lines = self.run(f"resolve --no-annotate {arguments}").splitlines()
        return [line for line in lines if line and not line.startswith(("--", "#"))]

    def error(self, arguments: str, code: int = 2) -> str:
        self.run(f"resolve {arguments}", code)
        return self.stderr


@pytest.fixture(name="checkout")
def checkout_fixture(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Checkout]:
    (tmp_path / "app").mkdir()
    monkeypatch.chdir(tmp_path / "app")
    with FixtureIndex() as public, FixtureIndex() as own:
        public.add("inhouse", wheel("inhouse", "9.0"))
        public.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"), wheel("lamp", "3.0a1"))
        public.add("plugin", wheel("plugin", "1.0", requires=["inhouse"]))
        own.add("inhouse", wheel("inhouse", "1.0"))
        own.add("lamp", wheel("lamp", "0.1"))
        yield Checkout(tmp_path / "app", public, own, capsys)
