"""Turns the signals that end a command into an exception, so that it can undo what it has begun."""

from __future__ import annotations

import contextlib
import signal
from typing import TYPE_CHECKING, NoReturn

from dpip.base.system.children import handled_signals

if TYPE_CHECKING:
    from collections.abc import Iterator


class Stopped(BaseException):
    """A signal such as SIGINT has arrived. `exit_code` is what a shell would report for it."""

    def __init__(self, number: int) -> None:
        self.exit_code = 128 + number


@contextlib.contextmanager
def stopping_on_signals() -> Iterator[None]:
    """Raise Stopped in the main thread at the first signal. Further ones are ignored."""

    def stop(number: int, _frame: object) -> NoReturn:
        # A second Ctrl-C must not interrupt the rollback.
        for signum in previous_handlers:
            signal.signal(signum, signal.SIG_IGN)
        raise Stopped(number)

    previous_handlers = {signum: signal.getsignal(signum) for signum in handled_signals()}
    try:
        for signum in previous_handlers:
            signal.signal(signum, stop)
        yield
    finally:
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)
