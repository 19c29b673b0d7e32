"""A block holds for a package from a repository or a URL too."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.guard.guarded_home import GuardedHome, entry
from tests.features.guard.records import record

from dpip.features.prefetch.fetching.check import check_files
from dpip.features.prefetch.planning.plan import Plan, PlannedPackage
from dpip.features.prefetch.stored.packages import StoredPackages
from dpip.store.archives.content_store import opened


@pytest.mark.parametrize(
    ("name", "version", "count"),
    [("lamp", "1.0", 1), ("lamp", "2.0", 0), ("lamp", "", 1), ("wick", "", 1), ("oil", "", 0)],
)
def test_a_release_that_is_or_may_be_blocked_is_a_concern(
    tmp_path: Path, name: str, version: str, count: int
) -> None:
    plan = Plan((PlannedPackage(name, version, frozenset()),))
    with GuardedHome(tmp_path) as home, opened(tmp_path) as archives:
        home.join_team(
            rule_entries=[entry("lamp==1.0")], malicious={"wick": [record("MAL-1", "wick", "1.0")]}
        )
        stored = StoredPackages(home.catalog, archives, home.routes(), (), (), guards=home.guards)
        assert len(check_files(plan, stored).concerns) == count
