from __future__ import annotations

import asyncio
from typing import Any

import pytest
from starlette.requests import Request

from dpip.base.handlers.requests import BadRequest, read_body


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
        asyncio.run(read_body(Request({"type": "http"}, receive), limit=2))
