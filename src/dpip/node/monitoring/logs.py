"""The node's log: a file that is rotated by size, and in the foreground standard error too."""

from __future__ import annotations

import contextlib
import copy
import logging
import logging.handlers
import os
import queue
import re
import threading
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.secrets.url_secrets import hide_secrets_in_log

if TYPE_CHECKING:
    from collections.abc import Iterator

faults = Counter({"damaged-file": 0, "damaged-state": 0, "wrong-hash": 0})
"""How often this process has logged a warning with each `fault` in its `extra`, for `/metrics`."""
_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
_SIZE = 4 * 2**20
_KEPT = 3
_MINUTE = 60.0
_MAX_CAUSES = 1000
_MAX_WAITING = 2000
"""Lines that wait for the reader of standard error. Further ones are only in the file."""
_LAST_LINES_TIMEOUT = 2.0
"""Seconds for which a stopping node waits for that reader."""
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


class NodeLog(logging.Handler):
    """Writes a repeated warning or error once a minute, with the number of repetitions.

    Records are the same if their texts are equal, or their `cause` if `extra` has one. With
    `only_in_file` there, a record does not go to standard error.
    """

    def __init__(self, path: Path, *, to_stderr: bool = False) -> None:
        super().__init__()
        self._outputs: list[logging.Handler] = []
        # A node can serve without its log, as on a full disk.
        with contextlib.suppress(OSError):
            self._outputs.append(
                _LogFile(path, maxBytes=_SIZE, backupCount=_KEPT, encoding="utf-8")
            )
        if to_stderr:
            self._outputs.append(_StandardError())
        for output in self._outputs:
            output.setFormatter(_Formatter(_FORMAT))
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
        self._write(record)

    def write_repeats(self, now: float) -> None:
        """Write the number of repetitions of records that are older than a minute."""
        with self.lock or contextlib.nullcontext():
            self._write_repeats(now - _MINUTE)

    def close(self) -> None:
        """Write the remaining repetitions, and close the file."""
        self.write_repeats(float("inf"))
        for output in self._outputs:
            with contextlib.suppress(OSError):
                output.close()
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
            self._write(record)

    def _write(self, record: logging.LogRecord) -> None:
        for output in self._outputs:
            output.handle(record)


class _LogFile(logging.handlers.RotatingFileHandler):
    """Opens its path again if somebody has deleted, moved or replaced the file."""

    def emit(self, record: logging.LogRecord) -> None:
        if self.stream is not None and not self._is_at_path(self.stream.fileno()):
            with contextlib.suppress(OSError):
                self.stream.close()
            self.stream = None  # The base class then opens the file.
        super().emit(record)

    def _is_at_path(self, descriptor: int) -> bool:
        try:
            return os.path.samestat(os.fstat(descriptor), Path(self.baseFilename).stat())
        except OSError as error:
            return not isinstance(error, FileNotFoundError)


class _StandardError(logging.Handler):
    """Writes in a thread of its own, so that a reader that has stopped cannot stall the node."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._dropped = 0
        self._is_closed = False
        self._writer = threading.Thread(target=self._write_lines, name="log", daemon=True)
        self._writer.start()

    def emit(self, record: logging.LogRecord) -> None:
        if getattr(record, "only_in_file", False):
            return
        if self._lines.qsize() >= _MAX_WAITING:
            self._dropped += 1
            return
        self._report_dropped()
        try:
            self._lines.put(self.format(record))
        except Exception:  # noqa: BLE001 - as in all handlers, a bad message must not raise
            self.handleError(record)

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._report_dropped()
            self._lines.put(None)
            self._writer.join(_LAST_LINES_TIMEOUT)
        super().close()

    def _report_dropped(self) -> None:
        if self._dropped:
            text = f"{self._dropped} lines were not read in time; see `dpip node logs`"
            record = logging.LogRecord(__name__, logging.WARNING, "", 0, text, (), None)
            self._lines.put(self.format(record))
            self._dropped = 0

    def _write_lines(self) -> None:
        while (line := self._lines.get()) is not None:
            data = f"{line}\n".encode(errors="backslashreplace")
            with contextlib.suppress(OSError):  # The reader has gone.
                while data:
                    # Not `sys.stderr`: a hanging write would hold a lock that the exit needs.
                    data = data[os.write(2, data) :]


class _FaultCounter(logging.Handler):
    """Counts faults where they are logged, so that lower layers need not know about metrics."""

    def emit(self, record: logging.LogRecord) -> None:
        if fault := getattr(record, "fault", None):
            faults[fault] += 1


class _Formatter(logging.Formatter):
    """Escapes control characters: messages may contain text from strangers.

    It also hides the secrets of URLs, in tracebacks too.
    """

    def format(self, record: logging.LogRecord) -> str:
        return hide_secrets_in_log(super().format(record))

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - the library's name
        line = super().formatMessage(record)
        return _CONTROL.sub(lambda match: match.group().encode("unicode_escape").decode(), line)


@contextlib.contextmanager
def logging_to(path: Path, level: str, *, to_stderr: bool = False) -> Iterator[None]:
    """Log to a file, and with `to_stderr` to standard error too."""
    handler = NodeLog(path, to_stderr=to_stderr)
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
        handler.close()
        logging.raiseExceptions = raising


def write_repeats(now: float) -> None:
    """Write the repetitions in all logs of this process; see `NodeLog`."""
    for handler in logging.getLogger().handlers:
        if isinstance(handler, NodeLog):
            handler.write_repeats(now)
