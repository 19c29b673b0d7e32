"""Turns the signals that end a command into an exception, so that it can undo what it has begun."""

from __future__ import annotations

import contextlib
import signal
from typing import TYPE_CHECKING, NoReturn

from dpip.base.system.children import handled_signals

if TYPE_CHECKING:
    from collections.abc import Iterator


class Stopped(BaseException):
    """A signal has arrived."""

    def __init__(self, number: int) -> None:
        self.exit_code = 128 + number


@contextlib.contextmanager
def stopping_on_signals() -> Iterator[None]:
    """Raise Stopped in the main thread at the first signal. Further ones are ignored."""

    def stop(number: int, _: object) -> NoReturn:
        # A second Ctrl-C must not break off the undoing.
        for each in before:
            signal.signal(each, signal.SIG_IGN)
        raise Stopped(number)

    before = {each: signal.getsignal(each) for each in handled_signals()}
    try:
        for each in before:
            signal.signal(each, stop)
        yield
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)
