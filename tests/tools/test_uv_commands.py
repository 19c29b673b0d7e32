"""The tables of uv's subcommands and options are those of the real uv."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import require
from tests.lib.wheels import wheel

from dpip.tools import command_line, user_agent
from dpip.tools.calls import calls_in
from dpip.tools.uv_commands import GROUPS, SUBCOMMANDS
from dpip.tools.uv_options import options_of


@pytest.fixture(scope="module", params=["uv", "old-uv"])
def completions(request: pytest.FixtureRequest) -> list[tuple[str, str]]:
    """Each subcommand with a line of its completions. Unlike the help, they have hidden ones."""
    argv = [
        str(require(request.param, f"{request.param}/bin/uv")),
        "generate-shell-completion",
        "fish",
    ]
    script = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    pairs = []
    for condition, rest in re.findall(r'(?m)^complete -c uv -n "([^"]*)" (.*)', script):
        words = re.findall(
            r"(?:using_subcommand|and __fish_seen_subcommand_from) ([\w-]+)", condition
        )
        pairs.append((" ".join(words), rest))
    return pairs


@pytest.mark.process
def test_each_subcommand_of_the_real_uv_has_a_known_effect(
    completions: list[tuple[str, str]],
) -> None:
    listed = {
        f"{group} {match[1]}".strip()
        for group, line in completions
        if group not in SUBCOMMANDS and (match := re.match(r'-f -a "([\w-]+)"', line))
    }
    groups = {name.rpartition(" ")[0] for name in listed}
    assert {"sync", "pip compile", "tool uvx"} <= listed
    assert listed - groups - SUBCOMMANDS.keys() == set()
    assert groups - {""} <= GROUPS


@pytest.mark.process
def test_each_option_of_the_real_uv_is_in_the_table(completions: list[tuple[str, str]]) -> None:
    compared = set()
    for subcommand, line in completions:
        names = re.findall(r"(?:^| )-([sl]) (\S+)", line.partition(" -d ")[0])
        spellings = [f"-{name}" if kind == "s" else f"--{name}" for kind, name in names]
        takes_value = bool(re.search(r"(?:' |^(?:-[sl] \S+ )+)-r\b", line))
        table = options_of(subcommand)
        for spelling in spellings:
            assert table.names.get(spelling) == spellings[-1][2:], subcommand
            assert (spelling in table.with_value) == takes_value, (subcommand, spelling)
        compared.update(spellings)
    assert {"--with", "-w", "--directory", "--frozen"} <= compared


@pytest.mark.process
def test_each_alias_in_the_table_is_that_option_in_the_real_uv() -> None:
    # The completions lack them. But uv names the option if it complains about its value.
    table = options_of("")
    for alias, name in table.names.items():
        if alias.startswith("--") and alias != f"--{name}":
            word = alias if alias in table.with_value else f"{alias}=x"
            errors = (
                subprocess.run(
                    [require("uv"), *each.split(), word], capture_output=True, check=False
                ).stderr
                for each in ("pip install", "pip compile", "add", "tree")
            )
            assert any(re.search(f"for '--{name}[ ']", error.decode()) for error in errors), alias


@pytest.mark.process
@pytest.mark.parametrize(
    "command",
    [
        *("uv sync", "uv run python -V", "uv lock", "uv add pip", "uv export", "uv tree"),
        *(
            "uv version 2",
            "uv workspace metadata --sync",
            "uv pip compile pyproject.toml -o pylock.toml",
        ),
        *("uv pip install --target out -r pyproject.toml", "uv venv --seed", "uv build"),
        *("uvx --from pip python -V", "uv tool run --from pip python -V"),
    ],
)
def test_a_user_agent_says_whether_urls_are_written(tmp_path: Path, command: str) -> None:
    (project := tmp_path / "project").mkdir()
    (project / "pyproject.toml").write_text(
        "[project]\nname = 'app'\nversion = '1'\ndependencies = ['pip']\n"
    )
    program, *arguments = command.split()
    with FixtureIndex() as index:
        for name in ("pip", "setuptools", "wheel", "packaging"):
            index.add(name, wheel(name, "99"))
        environ = {"HOME": str(tmp_path), "PATH": os.defpath, "UV_PYTHON": sys.executable}
        environ |= {"UV_DEFAULT_INDEX": index.url}
        argv = [str(require("uv").with_name(program)), *arguments]
        # The build fails, but only after it has installed its requirements.
        subprocess.run(argv, cwd=project, env=environ, capture_output=True, check=False)
    agent = user_agent(index.requests[0].headers["user-agent"])
    texts = (path.read_bytes() for path in project.rglob("*") if path.is_file())
    has_urls = any(index.origin.encode() in text for text in texts)
    assert (agent.only_installs, agent.locks_all_files) == (not has_urls, has_urls)
    assert SUBCOMMANDS[calls_in(argv)[0].subcommand].writes_urls == has_urls


@pytest.mark.parametrize("subcommand", ['"tomorrow"', '"pip","lock"', '"tool","lock"', ""])
def test_an_unknown_subcommand_may_write_a_lock_file(subcommand: str) -> None:
    agent = user_agent(f'uv/9.0 {{"installer":{{"subcommand":[{subcommand}]}}}}')
    assert agent.locks_all_files
    assert not agent.only_installs
    assert not agent.keeps_no_lock_file


@pytest.mark.parametrize(
    ("command", "subcommand", "target"),
    [
        ("uv --directory run -q add pip", "add", ""),
        ("python -m uv pip --project tool compile a.in", "pip compile", ""),
        ("uv run --with lamp -p 3.12 --no-project job.py sync", "run", "job.py"),
        ("/bin/uvx --from lamp light --with x", "uvx", "light"),
        ("uv --option-of-tomorrow value sync", "sync", ""),
        ("uv tomorrow sync", "", ""),
        ("uv", "", ""),
    ],
)
def test_a_command_line_is_taken_apart(command: str, subcommand: str, target: str) -> None:
    call = calls_in(command.split())[0]
    assert (call.subcommand, "".join(call.started[:1])) == (subcommand, target)


@pytest.mark.parametrize(
    ("command", "uses_project"),
    [
        ("uv run pip list", True),
        ("uv pip install lamp", False),
        ("uv --option-of-tomorrow value sync", True),
        ("uv --option-of-tomorrow value pip install lamp", False),
    ],
)
def test_which_commands_use_the_project(tmp_path: Path, command: str, uses_project: bool) -> None:
    assert command_line(command.split(), tmp_path, {}).uses_project is uses_project
