from __future__ import annotations

import pytest
from tests.ipfs.gateway.asking import ServedContent
from tests.ipfs.gateway.asking import world as make


@pytest.fixture
def world() -> ServedContent:
    return make()
