"""`/admin/`: HTTP for the admin API. `ipc/admin.py` describes the protocol."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

import msgspec

from dpip.base.errors import DpipError, UsageError
from dpip.base.handlers.requests import GET, POST, client_address, read_body, require_method
from dpip.base.handlers.responses import StreamedResponse, uncached
from dpip.node.access.policy import nothing_at

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.types import Receive, Scope, Send

    from dpip.ipc.admin import AdminHandler
    from dpip.ipc.answers import ReportedError


MAX_REQUEST = 2**26
"""Bytes. The hashes of a very large lock file take a few megabytes."""


async def answer_admin(
    handlers: Mapping[str, AdminHandler], request: Request, name: str
) -> Response:
    """Run the operation of a name.

    An operation gets the address of the caller if it has the parameter `client`. Its error is its
    result: the command gets all of it, with the exit code. Raises FileNotFound and
    MethodNotAllowed.
    """
    if (handler := handlers.get(name)) is None:
        raise nothing_at(request)
    require_method(request, POST if handler.method == "POST" else GET)
    try:
        running = handler.function(**await _arguments(handler.function, request))
        if isinstance(running, AsyncGenerator):
            headers = {"content-type": "application/jsonl", "cache-control": "no-store"}
            return _ReportStream(_lines(running), 200, headers)
        status, answer = 200, await running
    except DpipError as error:
        status, answer = 400, _described(error)
    return uncached(_line(answer), "application/json", status)


async def _arguments(operation: Callable[..., Any], request: Request) -> Any:
    """Return the arguments in a request. Raises UsageError if the operation has others."""
    body = await read_body(request, MAX_REQUEST) if request.method == "POST" else b""
    query = request["query_string"].decode("latin-1")
    signature = inspect.signature(operation)
    try:
        arguments = dict(parse_qsl(query, keep_blank_values=True, errors="surrogateescape"))
        arguments |= json.loads(body or "{}")
        if "client" in signature.parameters:
            arguments["client"] = client_address(request)
        signature.bind(**arguments)
    except (TypeError, ValueError) as error:
        raise UsageError(f"invalid arguments for {request['path']}: {error}") from None
    return arguments


async def _lines(reports: AsyncGenerator[Any]) -> AsyncGenerator[bytes]:
    """Yield each report as a line; an error is the last one."""
    try:
        async with contextlib.aclosing(reports):
            async for one in reports:
                yield _line(one)
    except DpipError as error:
        yield _line(_described(error))


class _ReportStream(StreamedResponse):
    """Ends its operation as soon as the client has gone, without waiting for the next report."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        sending = asyncio.create_task(super().__call__(scope, receive, send))
        gone = asyncio.ensure_future(receive())
        try:
            await asyncio.wait((sending, gone), return_when=asyncio.FIRST_COMPLETED)
        finally:
            gone.cancel()
            sending.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await sending


def _described(error: DpipError) -> ReportedError:
    return {**error.as_dict(), "exit_code": error.exit_code}


def _line(value: object) -> bytes:
    # msgspec cannot encode the surrogates in paths that are not UTF-8.
    return json.dumps(msgspec.to_builtins(value)).encode() + b"\n"
