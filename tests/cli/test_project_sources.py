"""A package for which a project names a source never comes from elsewhere."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.cli import main

APP = """[project]
name = "app"
version = "1"
dependencies = ["inhouse"]
[dependency-groups]
dev = ["inhouse"]
"""
MEMBER = "[tool.uv.sources]\ninhouse = {workspace = true}\n"


@pytest.mark.parametrize(
    ("own", "root"),
    [
        (MEMBER, ""),
        ("", f'[tool.uv.workspace]\nmembers = ["*"]\n{MEMBER}'),
        ('[tool.poetry.dependencies]\ninhouse = {source = "own"}', ""),
        ('[[tool.pdm.source]]\ninclude_packages = ["inhouse"]', ""),
    ],
)
@pytest.mark.parametrize(
    "command",
    ["resolve -r pyproject.toml", "resolve --group dev", "resolve .", "pack . -m app -o app.pyz"],
)
def test_a_package_with_a_source_is_not_taken_from_the_index(
    *,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    own: str,
    root: str,
    command: str,
) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "pyproject.toml").write_text(APP + own)
    (tmp_path / "pyproject.toml").write_text(root)
    monkeypatch.chdir(tmp_path / "app")
    index = FixtureIndex()
    index.add("inhouse", wheel("inhouse", "9.0"))
    with index:
        assert main.main([*command.split(), "--no-cache", "--index-url", index.url]) == 2
    assert "names a source for inhouse" in capsys.readouterr().err
