"""Homes in the formats of earlier releases, which `make_home.py` has recorded."""

from __future__ import annotations

import tarfile
from pathlib import Path

from tests.contract.make_home import HERE

from dpip.base.files.unpack import unpack_tar


def old_home(number: int, home: Path) -> Path:
    with tarfile.open(HERE / f"format-{number}" / "home.tar.gz") as archive:
        unpack_tar(archive, home)
    return home
