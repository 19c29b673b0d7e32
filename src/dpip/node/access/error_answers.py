"""Error answers for everybody but the owner: the reason, without the URLs in it.

An error names the URL that has failed, and that of an index may hold a token. Any route can end in
such an error, so all answers pass here, after the log has got the whole message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.guard.rules import PackageBlocked
from dpip.http.urls import without_urls
from dpip.simple.server.asgi import error_body

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.node.http.mounts import Application
    from dpip.simple.server.asgi import Message, Receive, Scope, Send


def hiding_urls(application: Application, is_owner: Callable[[Scope], bool]) -> Application:
    """Return an application whose error answers have URLs only for the owner."""

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        body: bytes | None = None

        async def sending(message: Message) -> None:
            nonlocal body
            if body is not None:
                message = {**message, "body": body}
            elif "error" in message and _has_urls(message["error"]) and not is_owner(scope):
                error = message["error"]
                reason = without_urls(error.message)
                body = error_body(error.slug, reason, without_urls(error.hint))
                headers = dict(message["headers"])
                headers[b"content-type"] = b"application/json"
                headers[b"content-length"] = b"%d" % len(body)
                message = {**message, "headers": list(headers.items()), "error": DpipError(reason)}
            await send(message)

        await application(scope, receive, sending)

    return answer


def _has_urls(error: DpipError) -> bool:
    # The reason for a block is written for everybody, and may link to an advisory.
    return not isinstance(error, PackageBlocked) and "://" in error.message + error.hint
