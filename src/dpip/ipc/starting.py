"""The time between the start of a node's process and its first answer.

A node locks its home before it loads its modules, which takes seconds, and writes its record when
it answers. So a lock without a record tells a command to wait, as in `docker compose up --detach`
followed by `docker compose exec`.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from typing import TYPE_CHECKING

from dpip.base.errors import AlreadyRunning, NotRunning
from dpip.base.system.files import remove
from dpip.base.system.locks import attempts
from dpip.base.timeouts import Timeouts
from dpip.home import Home
from dpip.ipc.process import home_lock, is_locked, read_record

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings


@contextlib.contextmanager
def locked_home(settings: Settings) -> Iterator[Callable[[], bool]]:
    """Lock a home for one node, as `home_lock` does.

    Raises AlreadyRunning, HomeTooOld, HomeNotWritable and DiskFull.
    """
    home = Home(settings.home)
    if home.is_secondary and settings.host in {"0.0.0.0", "::"}:
        # Such as a second container on one volume. It would answer with another key than the first.
        shared = home.shared
        raise AlreadyRunning(
            f"{shared.primary()} is using {shared.root}, so only its node may serve the network",
            hint=f"stop that node first. If that machine is gone for good, delete {shared.claim}",
        )
    with home_lock(settings.home) as is_lost:
        with contextlib.suppress(OSError):
            remove(home.node_record)  # of a node that was killed
        yield is_lost


def started_node(home: Path) -> RunningNode | None:
    """Return the node of a home if it is running, and wait for one that is starting.

    Raises NotRunning if that takes too long.
    """
    if not _is_starting(home):
        return read_record(home)
    # A migration and a recovery hold the same lock as a node.
    with announcing_slow_start("the node is starting or under maintenance"):
        for _ in attempts(Timeouts.from_environment().node_start, 0.05):
            if not _is_starting(home):
                return read_record(home)
    hint = "try again in a moment, or see `dpip node logs`"
    raise NotRunning(f"the node on {home} is still starting, or under maintenance", hint=hint)


def _is_starting(home: Path) -> bool:
    return not os.path.exists(Home(home).node_record) and is_locked(home)  # noqa: PTH110 - raises nothing


@contextlib.contextmanager
def announcing_slow_start(reason: str = "starting the node") -> Iterator[None]:
    """Tell the user what the command is waiting for, if the block takes more than a moment."""
    message = f"dpip: {reason}, please wait\n"
    seconds = Timeouts.from_environment().silent_node_start
    timer = threading.Timer(seconds, sys.stderr.write, [message])
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        # The command may fork its proxy next, which is safe only without other threads.
        timer.join()
