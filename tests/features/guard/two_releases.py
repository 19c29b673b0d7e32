"""A home whose upstream has an old and a new release of one project."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.guard.records import aged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

OLD, NEW = aged(wheel("demo", "1.0"), 20), aged(wheel("demo", "2.0"), 1)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.switches.serial = None
        fixture.add("demo", OLD, NEW)
        yield fixture


@pytest.fixture
def home(tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    own = {"DPIP_PORT": "0", "DPIP_PAGE_MAX_AGE": "0", "PIP_NO_CACHE_DIR": "1", "UV_NO_CACHE": "1"}
    urls = dict.fromkeys(("DPIP_INDEX_URL", "PIP_INDEX_URL", "UV_DEFAULT_INDEX"), index.url)
    for name, value in (own | urls | {"UV_PYTHON": sys.executable}).items():
        monkeypatch.setenv(name, value)
    yield Path(os.environ["DPIP_HOME"])
    dpip("node", "stop")


def said(*argv: str, fails: bool) -> str:
    done = dpip(*argv)
    assert bool(done.returncode) == fails, done.stderr
    [line] = [line for line in done.stderr.splitlines() if line.startswith("dpip: ")]
    return line
