from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from tests.simple.asking import Answer, ask, monitored

from dpip.base.handlers.requests import GET, POST
from dpip.node.access.policy import Access, Route
from dpip.node.routing import AND_BELOW, router


async def echo(_request: Request, **parameters: str) -> Response:
    return JSONResponse(parameters)


def answer(pattern: str, methods: Any, method: str, path: str) -> Answer:
    """Return the answer of one route, whose handler says what it was called with."""
    unused: Any = None
    route = Route(pattern, methods, Access.ANYONE, lambda _: echo)
    application = router([route], lambda _, build: build(unused), monitored)
    return asyncio.run(ask(application, path, method=method))


def test_handlers_get_only_the_named_parameters() -> None:
    found = answer("/a/{name}" + AND_BELOW, GET, "HEAD", "/a/b/c/d")
    assert json.loads(found.body) == {"name": "b"}


@pytest.mark.parametrize(("path", "status"), [("/a", 200), ("/a/", 200), ("/ab", 404)])
def test_below_a_path_is_only_what_follows_a_slash(path: str, status: int) -> None:
    assert answer(f"/a{AND_BELOW}", None, "GET", path).status == status


@pytest.mark.parametrize("rest", ["", "b/c", "b.whl\n", "b\nc"])
def test_the_rest_of_a_path_is_passed_on_unchanged(rest: str) -> None:
    assert json.loads(answer("/a/{name:rest}", None, "PUT", f"/a/{rest}").body) == {"name": rest}


def test_unknown_paths_and_methods_are_errors() -> None:
    unknown, refused = answer("/a", POST, "POST", "/a/"), answer("/a", POST, "GET", "/a")
    assert (unknown.status, json.loads(unknown.body)["error"]) == (404, "file-not-found")
    assert (refused.status, json.loads(refused.body)["error"]) == (405, "method-not-allowed")
    assert refused.headers["allow"] == "POST"
