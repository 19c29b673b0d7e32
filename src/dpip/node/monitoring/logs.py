"""The node's log file: rotated by size, at most one line a minute for the same problem."""

from __future__ import annotations

import contextlib
import copy
import logging
import logging.handlers
import re
from collections import Counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

faults = Counter({"damaged-file": 0, "damaged-state": 0, "wrong-hash": 0})
"""How often this process has logged a warning with each `fault` in its `extra`, for `/metrics`."""
_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
_SIZE = 4 * 2**20
_KEPT = 3
_MINUTE = 60.0
_MAX_CAUSES = 1000
_QUERY = re.compile(r"(https?://[^\s?]{1,2000})\?\S+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


class NodeLog(logging.handlers.RotatingFileHandler):
    """Writes a repeated warning or error once a minute, with the number of repetitions.

    Records are the same if their texts are equal, or their `cause` if `extra` has one.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path, maxBytes=_SIZE, backupCount=_KEPT, encoding="utf-8")
        self.setFormatter(_Formatter(_FORMAT))
        self._repeats: dict[str, tuple[logging.LogRecord, int]] = {}

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record, or count it."""
        self._write_repeats(record.created - _MINUTE)
        if record.levelno >= logging.WARNING:
            cause = str(getattr(record, "cause", record.getMessage()))
            first, count = self._repeats.get(cause, (record, -1))
            self._repeats[cause] = first, count + 1
            if count >= 0:
                return
            if len(self._repeats) > _MAX_CAUSES:
                self._write_oldest()
        super().emit(record)

    def write_repeats(self, now: float) -> None:
        """Write the number of repetitions of records that are older than a minute."""
        with self.lock or contextlib.nullcontext():
            self._write_repeats(now - _MINUTE)

    def close(self) -> None:
        """Write the remaining repetitions, and close the file."""
        self.write_repeats(float("inf"))
        super().close()

    def _write_repeats(self, until: float) -> None:
        while self._repeats and next(iter(self._repeats.values()))[0].created <= until:
            self._write_oldest()

    def _write_oldest(self) -> None:
        first, count = self._repeats.pop(next(iter(self._repeats)))
        if count:
            record = copy.copy(first)
            record.msg = f"{first.getMessage()} ({count} more in the last minute)"
            record.args, record.exc_info, record.exc_text = (), None, None
            super().emit(record)


class _FaultCounter(logging.Handler):
    """Counts faults where they are logged, so that lower layers need not know about metrics."""

    def emit(self, record: logging.LogRecord) -> None:
        if fault := getattr(record, "fault", None):
            faults[fault] += 1


class _Formatter(logging.Formatter):
    """Escapes control characters: messages may contain text from strangers.

    It also hides the query of each URL, which may be a token or a signature.
    """

    def format(self, record: logging.LogRecord) -> str:
        return _QUERY.sub(r"\1?****", super().format(record))

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - the library's name
        line = super().formatMessage(record)
        return _CONTROL.sub(lambda match: match.group().encode("unicode_escape").decode(), line)


@contextlib.contextmanager
def logging_to(path: Path, level: str) -> Iterator[None]:
    """Log to a file, or to standard error if it cannot be opened."""
    handler: logging.Handler
    try:
        handler = NodeLog(path)
    except OSError:
        handler = logging.StreamHandler()
        handler.setFormatter(_Formatter(_FORMAT))
    root = logging.getLogger()
    before, level_before = root.handlers[:], root.level
    root.handlers, raising = [handler, _FaultCounter(logging.WARNING)], logging.raiseExceptions
    # A full disk must not turn each log line into a traceback on standard error.
    logging.raiseExceptions = False
    handler.setLevel(level.upper())
    root.setLevel(min(handler.level, logging.WARNING))
    # urllib3 warns with a traceback about a peer's malformed headers, which is no fault of ours.
    logging.getLogger("urllib3").setLevel(logging.ERROR)
    try:
        yield
    finally:
        root.handlers = before
        root.setLevel(level_before)
        with contextlib.suppress(OSError):
            handler.close()
        logging.raiseExceptions = raising


def write_repeats(now: float) -> None:
    """Write the repetitions in all logs of this process; see `NodeLog`."""
    for handler in logging.getLogger().handlers:
        if isinstance(handler, NodeLog):
            handler.write_repeats(now)
