"""What trusted peers may ask the guard."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.errors import UsageError
from dpip.guard.rules import Subject
from dpip.node.http.mounts import send_text
from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import BadRequest

if TYPE_CHECKING:
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.guarding import Guarding
    from dpip.simple.server.asgi import Receive, Scope, Send


class GuardApplication:
    """`/guard/popular` and `/guard/has/<subject>`: the questions of peers."""

    def __init__(self, guarding: Guarding, access: PackageAccess) -> None:
        self._guarding = guarding
        self._access = access

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        del receive
        question, _, argument = scope["path"].removeprefix("/guard/").partition("/")
        try:
            found = await self._answer(scope, question, argument)
        except UsageError as error:
            raise BadRequest(error.message) from None
        if found is None:
            raise FileNotFound("only trusted nodes can read this")
        await send_text(send, 200, msgspec.json.encode(found), b"application/json")

    async def _answer(self, scope: Scope, question: str, argument: str) -> Any:
        guarding, access = self._guarding, self._access
        if question == "popular":
            await guarding.review()
            return await asyncio.to_thread(guarding.watch.most_requested)
        if question == "has" and access.is_trusted_peer(scope):
            subject = Subject.parse(argument)
            is_private = await asyncio.to_thread(guarding.is_private, subject)
            if is_private and not access.readers.is_allowed_by_credential(scope):
                return []
            return await guarding.holdings(subject)
        return None
