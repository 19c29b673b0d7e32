"""`PrivatePackages` on SQLite. `tests/servers/test_both_engines.py` has PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.private.packages_in_any_database import *  # noqa: F403 - they run here
from tests.features.private.uploads import NOW, upload
from tests.lib.stand_ins import recorded_calls

from dpip.features.private.packages import PrivatePackages
from dpip.store.databases import Databases


@pytest.fixture
def private(tmp_path: Path) -> Iterator[PrivatePackages]:
    with Databases(tmp_path) as databases:
        yield PrivatePackages(databases.state)


def test_hashes_of_small_metadata_are_kept_only_for_a_page_made_again(
    private: PrivatePackages,
) -> None:
    private.add_file(upload(), NOW)
    with recorded_calls(PrivatePackages, "_hash_of_metadata") as reads:
        pages = [private.project("tool") for _ in range(4)]
    assert (len(reads), pages[-1]) == (2, pages[0])
