"""The chapters name settings and keys that are there."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from tests.lib.programs import ROOT

from dpip import settings
from dpip.features.mirror.rules.config import KINDS

PAGES = sorted((ROOT / "docs" / "manual").glob("*.md"))


@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.stem)
def test_settings_are_known(page: Path) -> None:
    text = page.read_text("utf-8")
    named = set(re.findall(r"dpip config set ([a-z_]+)", text))
    assert named <= set(settings.names())


def test_every_key_of_a_mirror_has_a_row() -> None:
    page = (ROOT / "docs" / "manual" / "mirrors.md").read_text("utf-8")
    for key in KINDS:
        assert f"`{key}`" in page, key
