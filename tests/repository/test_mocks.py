"""ruff bans the classes of mocks, but `patch` makes one too if it is given no replacement."""

from __future__ import annotations

import ast

from tests.lib.programs import ROOT

ARGUMENTS = {"patch": 2, "patch.object": 3}


def test_each_patch_names_its_replacement() -> None:
    sources = {path: path.read_bytes() for path in (ROOT / "tests").rglob("*.py")}
    assert not [
        f"{path}:{call.lineno}"
        for path, source in sources.items()
        if b"unittest" in source
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call)
        and len(call.args) < ARGUMENTS.get(ast.unparse(call.func).removeprefix("mock."), 0)
    ]
