"""Output of the commands: results on standard output, progress on a terminal's standard error."""

from __future__ import annotations

import json
import sys
import time
from typing import Any

PERIOD = 0.1
"""Seconds between two updates."""


class Progress:
    """Shows `label: 12 of 40`; in megabytes if `unit` is "MB".

    `style` is a value of pip's `--progress-bar`: "auto" is for terminals only, and "raw" writes
    lines that programs can read.
    """

    def __init__(
        self, label: str, *, unit: str = "", quiet: bool = False, style: str = "auto"
    ) -> None:
        self._label = label
        self._unit = unit
        self._enabled = not quiet and sys.stderr.isatty() if style == "auto" else style != "off"
        self._is_raw = style == "raw"
        self._next = 0.0
        self._shown = False

    def show(self, total: int, done: int) -> None:
        """Update the line, at most once in `PERIOD`."""
        if not self._enabled or time.monotonic() < self._next:
            return
        self._next = time.monotonic() + PERIOD
        if self._is_raw:
            sys.stderr.write(f"Progress {done} of {total}\n")
            return
        self._shown = True
        sys.stderr.write(f"\r\x1b[K{self._label}: {self._of(done)} of {self._of(total)}")
        sys.stderr.flush()

    def clear(self) -> None:
        """Remove the line."""
        if self._shown:
            sys.stderr.write("\r\x1b[K")
            sys.stderr.flush()
            self._shown = False

    close = clear
    """For `contextlib.closing`."""

    def _of(self, number: int) -> str:
        return f"{number / 1e6:.1f} MB" if self._unit == "MB" else str(number)


def print_result(answer: Any, *lines: str, as_json: bool) -> None:
    """Print a result: `answer` as JSON, or `lines` as text."""
    text = json.dumps(answer) if as_json else "\n".join(lines)
    sys.stdout.write(text + "\n" if text else "")


def printable(text: str) -> str:
    """Replace control characters: files of strangers must not control the terminal."""
    return "".join(letter if letter.isprintable() else "?" for letter in text)
