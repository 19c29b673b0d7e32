"""Which files are read for the indexes of a command."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dpip.client.command.command_files import ToolCommand
from dpip.client.command.project_indexes import extra_indexes, find_links

INDEX = "https://index.example/simple/"


def found(command: str, folder: Path) -> list[str]:
    environ = {"PIP_CONFIG_FILE": os.devnull, "XDG_CONFIG_HOME": str(folder)}
    return [index.url for index in extra_indexes(ToolCommand(command.split(), folder, environ))]


@pytest.mark.parametrize(
    ("command", "may_start_pdm"),
    [
        ("pdm sync", True),
        ("make install", True),
        ("uv run make", True),
        ("poetry shell", True),
        ("uvx pdm sync", True),
        ("uv sync", False),
        ("pip install lamp", False),
    ],
)
def test_the_indexes_of_pdm_count_if_the_command_may_start_it(
    tmp_path: Path, command: str, may_start_pdm: bool
) -> None:
    (tmp_path / "pdm.toml").write_text(f'[pypi.company]\nurl = "{INDEX}"\n')
    assert (INDEX in found(command, tmp_path)) == may_start_pdm


@pytest.mark.parametrize(
    "text",
    [
        '[[tool.uv.index]]\nurl = "URL"',
        '[[tool."\\u0075v".index]]\nurl = "URL"',
        'tool = { poetry = { source = [{ url = "URL" }] } }',
        '[tool]\npdm.source = [{ url = "URL" }]',
    ],
)
def test_the_table_of_a_tool_is_found_however_it_is_spelled(tmp_path: Path, text: str) -> None:
    (tmp_path / "pyproject.toml").write_text(text.replace("URL", INDEX))
    assert INDEX in found("uv sync", tmp_path)


@pytest.mark.parametrize(
    "start",
    ["pip install --pypi-url ", "pip install -qi", "uv add --default-index=", "./setup.sh -i "],
)
def test_an_index_is_found_however_its_option_is_written(tmp_path: Path, start: str) -> None:
    assert INDEX in found(f"{start}{INDEX}", tmp_path)


@pytest.mark.parametrize("start", ["pip install -Uf ", "pip wheel --find ", "uv pip install -qf"])
def test_a_page_with_links_is_found_however_its_option_is_written(
    tmp_path: Path, start: str
) -> None:
    assert INDEX in find_links(ToolCommand(f"{start}{INDEX}".split(), tmp_path, {}))
