"""Output of the commands: results on standard output, progress on a terminal's standard error."""

from __future__ import annotations

import json
import sys
import threading
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, ClassVar, Literal, NamedTuple, Self

from dpip.base.secrets.url_secrets import hide_secrets
from dpip.base.units import format_size
from dpip.cli.streams import TerminalStream, terminal_of, verbatim
from dpip.cli.text import printable_lines

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.cli.terminal import ProgressLine

PERIOD = 0.1
"""Seconds between two updates."""
DELAY = 0.4
"""Seconds of work before progress is shown: quick commands neither flicker nor import rich."""
LOG_PERIOD = 20.0
"""Seconds between two lines of progress in a log."""


class Progress:
    """Shows that work is going on, from entering it or from the first `show`, until it is left.

    `style` is a value of pip's `--progress-bar`: "auto" is for terminals only, and "raw" writes
    lines that programs can read. A thread does the drawing, so `show` is cheap, and a stalled
    transfer is seen to stall. There is one line: of several, the last one in use has it. With
    `in_logs`, standard error gets a plain line now and then if it is no terminal.
    """

    _lock: ClassVar[threading.RLock] = threading.RLock()
    _current: ClassVar[Progress | None] = None

    def __init__(
        self,
        label: str,
        *,
        unit: Literal["", "B"] = "",
        quiet: bool = False,
        style: str = "auto",
        in_logs: bool = False,
    ) -> None:
        self._label, self._is_bytes, self._style = label, unit == "B", style
        self._file = terminal_of(sys.stderr) or (sys.stderr if style == "on" else None)
        has_reader = in_logs or self._file is not None
        self._is_on = style == "on" or (style == "auto" and not quiet and has_reader)
        self._state = 0, 0, ""
        self._next_raw = 0.0
        self._line: ProgressLine | None = None
        self._thread: threading.Thread | None = None
        self._closed = threading.Event()

    def __enter__(self) -> Self:
        self._take_line()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def show(self, total: int, done: int, name: str = "") -> None:
        """Note how much work there is, how much is done, and what is being worked on."""
        self._state = total, done, name
        if self._style == "raw" and time.monotonic() >= self._next_raw:
            self._next_raw = time.monotonic() + PERIOD
            sys.stderr.write(f"Progress {done} of {total}\n")
        elif Progress._current is not self:
            self._take_line()

    def close(self) -> None:
        """Remove the line."""
        with self._lock:
            self._closed.set()
        if self._thread is not None:
            self._thread.join()
        with self._lock:
            self._erase()
            if Progress._current is self:
                Progress._current = TerminalStream.pause_progress = None

    def _take_line(self) -> None:
        if not self._is_on:
            return
        with self._lock:
            if self._closed.is_set():
                return
            if Progress._current is not None:
                Progress._current._erase()  # noqa: SLF001 - the same class
            Progress._current, TerminalStream.pause_progress = self, self._paused
            if self._thread is None:
                work = self._log if self._file is None else self._draw
                self._thread = threading.Thread(target=work, name="progress", daemon=True)
                self._thread.start()

    def _log(self) -> None:
        while not self._closed.wait(LOG_PERIOD):
            total, done, _ = self._state
            amount = format_size if self._is_bytes else str
            share = f": {amount(done)} of {amount(total)}" if done < total else ""
            with self._lock, suppress(OSError):
                if Progress._current is self:
                    sys.stderr.write(f"dpip: still {self._label}{share}\n")

    def _draw(self) -> None:
        if self._style != "on" and self._closed.wait(DELAY):
            return
        from dpip.cli.terminal import ProgressLine  # noqa: PLC0415 - slow

        assert self._file is not None
        label = self._label[0].upper() + self._label[1:]
        self._line = ProgressLine(self._file, label, is_bytes=self._is_bytes)
        # The work goes on if the terminal is gone.
        with suppress(OSError):
            while True:
                with self._lock:
                    if Progress._current is self:
                        total, done, name = self._state
                        self._line.draw(total, done, hide_secrets(name))
                if self._closed.wait(PERIOD):
                    return

    def _erase(self) -> None:
        if self._line is not None:
            with suppress(OSError):
                self._line.erase()

    @contextmanager
    def _paused(self) -> Iterator[None]:
        with self._lock:
            (Progress._current or self)._erase()  # noqa: SLF001 - the same class
            yield


class Field(NamedTuple):
    """One item of a report such as `dpip status`."""

    title: str
    text: str
    details: Sequence[str] = ()
    """Further lines, such as a hint."""


def lines_of(fields: Iterable[Field]) -> list[str]:
    """Return a line `title: text` for each field, with its details indented below it."""
    lines = []
    for field in fields:
        lines.append(f"{field.title}: {field.text}")
        lines += [f"  {detail}" for detail in field.details]
    return lines


class Table(NamedTuple):
    """A result as people read it. Without `head`, the first column has the titles of the rows."""

    head: Sequence[str]
    rows: Sequence[Sequence[str]]
    styles: Mapping[str, str] = {}
    """The style of the cells with a certain text, such as {"ok": "green"}."""

    @classmethod
    def of_fields(cls, fields: Iterable[Field], styles: Mapping[str, str]) -> Table:
        """Return fields as a table, with their details in the column of their texts."""
        rows = []
        for field in fields:
            rows.append((field.title, field.text))
            rows += [("", detail) for detail in field.details]
        return cls((), rows, styles)

    def lines(self) -> list[str]:
        """Return the rows for a pipe: without a head, and never wrapped."""
        return ["  ".join(row).rstrip() for row in self.rows]


def print_result(
    answer: Any, *lines: str, as_json: bool, table: Table | None = None, is_prose: bool = False
) -> None:
    """Print a result: `answer` as JSON, `table` on a terminal if it has rows, else `lines`.

    With `is_prose`, a terminal gets the lines wrapped between words.
    """
    text = json.dumps(answer) if as_json else "\n".join(lines)
    table = table if table and table.rows else None
    if not as_json and (table or is_prose) and (file := terminal_of(sys.stdout)):
        from dpip.cli import terminal  # noqa: PLC0415 - slow

        if table:
            rows = [list(map(hide_secrets, row)) for row in table.rows]
            terminal.print_table(file, table.head, rows, table.styles)
            return
        text = terminal.wrapped(file, printable_lines(text))
    sys.stdout.write(text + "\n" if text else "")


def print_secret(answer: Any, url: str, *, as_json: bool) -> None:
    """Print a result whose job is to carry a URL with a secret: `answer` as JSON, else the URL."""
    verbatim(sys.stdout).write(f"{json.dumps(answer) if as_json else url}\n")
