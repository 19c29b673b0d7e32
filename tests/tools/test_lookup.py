"""A tool is found by its User-Agent, and says into which files a command may write URLs."""

from __future__ import annotations

import doctest
import re
import shlex
from pathlib import Path

import pytest

import dpip.tools
from dpip.tools import TOOLS, Tool, UserAgent, command_line, lock_files_of, user_agent


def test_the_example() -> None:
    failed, attempted = doctest.testmod(dpip.tools)
    assert attempted
    assert not failed


@pytest.mark.parametrize("model", [Tool, UserAgent])
def test_dpip_uses_each_attribute_of_a_tool(model: type) -> None:
    source = Path(dpip.__file__).parent
    code = "".join(path.read_text("utf-8") for path in source.rglob("*.py"))
    attributes = {name for name in vars(model) if not name.startswith("_")}
    assert attributes
    assert not attributes - set(re.findall(r"\.(\w+)", code))


def test_each_tool_has_names_of_its_own() -> None:
    for kind in ("programs", "agents", "lock_patterns"):
        names = [name for tool in TOOLS for name in getattr(tool, kind)]
        assert len(names) == len(set(names))


OF_EVERY_VERSION = {
    "pip": "prefers_unyanked_in_installs trusts_cached_pages caches_only_https",
    "uv": "locks_the_asked_index uses_proxy_indexes chooses_version_before_hash prefers_unyanked"
    " quotes_yank_reasons stops_at_page_errors",
    "poetry": "ignores_login_errors stops_at_page_errors",
}


@pytest.mark.parametrize(
    ("header", "tool", "properties"),
    [
        (
            'pip/26.3 {"ci":null}',
            "pip",
            "only_installs keeps_no_lock_file skips_placeholders has_pip_cache hides_page_errors",
        ),
        (
            'pip/23.1.2 {"ci":null}',
            "pip",
            "only_installs keeps_no_lock_file has_pip_cache hides_page_errors",
        ),
        (
            'pip/26.3 {"user_data":"pipenv"}',
            "pip",
            "locks_all_files skips_placeholders has_pip_cache hides_page_errors",
        ),
        ("uv/0.9.5 {}", "uv", "skips_placeholders"),
        (
            'uv/0.13 {"subcommand":["sync"]}',
            "uv",
            "locks_all_files needs_files builds skips_placeholders",
        ),
        ("poetry/2.5", "poetry", "locks_all_files"),
        ("pdm/2.29", "pdm", "locks_all_files"),
        ("unearth/0.18", "pdm", ""),
        ("bandersnatch/7.0", "", "is_mirror"),
        ("Wget/1.21", "", "appends_blindly"),
        ("uv", "", ""),
        ("dpip/0.1 pip/compatible", "", ""),
    ],
)
def test_user_agents(header: str, tool: str, properties: str) -> None:
    agent = user_agent(header)
    assert agent.tool.name == tool
    expected = {*properties.split(), *OF_EVERY_VERSION.get(tool, "").split()}
    assert {name for name, value in agent._asdict().items() if value is True} == expected


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("uvx black", []),
        ("uv pip install lamp", []),
        ("timeout 60 pip install lamp", []),
        ("pdm sync", []),
        ("uv sync", ["uv.lock"]),
        ("uv run job.py", ["job.py.lock", "uv.lock"]),
        ("uv lock --script job.py", ["job.py.lock", "uv.lock"]),
        ("uv --directory other add lamp", ["other/uv.lock"]),
        ("uv pip compile a.in", ["uv.lock"]),
        ("poetry lock", ["poetry.lock"]),
        ("uv pip compile a.in -o pylock.toml", None),
        ("uv export --format cyclonedx1.5", None),
        ("uv tomorrow", None),
        ("pip install --report a.json lamp", None),
        ("pip lock lamp", None),
        ("pdm lock", None),
        ("make", None),
        ("uvx poetry lock", None),
        ("uv run pip lock lamp", None),
        ("pre-commit install --install-hooks", []),
        ("python -m pre_commit install-hooks", []),
        ("pre-commit run uv-lock", None),
    ],
)
def test_where_a_command_may_write_urls(
    tmp_path: Path, command: str, names: list[str] | None
) -> None:
    (tmp_path / "poetry.lock").touch()
    paths = lock_files_of(command_line(command.split(), tmp_path, {}))
    assert paths == (None if names is None else [tmp_path / name for name in names])


@pytest.mark.parametrize(
    ("line", "variables", "project"),
    [
        ("uv sync", {"UV_PROJECT": "sub"}, "sub"),
        ("uv sync", {"UV_WORKING_DIR": "sub"}, "sub"),
        ("env UV_PROJECT=sub uv sync", {"UV_PROJECT": "other"}, "sub"),
        ("uv sync --directory sub --project app", {}, "sub/app"),
        ("uv --project other sync --project sub", {}, "sub"),
        ("uv run tool.py --project other", {}, "."),
        ("sh -c 'pip install uv && uvx uv sync --project sub'", {}, "sub"),
        ("poetry -C sub install", {"UV_PROJECT": "other"}, "sub"),
        ("make --directory sub", {}, "sub"),
    ],
)
def test_the_folder_of_the_project(
    tmp_path: Path, line: str, variables: dict[str, str], project: str
) -> None:
    assert command_line(shlex.split(line), tmp_path, variables).project == tmp_path / project
