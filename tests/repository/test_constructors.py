"""The parts of a node are complete when they are made."""

from __future__ import annotations

import ast
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "src" / "dpip"


def patched_attributes(path: Path) -> list[str]:
    """Return the attributes of other objects that the constructors and builders in a file set."""
    return [
        f"{path.name}: {ast.unparse(node)}"
        for function in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(function, ast.FunctionDef) and function.name.startswith(("__init__", "build"))
        for node in ast.walk(function)
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and ast.unparse(node.value) != "self"
    ]


def test_building_a_part_of_a_node_patches_no_other_part() -> None:
    patterns = "compose.py", "node/**/*.py", "features/*/service.py", "features/*/layer.py"
    paths = [path for pattern in patterns for path in SOURCE.glob(pattern)]
    assert paths
    assert [attribute for path in paths for attribute in patched_attributes(path)] == []
