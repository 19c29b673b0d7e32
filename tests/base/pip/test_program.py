"""Which Python's pip is asked for its configuration."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from dpip.base.pip.program import environment_python


def test_another_python_is_found_after_dpips_own_was_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = Path(sys.executable)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "removed" / "python"))
    assert environment_python({"VIRTUAL_ENV": sys.prefix}).samefile(python)
