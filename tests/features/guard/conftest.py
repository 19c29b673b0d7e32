"""Fixtures for the tests of rules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.guard.guarded_home import GuardedHome


@pytest.fixture
def guarded(tmp_path: Path) -> Iterator[GuardedHome]:
    with GuardedHome(tmp_path) as home:
        yield home
