"""Handlers return responses, and get what they are to serve as arguments."""

from __future__ import annotations

import ast
from collections.abc import Iterator

import pytest
from tests.lib.programs import ROOT

SOURCE = ROOT / "src/dpip"
SEND_RESPONSES = {"node/monitoring/monitor.py", "node/http/asgi_adapter.py"}
"""The monitor and the HTTP server."""
PATH_KEYS = {"path", "raw_path"}


def outside_responses(tree: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of a tree that are not in a subclass of some Response."""
    for node in ast.iter_child_nodes(tree):
        bases = node.bases if isinstance(node, ast.ClassDef) else []
        if not any(ast.unparse(base).endswith("Response") for base in bases):
            yield node
            yield from outside_responses(node)


def uses_send(node: ast.AST) -> bool:
    if isinstance(node, ast.arg):
        return node.annotation is not None and ast.unparse(node.annotation).endswith("Send")
    return isinstance(node, ast.Constant) and str(node.value).startswith("http.response.")


def sets_a_path(node: ast.AST) -> bool:
    def is_request(value: ast.AST) -> bool:
        return ast.unparse(value).endswith(("scope", "request", "http"))

    def is_path(key: ast.AST | None) -> bool:
        return isinstance(key, ast.Constant) and key.value in PATH_KEYS

    match node:
        case ast.Subscript(value, key, ast.Store()):
            return is_request(value) and is_path(key)
        case ast.Dict(keys, values):
            copied = [value for key, value in zip(keys, values, strict=True) if key is None]
            return any(map(is_request, copied)) and any(map(is_path, keys))
        case ast.BinOp(value, ast.BitOr(), ast.Dict(keys)):
            return is_request(value) and any(map(is_path, keys))
    return False


@pytest.fixture(scope="module")
def modules() -> dict[str, ast.Module]:
    texts = {
        path.relative_to(SOURCE).as_posix(): path.read_bytes() for path in SOURCE.rglob("*.py")
    }
    words = b"Send", b"http.response.", b"scope", b"starlette"
    return {name: ast.parse(text) for name, text in texts.items() if any(w in text for w in words)}


def test_only_the_monitor_the_server_and_responses_send(modules: dict[str, ast.Module]) -> None:
    found = {name for name, tree in modules.items() if any(map(uses_send, outside_responses(tree)))}
    assert found == SEND_RESPONSES


def test_nothing_changes_the_path_of_a_request(modules: dict[str, ast.Module]) -> None:
    assert not {name for name, tree in modules.items() if any(map(sets_a_path, ast.walk(tree)))}


@pytest.mark.parametrize(
    "code", ['scope["path"] = x', '{**request.scope, "path": x}', 'scope | {"raw_path": x}']
)
def test_a_changed_path_would_be_found(code: str) -> None:
    assert any(map(sets_a_path, ast.walk(ast.parse(code))))
