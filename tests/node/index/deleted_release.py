"""An upstream that is about to delete a release, and installs of that release."""

from __future__ import annotations

import os
import shutil
import sys
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.guard.records import ask, path_of
from tests.features.peers.processes import filenames, page
from tests.lib import installers
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode
from tests.lib.programs import require
from tests.lib.wheels import wheel

from dpip.store.catalog.tombstones import YANK_REASON

OLD, GONE = wheel("demo", "1.0"), wheel("demo", "2.0", requires_python=">=3.8")
FORGED = wheel("demo", "2.0", files={"forged.py": b""})


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    """The upstream of all nodes, and the index of all tools."""
    with FixtureIndex() as fixture:
        fixture.switches.serial = None
        fixture.add("demo", OLD, GONE)
        monkeypatch.chdir(tmp_path)
        monkeypatch.delenv("VIRTUAL_ENV", raising=False)
        own = {"DPIP_PAGE_MAX_AGE": "0", "PIP_NO_CACHE_DIR": "1", "UV_NO_CACHE": "1"}
        urls = dict.fromkeys(("DPIP_INDEX_URL", "PIP_INDEX_URL", "UV_DEFAULT_INDEX"), fixture.url)
        for name, value in (own | urls | {"UV_PYTHON": sys.executable}).items():
            monkeypatch.setenv(name, value)
        yield fixture


@pytest.fixture
def home() -> Path:
    return Path(os.environ["DPIP_HOME"])


def download(running: LocalNode) -> None:
    assert filenames(running.url, "demo") == [OLD.filename, GONE.filename]
    assert ask(running.url + path_of(GONE)) == (200, GONE.content)
    running.wait_until_idle()


def yanked(running: LocalNode) -> list[str]:
    files = (page(running.url, "demo") or {"files": []})["files"]
    return [file["filename"] for file in files if file.get("yanked") == YANK_REASON]


def uv_install(*argv: str) -> tuple[str, ...]:
    return "run", "--", str(require("uv")), "pip", "install", "--target", "target", *argv


def uv_sync(index: FixtureIndex, folder: Path) -> tuple[str, ...]:
    """Make a project whose lock file has the URL of GONE; return the command that installs it."""
    installers.lock("uv", index.url, folder / "made", "demo==2.0")
    for name in ("pyproject.toml", "uv.lock"):
        shutil.copy(folder / "made" / name, name)
    venv.create(".venv", symlinks=os.name != "nt")
    return "run", "--", str(require("uv")), "sync", "--locked", "--reinstall"
