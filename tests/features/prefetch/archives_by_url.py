"""A forge with archives that projects name by their URL, and installs from it."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Self

from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import dpip
from tests.lib.wheels import Archive, tar_bytes, wheel

MODEL = wheel("model", "1.0", requires=["needed"], size=300_000)
LINKED = wheel("linked", "1.0")
SOURCE = """
[project]
name = "source"
version = "1.0"
[build-system]
requires = ["source-backend"]
build-backend = "source_build"
"""
TAG = Archive("v1.0.tar.gz", tar_bytes({"source-1.0/pyproject.toml": SOURCE.encode()}))
UNKNOWN_BACKEND = "the build of v1.0.tar.gz may fetch more, through the backend source_build"


class Forge(FixtureIndex):
    """Has a release that redirects to a signed URL, the archive of a tag, and a page of links."""

    def __enter__(self) -> Self:
        super().__enter__()
        self.add("files", MODEL, TAG, LINKED)
        self.model = f"{self.origin}/releases/{MODEL.filename}"
        self.tag = f"{self.origin}/archive/refs/tags/{TAG.filename}"
        self.links = f"{self.origin}/links/"
        return self

    def handler(self) -> type[IndexHandler]:
        return ForgeHandler


class ForgeHandler(IndexHandler):
    def answer(self) -> None:
        if self.fixture.switches.hangs_up:
            return super().answer()
        if self.path.startswith("/releases/"):
            signed = f"{self.path.replace('releases', 'assets')}?signature=topsecret"
            return self.send(302, "text/plain", b"", {"Location": signed})
        if self.path == "/links":
            return self.send(301, "text/plain", b"", {"Location": "/links/"})
        if self.path == "/links/":
            names = (each.filename for each in self.fixture.projects["files"])
            links = (f'<a href="../assets/{x}">{x}</a>' for x in names if x.startswith("linked"))
            return self.send(200, "text/html", "".join(links).encode())
        return super().answer()


def install(tool: str, home: Path, target: Path, *argv: str, cache: Path | None = None) -> str:
    """Install through the node of a home; return what was printed."""
    pip = (sys.executable, "-m", "pip", "install")
    uv = (str(programs.require("uv")), "pip", "install", "--python", sys.executable)
    caching = ("--cache-dir", str(cache)) if cache else ("--no-cache-dir",)
    command = (*(pip if tool == "pip" else uv), *caching, "--target", str(target), *argv)
    done = dpip("run", "--", *command, DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    return done.stderr


def installed(target: Path) -> set[str]:
    return {path.stem for path in target.glob("*.dist-info")}
