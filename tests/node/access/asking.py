"""Requests for the tests of access control, which need no server."""

from __future__ import annotations

from typing import Any

from starlette.requests import Request
from tests.lib.stand_ins import async_returning

from dpip.base.http.credentials import basic

STRANGER = ("192.0.2.7", 1)


def request(headers: dict[str, str] | None = None, body: bytes = b"", **scope: Any) -> Request:
    """Return a GET request from this machine, unless `scope` says otherwise."""
    usual = {
        "type": "http",
        "method": "GET",
        "path": "/",
        "query_string": b"",
        "http_version": "1.1",
        "client": ("127.0.0.1", 1),
        "server": ("127.0.0.1", 4747),
        "headers": [
            (name.encode(), text.encode("latin-1")) for name, text in (headers or {}).items()
        ],
    }
    return Request(usual | scope, async_returning({"type": "http.request", "body": body}))


def with_token(secret: str) -> dict[str, str]:
    return {"authorization": basic("__token__", secret)}
