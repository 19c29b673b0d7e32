"""`PrivatePackages` on SQLite. `tests/servers/test_both_engines.py` has PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.private.packages_in_any_database import *  # noqa: F403 - they run here

from dpip.features.private.packages import PrivatePackages
from dpip.store.databases import Databases


@pytest.fixture
def private(tmp_path: Path) -> Iterator[PrivatePackages]:
    with Databases(tmp_path) as databases:
        yield PrivatePackages(databases.state)
