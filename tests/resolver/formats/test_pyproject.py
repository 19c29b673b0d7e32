from __future__ import annotations

import pytest

from dpip.resolver.formats import pyproject
from dpip.resolver.formats.pyproject import BadGroup
from dpip.resolver.formats.toml_document import (
    BadProject,
    BadScript,
    TomlDocument,
    script_metadata,
)

PROJECT = """
[dependency-groups]
test = ["pytest>=8", "Coverage[toml] ; python_version < '3.14'"]
dev = [{include-group = "Test"}, "ruff"]
round = [{include-group = "round"}]
"""
SCRIPT = """#!/usr/bin/env python
# /// script
# requires-python = ">=3.11"
# dependencies = [
#   "requests<3",  # why
#   "rich",
# ]
# ///
import requests
"""


def strings(*found: object) -> list[str]:
    return [str(each) for each in found]


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ("dev", ("pyproject.toml", "dev")),
        ("../a/pyproject.toml:dev", ("../a/pyproject.toml", "dev")),
        (r"C:\a\pyproject.toml:dev", (r"C:\a\pyproject.toml", "dev")),
    ],
)
def test_path_of_a_group(argument: str, expected: tuple[str, str]) -> None:
    assert pyproject.split_group(argument) == expected


def test_group_with_included_groups() -> None:
    found, included = pyproject.group(TomlDocument(PROJECT, "p/pyproject.toml"), "dev")
    assert [(str(each.requirement), str(each.origin)) for each in found] == [
        ("pytest>=8", "p/pyproject.toml, line 3, group dev"),
        ("coverage[toml] ; python_version < '3.14'", "p/pyproject.toml, line 3, group dev"),
        ("ruff", "p/pyproject.toml, line 4, group dev"),
    ]
    assert included == {"dev", "test"}


@pytest.mark.parametrize(
    ("text", "name", "said"),
    [
        (PROJECT, "nothing", "has no group"),
        (PROJECT, "round", "line 5: group round includes itself"),
        ("[project]\nname = 'a'\n", "dev", "has no group"),
        ("[dependency-groups]\ndev = 3\n", "dev", "line 2: dependency-groups.dev must be a list"),
        ("[dependency-groups]\ndev = ['!']\n", "dev", "line 2: invalid requirement"),
        ("[dependency-groups", "dev", "is not valid TOML"),
    ],
)
def test_invalid_group(text: str, name: str, said: str) -> None:
    with pytest.raises((BadGroup, BadProject), match=said):
        pyproject.group(TomlDocument(text, "pyproject.toml"), name)


def test_group_path_must_be_a_pyproject() -> None:
    with pytest.raises(BadGroup, match=r"reqs\.txt"):
        pyproject.split_group("reqs.txt:dev")


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_script_metadata(line_end: str) -> None:
    document = script_metadata(SCRIPT.replace("\n", line_end), "run.py")
    found = pyproject.listed(document, "dependencies")
    assert strings(*(each.requirement for each in found)) == ["requests<3", "rich"]
    assert document.find("requires-python") == ">=3.11"
    assert str(found[1].origin) == "run.py, line 6"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("import os\n", "no block"),
        (SCRIPT + SCRIPT, "several blocks"),
        ("# /// script\n# dependencies = [\n# ///\n", "is not valid TOML"),
        ("# /// script\n# dependencies = 'a'\n# ///\n", "must be a list"),
        ("# /// script\n# dependencies = ['a b']\n# ///\n", "invalid requirement"),
    ],
)
def test_invalid_script_metadata(text: str, said: str) -> None:
    with pytest.raises((BadScript, BadProject), match=said):
        pyproject.listed(script_metadata(text, "run.py"), "dependencies")
