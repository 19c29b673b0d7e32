"""Does not wait for a silent connection that a change of the network may have killed.

When a VPN starts or the machine gets another address, open connections die without any error, and
a host's old address may drop all packets. That looks just like a slow host. So the request is sent
once more, on a new connection, while the first attempt goes on. Whichever ends first counts, unless
the host turns the later one away as one too many. A body cannot be requested beside itself, so it
is only given up once something else has shown that the network has changed.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

import aiohttp

from dpip.base.http import network_changes
from dpip.base.http.connector import SendAttempt, current_attempt
from dpip.base.http.errors import PrivateAddress

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.base.http.network_changes import Moment

    Request = Callable[[], Awaitable[aiohttp.ClientResponse]]


class _Running(NamedTuple):
    attempt: SendAttempt
    task: asyncio.Task[aiohttp.ClientResponse]


async def send_despite_silence(
    request: Request, attempt: SendAttempt, patience: float, may_repeat: Callable[[], bool]
) -> aiohttp.ClientResponse:
    """Return the response of `request`, or raise its error.

    It is called again after `patience` seconds in which the latest attempt may have been cut off,
    if `may_repeat` returns true then. Later attempts get ever longer, for a slow link.
    """
    first = latest = _start(request, attempt)
    winner = None
    try:
        while winner is None:
            await asyncio.wait(
                {first.task, latest.task}, timeout=patience, return_when=asyncio.FIRST_COMPLETED
            )
            if first.task.done():
                winner = first
            elif _is_turned_away(latest.task):
                await asyncio.wait({first.task})
            elif latest.task.done():
                # The other hosts have the same network, and each would cost the same wait.
                network_changes.forget_all(first.attempt.began)
                winner = latest
            elif latest.attempt.may_be_cut_off and may_repeat():
                network_changes.forget(attempt.host, latest.attempt.began)
                if latest is not first:
                    _abandon(latest.task)
                    patience *= 2
                latest = _start(request, SendAttempt(attempt.host, attempt.guard))
        return winner.task.result()
    finally:
        for running in (first, latest):
            if running is not winner:
                _abandon(running.task)


def end_if_cut_off(response: aiohttp.ClientResponse, host: str, patience: float) -> None:
    """Let a body fail that has been silent for `patience` seconds, and since a network change.

    Its download can then be resumed, for the sake of the next command, which joins it.
    """
    if (connection := response.connection) is None:
        return
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(received_before: int, checked_at: Moment, alive_at: Moment) -> None:
        nonlocal timer
        received, transport = response.content.total_bytes, connection.transport
        if received > received_before:
            alive_at = checked_at
        # A transport is paused while its reader is the slow one.
        is_silent = received == received_before and transport is not None and transport.is_reading()
        if is_silent and not network_changes.is_current(host, alive_at):
            response.content.set_exception(aiohttp.ServerTimeoutError("the network has changed"))
        else:
            timer = loop.call_later(patience, check, received, network_changes.moment(), alive_at)

    now = network_changes.moment()
    timer = loop.call_later(patience, check, response.content.total_bytes, now, now)
    connection.add_callback(lambda: timer.cancel())  # noqa: PLW0108 - `timer` is replaced


def _start(request: Request, attempt: SendAttempt) -> _Running:
    async def run() -> aiohttp.ClientResponse:
        current_attempt.set(attempt)
        try:
            return await request()
        except (aiohttp.ClientError, OSError, PrivateAddress):
            network_changes.forget(attempt.host)
            raise

    return _Running(attempt, asyncio.create_task(run()))


def _is_turned_away(task: asyncio.Task[aiohttp.ClientResponse]) -> bool:
    return task.done() and task.exception() is None and task.result().status in {429, 503}


def _abandon(task: asyncio.Task[aiohttp.ClientResponse]) -> None:
    def close(_: object) -> None:
        if not task.cancelled() and task.exception() is None:
            task.result().close()

    task.cancel()
    task.add_done_callback(close)
