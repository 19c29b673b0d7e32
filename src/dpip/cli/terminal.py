"""Draws on a terminal, with rich: labels, tables and progress bars.

rich takes longer to import than some commands take to run, so this module is imported only when
there is something to draw. rich would read markup in a `str` and pass escape codes on: all text
reaches it as `Text`, without control characters. It obeys `NO_COLOR` and `TERM=dumb`.
"""

from __future__ import annotations

import re
import textwrap
from typing import TYPE_CHECKING, TextIO

import rich.progress
from rich.console import Console
from rich.spinner import Spinner
from rich.table import Column, Table
from rich.text import Text

from dpip.base.units import format_duration, format_size
from dpip.cli.text import printable, printable_lines

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from rich.console import RenderableType

_LABEL = re.compile(r"(?m)^ *(?:dpip[\w -]*: )?(\w+:)(?= |$)")
_MESSAGE = re.compile(r"(?m)^(?:dpip[\w -]*|error|warning|hint|note): .*(?:\n  .*)*")
"""A message for people, with the indented lines that belong to it."""
_RATE_PERIOD = 5.0
"""Seconds over which a rate is averaged."""
_WIDE = 72
"""Columns from which there is room for the rate and the name."""


class _Console(Console):
    def __init__(self, file: TextIO) -> None:
        super().__init__(file=file, force_terminal=True, markup=False, emoji=False, highlight=False)

    def show_cursor(self, show: bool = True) -> bool:  # noqa: ARG002
        """Never hide the cursor: a command that is killed could not show it again."""
        return False

    def on_broken_pipe(self) -> None:
        """Leave it to `main`, which has an exit code for it."""
        raise BrokenPipeError


def write_labelled(file: TextIO, text: str, styles: Mapping[str, str]) -> None:
    """Write printable text, with styles for the labels that begin its lines."""
    text = _MESSAGE.sub(lambda match: wrapped(file, match[0]), text)
    styled = Text(text)
    for match in _LABEL.finditer(text):
        if style := styles.get(match[1]):
            styled.stylize(style, *match.span(1))
    _Console(file).print(styled, end="", soft_wrap=True)


def wrapped(file: TextIO, message: str) -> str:
    """Break lines between words. A URL or a `command` stays whole, so that it can be copied."""
    lines, width = [], _Console(file).width
    for line in message.split("\n"):
        indent = " " * max(2, len(line) - len(line.lstrip(" ")))
        joined = re.sub("`[^`]*`", lambda match: match[0].replace(" ", "\0"), line)
        lines += textwrap.wrap(
            joined, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
        ) or [""]
    return "\n".join(lines).replace("\0", " ")


def print_table(
    file: TextIO, head: Sequence[str], rows: Sequence[Sequence[str]], styles: Mapping[str, str]
) -> None:
    """Print a table that fits: cells are wrapped, never cut off. See `output.Table`."""
    table = Table(box=None, pad_edge=False, show_header=bool(head), header_style="bold")
    for number in range(len(head or rows[0])):
        title = Text(head[number] if head else "")
        table.add_column(title, overflow="fold", style="" if head or number else "bold")
    for row in rows:
        table.add_row(*(Text(printable_lines(cell), styles.get(cell, "")) for cell in row))
    console = _Console(file)
    for line in console.render_lines(table, pad=False):
        text = Text.assemble(*((part.text, part.style or "") for part in line))
        text.rstrip()
        console.print(text, soft_wrap=True)


class ProgressLine:
    """One line with a spinner, or with a bar once the amount of work is known."""

    def __init__(self, file: TextIO, label: str, *, is_bytes: bool) -> None:
        console = _Console(file)
        # A SpinnerColumn stops when the bar is full, but more work may turn up.
        spinner = Spinner("dots" if console.encoding == "utf-8" else "line", style="cyan")
        self._bars = rich.progress.Progress(
            rich.progress.RenderableColumn(spinner),
            rich.progress.RenderableColumn(
                Text(printable(label), no_wrap=True, overflow="ellipsis"),
                table_column=Column(no_wrap=True),
            ),
            _Bar(20, complete_style="cyan", finished_style="cyan"),
            _Numbers(is_bytes=is_bytes, is_wide=console.width >= _WIDE),
            console=console,
            auto_refresh=False,
            transient=True,
            redirect_stdout=False,
            redirect_stderr=False,
            speed_estimate_period=_RATE_PERIOD,
            disable=console.is_dumb_terminal,
        )
        self._task: rich.progress.TaskID | None = None

    def draw(self, total: int, done: int, name: str) -> None:
        """Draw the line; `total` is 0 while it is unknown."""
        if self._task is None:
            # What was done before the first drawing must not count for the rate.
            self._task = self._bars.add_task("", total=None, completed=done)
        self._bars.update(
            self._task, total=total or None, completed=done, description=printable(name)
        )
        if self._bars.live.is_started:
            self._bars.refresh()
        else:
            self._bars.start()

    def erase(self) -> None:
        """Erase the line, until it is drawn again."""
        if self._bars.live.is_started:
            self._bars.stop()


class _Bar(rich.progress.BarColumn):
    def __call__(self, task: rich.progress.Task) -> RenderableType:
        return super().__call__(task) if task.total else Text()


class _Numbers(rich.progress.ProgressColumn):
    """Such as `1.2 MB/15 MB  3.4 MB/s  4.1 s left  numpy`."""

    def __init__(self, *, is_bytes: bool, is_wide: bool) -> None:
        super().__init__()
        self._is_bytes, self._is_wide = is_bytes, is_wide

    def render(self, task: rich.progress.Task) -> Text:
        """Return the numbers, and the name of what is being worked on."""
        amount = format_size if self._is_bytes else "{:,.0f}".format
        parts = [f"{amount(task.completed)}/{amount(task.total)}"] if task.total else []
        if task.speed and task.speed >= 1 and self._is_wide:
            parts.append(f"{amount(task.speed)}/s")
        if left := task.time_remaining:
            parts.append(f"{format_duration(left).replace('.0 ', ' ')} left")
        text = Text("  ".join(parts), "dim", no_wrap=True, overflow="ellipsis")
        return text.append(f"  {task.description}", "not dim") if self._is_wide else text
