"""A command line is parsed into the calls of the programs that it starts."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.base.option_parser import OptionTable
from dpip.base.pip import option_table
from dpip.tools import TOOLS, command_line, lock_files_of, named_packages, uv_options
from dpip.tools.calls import PIP_PROGRAMS, calls_in, possible_values, possible_words

STARTS = {
    "pip": ["pip", "/env/bin/pip3.12", "python -m pip", "python3 -X dev -Impip"],
    "uv": ["uv", "uv.exe", "python -m uv"],
}
SUBCOMMANDS = [
    *(("pip", name) for name in ("install", "download", "list", "wheel")),
    *(("uv", name) for name in ("sync", "add", "pip install", "pip compile", "venv")),
]
VALUES = st.text("ab1 /:;*#'\"\\>é", min_size=1, max_size=6)


def spellings_of(name: str, table: OptionTable, *, abbreviates: bool) -> list[str]:
    spellings = [spelling for spelling, meant in table.names.items() if meant == name]
    beginnings = [f"--{name[:end]}" for end in range(1, len(name)) if abbreviates]
    return spellings + [
        beginning
        for beginning in beginnings
        if [each for each in table.names if each.startswith(beginning)] == [f"--{name}"]
    ]


@given(st.data())
def test_equivalent_spellings_give_equal_calls(data: st.DataObject) -> None:
    program, subcommand = data.draw(st.sampled_from(SUBCOMMANDS))
    table = (option_table if program == "pip" else uv_options).options_of(subcommand)
    # Few options have a letter, so those get a chance of their own.
    with_letters = sorted({name for each, name in table.names.items() if len(each) == 2})
    names = st.sampled_from(with_letters) | st.sampled_from(sorted(set(table.names.values())))
    argv = [*data.draw(st.sampled_from(STARTS[program])).split(), *subcommand.split()]
    meant, ends_with_letter = [], False
    for name in data.draw(st.lists(names | st.just(""), max_size=6)):
        value = data.draw(VALUES) if not name or f"--{name}" in table.with_value else ""
        meant.append((name, value))
        if not name:
            argv, ends_with_letter = [*argv, value], False
            continue
        spellings = spellings_of(name, table, abbreviates=program == "pip")
        word = data.draw(st.sampled_from(spellings))
        is_letter = len(word) == 2
        if is_letter and ends_with_letter and data.draw(st.booleans()):
            word = argv.pop() + word[1]
        if value and data.draw(st.booleans()):
            argv.append(word + value if is_letter else f"{word}={value}")
        else:
            argv += [word, value] if value else [word]
        ends_with_letter = is_letter and not value
    for wrapper in data.draw(
        st.lists(st.sampled_from(["env X=1", "timeout 9", "sh -c"]), max_size=3)
    ):
        argv = [*wrapper.split(), *([shlex.join(argv)] if wrapper == "sh -c" else argv)]

    [call] = calls_in(argv)

    assert (call.program, call.subcommand, call.is_certain) == (program, subcommand, True)
    assert [(each.name, each.value) for each in call.arguments] == meant


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("uv run --frozen pip install -U six", "uv run, pip install"),
        ("poetry -C app run --no-such pip list", "poetry run, pip list?"),
        ("bash -euo pipefail -c 'if uv lock; then X=1 uvx ruff >log; fi'", "uv lock, uvx uvx"),
        ("pip-compile --pip-args '--retries 1'", "pip-compile, pip install"),
        ("npm install pip --save", ""),
        # The table lacks an option, or the subcommand.
        ("pip install --tomorrow six", "pip install?"),
        ("pip install -qZ six", "pip install?"),
        ("pip --tomorrow value install six", "pip install?"),
        ("pip tomorrow six", "pip?"),
        ("uv sync --upgr", "uv sync?"),
        ("uv run --tomorrow pip install six", "uv run?, pip install?"),
        # pip takes another word for the value than it seems.
        ("pip --log install -q install six", "pip install?"),
        # The shell may change the words, or not run them.
        ("sh -c 'pip install $OPTIONS; uv sync'", "pip install?, uv sync"),
        ("sh -c 'pip install *'", "pip install?"),
        ("sh -c 'cat <<END\nuv sync\nEND'", "uv sync?"),
        ("sh -c \"echo '\\$(uv sync)'\"", "uv sync?"),
        # An unknown program may run its arguments, or not.
        ("xargs pip install", "pip install?"),
        ("env -C app uv sync", "uv sync?"),
        ("ssh host 'uv sync'", "uv sync?"),
        ("sh script.sh -c 'uv sync'", "uv sync?"),
    ],
)
def test_which_calls_are_certain(line: str, expected: str) -> None:
    programs = {program for tool in TOOLS for program in tool.programs}
    shown = [
        f"{call.program} {call.subcommand}".strip() + ("" if call.is_certain else "?")
        for call in calls_in(shlex.split(line))
        if call.program in programs
    ]
    assert ", ".join(shown) == expected


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ("pip install --log --target libs", False),
        ("pip install --tomorrow --log --target libs", True),
        ("uv run tool.py -Utlibs", True),
        ("make 'OPTIONS=--target libs'", True),
    ],
)
def test_every_word_is_searched_unless_a_certain_call_explains_it(
    line: str, is_found: bool
) -> None:
    assert ("libs" in possible_values(shlex.split(line), PIP_PROGRAMS, "target")) == is_found


@pytest.mark.parametrize("start", ["env", "uv run", "poetry", "sh -c x", "xargs pdm run", "pip"])
def test_no_number_of_programs_hides_pip(start: str) -> None:
    argv = [*start.split() * 1100, "pip", "install", "--proxy=x"]
    assert any(call.program == "pip" and call.has("proxy") for call in calls_in(argv))


WORDS = st.sampled_from(
    """
    pip uv uvx python -m -c sh env timeout poetry pipx pip-compile run tool install sync -- - = -qU
    -r --project --pip-args --with --cert X=1 ; $( ) ` ' " \\ < # \0 \udc80
    """.split()  # noqa: SIM905 - one string for each would take many lines
)


@given(st.lists(WORDS | st.lists(WORDS).map(" ".join) | st.text("-=a \n", max_size=4)))
def test_any_words_can_be_parsed(argv: list[str]) -> None:
    command = command_line(argv, Path("/nowhere"), {})
    assert set(filter(None, argv)) <= set(possible_words(argv))
    assert all(call.argv for call in command.calls)
    named_packages(argv)
    lock_files_of(command)
