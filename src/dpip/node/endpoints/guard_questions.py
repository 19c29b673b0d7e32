"""What trusted peers may ask the guard."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from dpip.errors import UsageError
from dpip.guard.rules import Subject
from dpip.node.http.mounts import send_text
from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import BadRequest
from dpip.simple.server.routes import Router

if TYPE_CHECKING:
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.guarding import Guarding
    from dpip.simple.server.asgi import Receive, Scope, Send


class GuardApplication(Router):
    """`/guard/has/<subject>`: the question of peers."""

    def __init__(self, guarding: Guarding, access: PackageAccess) -> None:
        self._guarding = guarding
        self._access = access
        super().__init__({"GET /guard/has/{text:rest}": self._holdings})

    async def _holdings(self, scope: Scope, _receive: Receive, send: Send, text: str) -> None:
        guarding, access = self._guarding, self._access
        if not access.is_trusted_peer(scope):
            raise FileNotFound("only trusted nodes can read this")
        try:
            subject = Subject.parse(text)
        except UsageError as error:
            raise BadRequest(error.message) from None
        is_private = await asyncio.to_thread(guarding.is_private, subject)
        await _send(send, [] if is_private else await guarding.holdings(subject))


async def _send(send: Send, found: object) -> None:
    await send_text(send, 200, msgspec.json.encode(found), b"application/json")
