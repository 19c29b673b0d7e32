"""dpip finds the commands and the options inside a script, as in `sh -c SCRIPT`."""

from __future__ import annotations

import pytest

from dpip.tools import commands_in_scripts, option_values


@pytest.mark.parametrize(
    ("argv", "project"),
    [
        (["sh", "-c", "uv sync --project app; pytest"], "app"),
        (["sh", "-c", "uv sync --project 'my app'"], "my app"),
        (["sh", "-c", r"uv sync --project my\ app"], "my app"),
        (["sh", "-c", "uv sync \\\n  --project=app && pytest"], "app"),
        (["sh", "-c", r"printf 'go\n'; uv sync --project 'my app'"], "my app"),
        ([r"C:\Windows\System32\CMD.exe", "/c", r"uv sync --project libs\app"], r"libs\app"),
        (["powershell", "-Command", r"uv sync --project ..\.app"], r"..\.app"),
        (["uv", "sync", "--project", r"my libs\app"], r"my libs\app"),
    ],
)
def test_the_first_value_of_an_option_is_the_one_that_the_tool_gets(
    argv: list[str], project: str
) -> None:
    assert next(option_values(argv, "--project")) == project


def test_a_command_substitution_is_a_command_of_its_own() -> None:
    script = "pip install $(find $(pwd) -name x) `cat $(which y)` --upgrade"

    assert sorted(commands_in_scripts(["sh", "-c", script])) == [
        ("cat", "VALUE"),
        ("find", "VALUE", "-name", "x"),
        ("pip", "install", "VALUE", "VALUE", "--upgrade"),
        ("pwd",),
        ("which", "y"),
    ]


def test_a_script_may_have_more_substitutions_than_python_allows_recursive_calls() -> None:
    script = "echo " + "$(pwd) " * 1500 + "; pip install six"

    commands = commands_in_scripts(["sh", "-c", script])

    assert commands[1:] == [("pip", "install", "six"), *[("pwd",)] * 1500]
