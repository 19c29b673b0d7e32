"""A block holds for a package from a repository or a URL too."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from tests.features.guard.guarded_home import GuardedHome, entry
from tests.features.guard.records import record

from dpip.features.prefetch.fetching.check import checked


@pytest.mark.parametrize(
    ("name", "version", "count"),
    [("lamp", "1.0", 1), ("lamp", "2.0", 0), ("lamp", "", 1), ("wick", "", 1), ("oil", "", 0)],
)
def test_a_release_that_is_or_may_be_blocked_is_a_concern(
    tmp_path: Path, name: str, version: str, count: int
) -> None:
    plan = Mock(files=[], packages=[SimpleNamespace(name=name, version=version, files=[])])
    with GuardedHome(tmp_path) as home:
        home.join_team(
            rule_entries=[entry("lamp==1.0")], malicious={"wick": [record("MAL-1", "wick", "1.0")]}
        )
        checked(plan, Mock(guards=home.guards))
    assert len(plan.with_concerns.call_args.args[0]) == count
