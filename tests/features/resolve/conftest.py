from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli.projects import checkout_fixture
from tests.features.resolve.resolving import Resolve
from tests.lib.fixture_index import FixtureIndex

__all__ = ["checkout_fixture"]


@pytest.fixture
def resolve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Resolve]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index:
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        yield Resolve(index, capsys)
