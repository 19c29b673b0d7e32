from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.mirror.syncing import closure_without_rules
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.features.mirror.rules.config import parse_config
from dpip.settings import Settings
from dpip.store.databases import Databases


@pytest.mark.promise(name="private-names")
def test_a_mirror_asks_upstream_for_no_private_name(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        databases.state.set_route("acme-*", "private")
    with FixtureIndex() as index:
        index.add("acme-app", wheel("acme-app", "99.0"))
        index.add("public", wheel("public", "2.0", requires=["acme-app"]), wheel("public", "1.0"))
        config = parse_config({"allow": ["acme-app", "public"]})
        found, problems = closure_without_rules(
            Settings(home=tmp_path, index_url=index.url), config
        )
    assert found == {"public": {"public-1.0-py3-none-any.whl"}}
    assert not problems
    assert index.count("/simple/acme") == 0
