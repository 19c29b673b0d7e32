"""dpip finds the commands and the options inside a script, as in `sh -c SCRIPT`."""

from __future__ import annotations

import subprocess
import sys

import pytest

from dpip.tools.calls import UV_PROGRAMS, possible_values
from dpip.tools.shell import split_script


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
    assert possible_values(argv, UV_PROGRAMS, "project")[0] == project


def test_a_command_substitution_is_a_command_of_its_own() -> None:
    script = "pip install $(find $(pwd) -name x) `cat $(which y)` --upgrade"

    assert sorted(each.words for each in split_script(script)) == [
        ("cat", "$VALUE"),
        ("find", "$VALUE", "-name", "x"),
        ("pip", "install", "$VALUE", "$VALUE", "--upgrade"),
        ("pwd",),
        ("which", "y"),
    ]


def test_a_script_may_have_more_substitutions_than_python_allows_recursive_calls() -> None:
    script = "echo " + "$(pwd) " * 1500 + "; pip install six"

    commands = [each.words for each in split_script(script)]

    assert commands[1:] == [("pip", "install", "six"), *[("pwd",)] * 1500]


@pytest.mark.process
@pytest.mark.skipif(sys.platform == "win32", reason="it has no POSIX shell")
def test_literal_commands_have_the_words_that_the_real_shell_passes() -> None:
    script = r"""
        show a\ b 'c; d' "e \"f\" \g" h#i '' 2>/dev/null j # k
        (show 'l'"m"n \
          ';' "o\
p") && show </dev/null 'q*' 2>&1 r\>s;show
    """
    show = r"""show() { for word; do printf '%s\0' "$word"; done; echo; }"""
    output = subprocess.check_output(["sh", "-c", show + script], text=True)
    real = [(("show", *line.split("\0")[:-1]), True) for line in output.splitlines()]
    assert split_script(script) == real
