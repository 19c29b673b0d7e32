"""What is public, koinode and `dpip.api`, documents the arguments of functions and constructors."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest


def public_objects(library: str) -> list[Any]:
    module = importlib.import_module(library)
    defined = [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__
    ]
    return [getattr(module, name) for name in getattr(module, "__all__", defined)]


def definitions(library: str) -> set[Any]:
    """Return the public functions and classes of a library, with all their public methods."""
    values = public_objects(library)
    for owner in [base for value in values if inspect.isclass(value) for base in value.__mro__]:
        values.append(owner)
        for name, member in vars(owner).items():
            if name == "__call__" or not name.startswith("_"):
                values.append(getattr(member, "__func__", member))
    return {
        value
        for value in map(inspect.unwrap, values)
        if inspect.isfunction(value) or inspect.isclass(value)
        if value.__module__.startswith(library)
    }


@cache
def classes_in(filename: str) -> dict[str, ast.ClassDef]:
    nodes = ast.walk(ast.parse(Path(filename).read_text("utf-8")))
    return {node.name: node for node in nodes if isinstance(node, ast.ClassDef)}


def arguments_of(value: Any) -> list[str]:
    """Return the arguments of a function or a constructor, but no field that has a docstring."""
    if inspect.isfunction(value):
        return [
            name
            for name in inspect.signature(value).parameters
            if name not in {"self", "cls", "mcs"}
        ]
    body = classes_in(inspect.getfile(value))[value.__name__].body
    for node in body:
        if isinstance(node, ast.FunctionDef) and node.name in {"__init__", "__new__"}:
            return arguments_of(getattr(value, node.name))
    if not hasattr(value, "__match_args__"):
        return []  # It is no dataclass, struct or named tuple, whose fields are its arguments.
    return [
        ast.unparse(node.target)
        for node, following in pairwise([*body, None])
        if isinstance(node, ast.AnnAssign) and not isinstance(following, ast.Expr)
        if "ClassVar" not in ast.unparse(node.annotation)
    ]


def undocumented(value: Any) -> list[str]:
    """Return the arguments that have no entry under "Args:" and are not explained as `name`."""
    text = inspect.getdoc(value) or ""
    if inspect.isclass(value):
        text += inspect.getdoc(value.__init__) or ""
    return [
        name
        for name in arguments_of(value)
        if not name.startswith("_") and not re.search(rf"(?m)^ +\**{name}: \S|`{name}[`(]", text)
    ]


@pytest.mark.parametrize(("library", "more_than"), [("dpip.api", 4), ("koinode", 50)])
def test_each_argument_is_documented(library: str, more_than: int) -> None:
    public = definitions(library)
    assert len(public) > more_than, "the interface was not found"
    missing = [
        f"{value.__module__}.{value.__qualname__}: {', '.join(names)}"
        for value in public
        if (names := undocumented(value))
    ]
    assert not missing, "\n".join(sorted(missing))
