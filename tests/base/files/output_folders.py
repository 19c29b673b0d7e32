"""What the tests of output files share."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

root_only = pytest.mark.skipif(
    os.name != "posix" or os.geteuid() != 0, reason="only root makes devices, mounts and owners"
)


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())
