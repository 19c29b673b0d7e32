"""Which commands choose no versions, so that an outage cannot have changed their result."""

from pathlib import Path

import pytest

from dpip.client.command.command_files import ToolCommand
from dpip.client.run.tool_run import _only_follows_lock


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("uv sync --locked", True),
        ("uv run --frozen pytest", True),
        ("uv sync", False),
        ("uv run --frozen --with lamp pytest", False),
        ("uv run --frozen python -m pip download lamp", False),
        ("uv run --frozen pip-compile", False),
    ],
)
def test_only_a_lone_uv_follows_its_lock(line: str, expected: bool, tmp_path: Path) -> None:
    assert _only_follows_lock(ToolCommand(line.split(), tmp_path, {})) is expected
