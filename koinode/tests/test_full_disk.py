"""Accepted events outlast a time in which nothing can be written."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from koinode import RID, Bundle
from koinode.errors import UnreadableState
from koinode.testing import Ring

NOTE = RID.from_string("orn:test.note:1")


def test_an_object_that_cannot_be_stored_stays_queued(tmp_path: Path) -> None:
    with Ring(1, tmp_path) as ring:
        node = ring[0]
        node.processor.handle(bundle=Bundle.generate(NOTE, {"text": "x" * 100_000}))
        node.store.row("PRAGMA max_page_count=1")  # no more pages than it has now
        with pytest.raises(UnreadableState, match="full"):
            node.processor.flush_kobj_queue()
        node.store.row("PRAGMA max_page_count=100000")
        node.processor.flush_kobj_queue()
        assert node.cache.exists(NOTE)
        assert node.processor.queue_size == 0


def test_objects_are_processed_again_after_a_failed_commit(tmp_path: Path) -> None:
    if sys.platform == "win32":
        pytest.skip("Windows cannot limit the size of files")
    import resource  # noqa: PLC0415 (not on Windows)

    with Ring(1, tmp_path) as ring:
        node = ring[0]
        node.processor.handle(bundle=Bundle.generate(NOTE, {}))
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        size = Path(f"{node.store.path}-wal").stat().st_size
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
        try:
            with pytest.raises(UnreadableState):
                node.processor.flush_kobj_queue()
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        node.processor.flush_kobj_queue()
        assert node.cache.exists(NOTE)
