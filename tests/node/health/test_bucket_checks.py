"""How often a server asks its bucket whether it answers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from obstore.exceptions import GenericError
from obstore.store import MemoryStore
from tests.ipfs.conformance.archive_store import put
from tests.lib.nodes import node
from tests.lib.timeouts import expiring

if TYPE_CHECKING:
    from pathlib import Path
    from typing import Any

pytestmark = pytest.mark.process


def test_seldom_while_all_is_well_and_at_once_after_a_failed_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    objects, listings, list_objects = MemoryStore(), [], MemoryStore.list

    def counting(store: MemoryStore, *arguments: Any) -> Any:
        listings.append(arguments)
        return list_objects(store, *arguments)

    def fail(*_: object, **__: object) -> None:
        raise GenericError("the bucket is down")

    monkeypatch.setattr("dpip.store.bucket.connect", lambda *_: objects)
    monkeypatch.setattr(MemoryStore, "list", counting)
    variables = {"DPIP_ARCHIVE_URL": "s3://bucket", **expiring(bucket_check=3600)}
    with node(tmp_path / "home", "--offline", **variables) as running:
        core = running.node.core
        asyncio.run(core.problems.check_bucket())
        listings.clear()
        for _ in range(20):
            asyncio.run(core.problems.check_bucket())
        assert listings == []

        with monkeypatch.context() as outage:
            outage.setattr(MemoryStore, "list", fail)
            outage.setattr(MemoryStore, "put", fail)
            put(core.stored.contents.files)
            asyncio.run(core.problems.check_bucket())
            assert core.problems.is_bucket_down
        asyncio.run(core.problems.check_bucket())
        assert not core.problems.is_bucket_down
