"""Standard output and error. All text passes `SafeStream`, which hides the secrets of URLs.

Commands write plain text, and much of it comes from strangers: names of files, errors of servers,
reasons for blocks. So on a terminal it also passes `TerminalStream`, which replaces control
characters, takes a progress bar out of the way, and colours labels such as `error:`. Only
`terminal.py` writes past it.

Every command imports this module, so it imports nothing until there is something to colour.
"""

from __future__ import annotations

import os
import sys

from dpip.cli.text import printable_lines

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from contextlib import AbstractContextManager
    from typing import Any, ClassVar, TextIO

LABELS = {
    **dict.fromkeys(("error:", "blocked:", "failing:", "incomplete:"), "bold red"),
    **dict.fromkeys(("warning:", "missing:"), "bold yellow"),
    **dict.fromkeys(("hint:", "note:"), "bold cyan"),
}
"""The style of a word at the start of a line."""


class SafeStream:
    """A text stream that hides the secrets of URLs (`base/secrets/`). See `verbatim`."""

    def __init__(self, inner: Any) -> None:
        self.inner = inner

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def write(self, text: str) -> int:
        """Write text, in which each URL has to be whole; returns its length."""
        if "/" in text or "?" in text:
            from dpip.base.secrets.url_secrets import hide_secrets  # noqa: PLC0415 - `re` is slow

            self.inner.write(hide_secrets(text))
        else:
            self.inner.write(text)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Write several strings."""
        self.write("".join(lines))


def hiding_secrets(stream: Any) -> Any:
    """Return a `SafeStream` for a standard stream, unless the process has none."""
    return stream and SafeStream(verbatim(stream))


def verbatim(stream: TextIO) -> TextIO:
    """Return a standard stream that keeps URLs whole.

    This is for output whose job is to carry a working URL, such as a lock file or an invitation,
    and for that of the user's own tool.
    """
    return stream.inner if isinstance(stream, SafeStream) else stream


class TerminalStream:
    """A text stream to a terminal, through which no escape code passes. Bytes (`buffer`) do."""

    pause_progress: ClassVar[Callable[[], AbstractContextManager[None]] | None] = None
    """While progress is shown, a function for a context in which its line is erased."""

    def __init__(self, raw: TextIO) -> None:
        self.raw = raw

    def __getattr__(self, name: str) -> Any:
        return getattr(self.raw, name)

    def write(self, text: str) -> int:
        """Write text; returns its length."""
        if (pause := TerminalStream.pause_progress) is None:
            self._write(text)
        else:
            with pause():
                self._write(text)
                self.raw.flush()
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Write several strings."""
        self.write("".join(lines))

    def _write(self, text: str) -> None:
        text = printable_lines(text)
        if any(label in text for label in LABELS) or self._needs_wrapping(text):
            from dpip.cli import terminal  # noqa: PLC0415 - slow

            terminal.write_labelled(self.raw, text, LABELS)
        else:
            self.raw.write(text)

    def _needs_wrapping(self, text: str) -> bool:
        """Return whether a line of dpip's is too long. Most fit, and need not wait for rich."""
        lines = [line for line in text.split("\n") if line.startswith("dpip: ")]
        try:
            return any(
                len(line) > os.get_terminal_size(self.raw.fileno()).columns for line in lines
            )
        except (OSError, ValueError):
            return True


def guarded(stream: Any) -> Any:
    """Return a `TerminalStream` for a standard stream that is a terminal, else the stream."""
    return TerminalStream(stream) if stream is not None and stream.isatty() else stream


def terminal_of(stream: TextIO) -> TextIO | None:
    """Return the terminal behind a standard stream, or None if it is not one."""
    stream = verbatim(stream)
    return stream.raw if isinstance(stream, TerminalStream) else None


def print_summary(line: str) -> None:
    """Say what a command has done, to a person at a terminal. Scripts have the exit code."""
    if terminal_of(sys.stderr):
        sys.stdout.flush()
        sys.stderr.write(f"{line}\n")
