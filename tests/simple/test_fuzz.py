"""Fuzz test: mutated wheels and sdists are accepted or rejected as uploads."""

from __future__ import annotations

import random
import time
from pathlib import Path

import pytest
from tests.ipfs import fuzz
from tests.lib.wheels import Archive, sdist, wheel, zip_bytes
from tests.simple.fuzz import reader


@pytest.mark.parametrize(
    "seconds", [2, pytest.param(60, marks=[pytest.mark.long, pytest.mark.timeout(300)])]
)
def test_any_upload_is_accepted_or_rejected(seconds: float, tmp_path: Path) -> None:
    zipped = zip_bytes({"thing-1.0/PKG-INFO": b"Name: thing\nVersion: 1.0\n", "thing-1.0/a": b""})
    made = [wheel("thing", "1.0"), sdist("thing", "1.0"), Archive("thing-1.0.zip", zipped)]
    readers = [reader(each, tmp_path) for each in made]
    count, wrong = fuzz.run(readers, time.monotonic() + seconds, random.randrange(10**12))
    assert count > 0
    assert not wrong, "\n".join(wrong)
