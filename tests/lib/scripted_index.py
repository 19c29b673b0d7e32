"""A fixture index whose answers a test can replace, as a company's index or proxy does."""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from tests.lib.fixture_index import FixtureIndex, IndexHandler, Seen


class Reply(NamedTuple):
    status: int
    body: bytes = b""
    content_type: str = "text/html"
    headers: Mapping[str, str] = {}


MAINTENANCE = Reply(200, b"<html><title>Down for maintenance</title><p>Back soon.</p></html>")


@dataclass
class ScriptedIndex(FixtureIndex):
    """`script` gets each request, and returns a reply in place of the usual one, or None."""

    script: Callable[[Seen], Reply | None] = lambda _: None

    def handler(self) -> type[IndexHandler]:
        return _Handler

    def answer_all(self, reply: Reply | None) -> None:
        """Give the same reply to each request; None ends that."""
        self.script = lambda _: reply

    def require(self, user: str, password: str, otherwise: Reply) -> None:
        """Give a reply to each request that lacks this login."""
        expected = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
        self.script = lambda seen: (
            None if seen.headers.get("authorization") == expected else otherwise
        )

    def url_with(self, user: str, password: str) -> str:
        return self.url.replace("://", f"://{user}:{password}@")


class _Handler(IndexHandler):
    fixture: ScriptedIndex

    def answer(self) -> None:
        seen = Seen(self.command, self.path, {k.lower(): v for k, v in self.headers.items()})
        if self.fixture.switches.hangs_up or (reply := self.fixture.script(seen)) is None:
            return super().answer()
        self.fixture.requests.append(seen)
        return self.send(reply.status, reply.content_type, reply.body, dict(reply.headers))
