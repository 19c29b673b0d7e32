"""Which words of a command are packages. Advice repeats them, so no other word may count."""

from __future__ import annotations

import shlex

import pytest

from dpip.tools import named_packages


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("python -m pip install -U lamp 'desk[oak]>=1,<2'", ["lamp", "desk[oak]>=1,<2"]),
        ("pip --quiet download --dest out lamp", ["lamp"]),
        ("pip install -r needs -t site --new-option value", []),
        ("pip install . ./lamp lamp-1.0.tar.gz git+https://me:secret@git.example/lamp", []),
        ("pipx install --backend pip lamp", ["lamp"]),
        ("pipx run lamp switch on", ["lamp"]),
        ("pipx run --spec lamp==1.0 switch", ["lamp==1.0"]),
        ("uvx --with bulb lamp@1.0 install desk", ["bulb", "lamp==1.0"]),
        ("uv tool run --from=lamp switch", ["lamp"]),
        ("uv tool install lamp@latest", ["lamp"]),
        ("uv run --with lamp pytest --with desk", ["lamp"]),
        ("uv sync --extra lamp", []),
        ("uv python install 3.13", []),
        ("make install lamp", []),
    ],
)
def test_named_packages(command: str, expected: list[str]) -> None:
    assert named_packages(shlex.split(command)) == (expected, False)


@pytest.mark.parametrize(
    "command",
    [
        "uv pip install --index-url https://packages.example/simple lamp",
        "pip install lamp -ihttps://packages.example/simple",
        "pip install --no-index -f wheels lamp",
        "uvx --index=https://packages.example/simple lamp",
        "uv tool install --from git+https://git.example/lamp lamp",
        "pipx install --new-option=value lamp",
    ],
)
def test_a_name_with_a_source_of_its_own_is_not_repeated(command: str) -> None:
    assert named_packages(shlex.split(command)) == ([], True)
