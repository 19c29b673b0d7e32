"""Each promise of docs/reference/promises.md has a test, and each attack names its promise.

The marks are read from the source, because a run collects only the tests of its own level.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path

import pytest
from tests.lib.programs import ROOT

MARK = "pytest.mark.promise"
Promises = dict[str, set[str]]
"""The promises of each test, by the test's name."""


def documented() -> list[str]:
    page = (ROOT / "docs/reference/promises.md").read_text("utf-8")
    section = page.partition("\n## Promises\n")[2].partition("\n## ")[0]
    return [heading.strip("`") for heading in re.findall(r"(?m)^### (.+)$", section)]


def named_in(expressions: Iterable[ast.expr]) -> set[str]:
    names = set()
    for node in (node for expression in expressions for node in ast.walk(expression)):
        if isinstance(node, ast.Call) and ast.unparse(node.func) == MARK:
            # `-m` can select a mark only by its keyword arguments.
            written = re.fullmatch(rf"{MARK}\(name='(.+)'\)", ast.unparse(node))
            assert written, f'write {MARK}(name="…") in line {node.lineno}'
            names.add(written[1])
    return names


def promises_in(code: str) -> Promises:
    module = ast.parse(code)
    of_file = named_in(
        node.value
        for node in module.body
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark"
    )
    return {
        node.name: of_file | named_in(node.decorator_list)
        for node in ast.walk(module)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and node.name.startswith("test_")
    }


@cache
def security_tests() -> dict[Path, Promises]:
    """Return the files that have a mark, and all attacks. Parsing the others would take seconds."""
    sources = {
        path.relative_to(ROOT): path.read_text("utf-8") for path in (ROOT / "tests").rglob("*.py")
    }
    return {
        path: promises_in(code)
        for path, code in sources.items()
        if MARK in code or path.is_relative_to("tests/attacks")
    }


def test_marks_of_files_and_of_functions_add_up() -> None:
    code = (
        f"pytestmark = [pytest.mark.process, {MARK}(name='blocks')]\n"
        f"@{MARK}(name='root')\n"
        "async def test_both(): ...\n"
        "def test_one(): ...\n"
        "def helper(): ...\n"
    )
    assert promises_in(code) == {"test_both": {"blocks", "root"}, "test_one": {"blocks"}}


def test_a_mark_that_pytest_could_not_select_is_refused() -> None:
    with pytest.raises(AssertionError, match="line 1"):
        promises_in(f"@{MARK}('root')\ndef test_root(): ...\n")


def test_every_promise_has_a_name_of_its_own() -> None:
    names = documented()
    assert names
    assert len(set(names)) == len(names)
    assert [name for name in names if not re.fullmatch(r"[a-z]+(-[a-z]+)*", name)] == []


def test_every_promise_has_a_test() -> None:
    tests = (names for file in security_tests().values() for names in file.values())
    assert set(documented()).difference(*tests) == set()


def test_every_mark_names_a_promise() -> None:
    known = set(documented())
    assert not {
        f"{path}::{test}": names - known
        for path, file in security_tests().items()
        for test, names in file.items()
        if names - known
    }


def test_every_attack_names_its_promise() -> None:
    assert not [
        f"{path}::{test}"
        for path, file in security_tests().items()
        for test, names in file.items()
        if path.is_relative_to("tests/attacks") and not names
    ]
