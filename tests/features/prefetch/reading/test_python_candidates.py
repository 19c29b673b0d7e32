"""A recorded command gets a Python, whichever tool it starts."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dpip.features.prefetch.reading.python_candidates import Pythons
from dpip.tools import TOOLS


@pytest.mark.process
@pytest.mark.parametrize("program", [program for tool in TOOLS for program in tool.programs])
def test_the_command_of_any_tool_has_a_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str
) -> None:
    monkeypatch.chdir(tmp_path)
    versions = Pythons(os.environ).candidates_for_command([program, "install"])
    assert versions[0].startswith("3.")
