"""What `pyproject.toml` declares."""

from __future__ import annotations

import tomllib

from tests.lib.programs import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))


def dependencies() -> list[str]:
    return list(PROJECT["project"]["dependencies"])
