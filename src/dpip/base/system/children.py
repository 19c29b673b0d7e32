"""Runs child processes in the foreground as a shell does, and passes signals on to them."""

from __future__ import annotations

import signal
import subprocess
import threading
from typing import TYPE_CHECKING, Self

from dpip.base.errors import DpipError
from dpip.base.system.processes import is_in_foreground
from dpip.base.system.programs import as_in_shell

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from types import FrameType

INTERRUPT_DELAY = 1.0
"""Seconds before an interrupt is passed on: if it was sent to the group, the child is ending."""


class CommandNotFound(DpipError):
    """The command to run does not exist."""

    slug = "command-not-found"
    exit_code = 127


def run(command: Sequence[str], environ: Mapping[str, str]) -> int:
    """Run a program in the foreground and return its exit code, as a shell does.

    It inherits open files, and gets the signals for this process. Raises CommandNotFound.
    """
    with Children() as children:
        return children.run(command, environ)


class Children:
    """In its `with` block, the signals that would end this process go to its children instead.

    Start them inside the block: a signal before it would end this process and leave them running.
    Interrupts are not passed on if a terminal also sends them to the children.
    """

    def __init__(self) -> None:
        self.signals: list[int] = []
        """Those that have arrived."""
        self._running: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self._before = {each: signal.signal(each, self._pass_on) for each in handled_signals()}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def run(self, command: Sequence[str], environ: Mapping[str, str]) -> int:
        """Do what the function `run` does, for a caller that looks at `signals` afterwards."""
        try:
            # Open files are passed on for commands such as `dpip install -r <(echo flask)`.
            child = subprocess.Popen(
                as_in_shell(command, environ), env=dict(environ), close_fds=False
            )
        except OSError as error:
            raise CommandNotFound(f"cannot run {command[0]}: {error.strerror}") from None
        self.add(child)
        code = child.wait()
        # Python reports the end by signal N as -N, a shell as 128 + N.
        return code if code >= 0 else 128 - code

    def add(self, child: subprocess.Popen[bytes]) -> None:
        """Pass signals to a process, also those that came while it was being started."""
        self._running.append(child)
        for number in self.signals.copy():
            child.send_signal(number)

    def _pass_on(self, number: int, _: FrameType | None) -> None:
        self.signals.append(number)
        for child in self._running:
            if number != signal.SIGINT:
                child.send_signal(number)
            elif not is_in_foreground():
                # In the foreground, Ctrl-C has reached the child already, and a second interrupt
                # would break off its clean-up. Here it may have been for dpip alone, as from `kill
                # -INT`.
                timer = threading.Timer(INTERRUPT_DELAY, child.send_signal, [number])
                timer.daemon = True
                timer.start()


def handled_signals() -> list[int]:
    """Return the signals that end a command. Ignored ones (`nohup`) stay so, for the child too."""
    names = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2")
    numbers = [getattr(signal, name) for name in names if hasattr(signal, name)]
    return [number for number in numbers if signal.getsignal(number) != signal.SIG_IGN]
