from __future__ import annotations

import pytest
from tests.ipfs.conformance.blockstore import BlockstoreConformance

from dpip.ipfs.blockstore import MemoryBlockstore, WritableBlockstore


class TestMemoryBlockstore(BlockstoreConformance):
    @pytest.fixture
    def store(self) -> WritableBlockstore:
        return MemoryBlockstore()
