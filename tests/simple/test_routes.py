from __future__ import annotations

import asyncio
from typing import Any

import pytest

from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import BadRequest, MethodNotAllowed
from dpip.simple.server.routes import Router, read_body


def parameters(pattern: str, method: str, path: str) -> dict[str, str]:
    """Return what the handler of a pattern is called with."""
    found: dict[str, str] = {}

    async def handler(*_: object, **given: str) -> None:
        found.update(given)

    unused: Any = None
    scope = {"type": "http", "method": method, "path": path, "path_params": {"outer": "x"}}
    asyncio.run(Router({pattern: handler})(scope, unused, unused))
    return found


def test_handlers_get_only_the_named_parameters_of_their_own_path() -> None:
    assert parameters("GET /a/{name}/{_:rest}", "HEAD", "/a/b/c/d") == {"name": "b"}


@pytest.mark.parametrize("rest", ["", "b/c", "b.whl\n", "b\nc"])
def test_the_rest_of_a_path_is_passed_on_unchanged(rest: str) -> None:
    assert parameters("/a/{name:rest}", "PUT", f"/a/{rest}") == {"name": rest}


def test_unknown_paths_and_methods_are_errors() -> None:
    with pytest.raises(FileNotFound):
        parameters("POST /a", "POST", "/a/")
    with pytest.raises(MethodNotAllowed) as refused:
        parameters("POST /a", "GET", "/a")
    assert refused.value.context == {"allowed": "POST"}


@pytest.mark.parametrize(
    ("last", "reason"),
    [
        ({"type": "http.disconnect"}, "incomplete"),
        ({"type": "http.request", "body": b"c"}, "large"),
    ],
)
def test_a_body_must_be_complete_and_small_enough(last: dict[str, Any], reason: str) -> None:
    messages = iter([{"type": "http.request", "body": b"ab", "more_body": True}, last])

    async def receive() -> dict[str, Any]:
        return next(messages)

    with pytest.raises(BadRequest, match=reason):
        asyncio.run(read_body({"type": "http"}, receive, limit=2))
