"""Reads the log of a home's node, which the node rotates (`node/monitoring/`)."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.home import Home

if TYPE_CHECKING:
    from pathlib import Path


class LogReader:
    """Reads whole lines. It keeps no file open, since Windows could not rename that.

    Its methods raise UsageError if the log exists but cannot be read.
    """

    def __init__(self, home: Path) -> None:
        self.path = Home(home).log
        self._rotated = self.path.with_name(f"{self.path.name}.1")
        self._inode, self._offset = 0, 0

    def last_lines(self, count: int) -> list[str]:
        """Return the last lines, also from before the latest rotation."""
        lines = self.new_lines()
        if len(lines) < count:
            lines = _lines(self._read(self._rotated)[2]) + lines
        return lines[-count:] if count > 0 else []

    def new_lines(self) -> list[str]:
        """Return the lines that were written since the last call."""
        inode, start, data = self._read(self.path)
        if not inode:
            return []
        rest = b""
        if self._inode and inode != self._inode:
            previous, _, found = self._read(self._rotated)
            rest = found if previous == self._inode else b""
        self._inode, self._offset = inode, start + len(data)
        return _lines(rest + data)

    def _read(self, path: Path) -> tuple[int, int, bytes]:
        """Return a file's inode (0 if it is missing), where its unread lines start, and those."""
        try:
            with path.open("rb") as file:
                found = os.fstat(file.fileno())
                is_known = (found.st_ino or 1) == self._inode and found.st_size >= self._offset
                start = file.seek(self._offset if is_known else 0)
                data = file.read()
        except FileNotFoundError:
            return 0, 0, b""
        except OSError as error:
            raise UsageError(f"cannot read {path}: {error.strerror or error}") from None
        return found.st_ino or 1, start, data[: data.rfind(b"\n") + 1]


def _lines(data: bytes) -> list[str]:
    return [f"{line.decode('utf-8', 'replace')}\n" for line in data.splitlines()]
