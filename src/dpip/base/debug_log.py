"""The debug log of a command, which `-vv` or the log level "debug" turns on.

    from dpip.base import debug_log

    debug_log.debug("page cache: miss for %s", name)

Records go to the logger "dpip" of `logging`. But importing `logging` takes several milliseconds,
which `dpip run` cannot spare, so this module does that only in `start`. While the log is off, a
call only tests a variable.

Pass URLs and exceptions as they are. The formatter (`cli/debug_format.py`) hides their secrets.
`cli/verbosity.py` starts the log. A node has another log, see `node/monitoring/logs.py`.
"""

from __future__ import annotations

import os
import time

TYPE_CHECKING = False  # `dpip --version` does without `typing`
if TYPE_CHECKING:
    from logging import Logger, StreamHandler
    from typing import Self, TextIO

DIRECTLY = "directly"
THROUGH_NODE = "through the node"
TO_NODE = "to the node"


class _State:
    """What `start` has set up. Without a `logger`, the log is off."""

    logger: Logger | None = None
    handler: StreamHandler[TextIO]
    level_before: int
    copy_of_stderr: TextIO | None = None


def start(handler: StreamHandler[TextIO]) -> None:
    """Send all records of dpip's loggers to a handler, until `stop` is called."""
    import logging  # noqa: PLC0415 - slow

    # Not the root logger: other libraries log what they like, such as the headers of requests.
    logger = logging.getLogger("dpip")
    _State.handler = handler
    _State.level_before = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    _State.logger = logger


def stop() -> None:
    """Turn the log off, if it is on."""
    logger, _State.logger = _State.logger, None
    if logger is None:
        return
    logger.setLevel(_State.level_before)
    logger.removeHandler(_State.handler)
    if _State.copy_of_stderr is not None:
        copy, _State.copy_of_stderr = _State.copy_of_stderr, None
        try:
            copy.close()
        except OSError:
            return  # The reader has ended before the last lines.


def use_copy_of_stderr() -> None:
    """Keep the log going in a forked process that is about to close its standard error.

    Call `stop` when the command ends: whoever reads its output waits until the copy is closed.
    """
    if is_on():
        _State.copy_of_stderr = os.fdopen(os.dup(2), "w", encoding="utf-8")
        _State.handler.stream = _State.copy_of_stderr


def is_on() -> bool:
    """Return whether the log is written."""
    return _State.logger is not None


def debug(message: str, *args: object, error: BaseException | None = None) -> None:
    """Log `message % args`. With an `error`, add the types and the frames of it and its causes."""
    if (logger := _State.logger) is not None:
        logger.debug(message, *args, exc_info=error, stacklevel=2)


def cache_lookup(cache: str, subject: str, *, is_hit: bool) -> None:
    """Log a line such as "metadata cache: hit for flask-3.1.0-py3-none-any.whl"."""
    debug("%s cache: %s for %s", cache, "hit" if is_hit else "miss", subject)


def route_by(proxy: str) -> str:
    """Return the route of a request to a host, given the URL of the user's proxy or ""."""
    return f"through the proxy {proxy}" if proxy else DIRECTLY


class TimedRequest:
    """Logs a request at the end of its `with` block, which should end when the response begins.

    Set `status` in the block, and perhaps `note`. If the block raises, the error is logged instead.
    """

    def __init__(self, method: str, url: str, route: str) -> None:
        self._request = method, url, route
        self.status: int | str = "no response"
        self.note = ""

    def __enter__(self) -> Self:
        self._began = time.monotonic()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if is_on():
            seconds = time.monotonic() - self._began
            note = f" ({self.note})" if self.note else ""
            debug("%s %s %s: %s in %.3f s%s", *self._request, error or self.status, seconds, note)
