from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.identity.company import Company
from tests.lib.timeouts import expiring


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    """A running server without any trust rule."""
    with Company(tmp_path, **expiring(issuer_retry=0)) as running:
        yield running
