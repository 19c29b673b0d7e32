"""`dpip node logs`: print and follow the node's log.

The node rotates its log: `node.log` becomes `node.log.1`, that becomes `node.log.2`, and so on. So
the reader remembers how far it has read each file, whatever its name is now. It recognizes a file
by its inode and its first line, because a new file often gets the inode of a deleted one. It keeps
no file open, since Windows could not rename that.
"""

from __future__ import annotations

import os
import sys
import time
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cli.streams import print_summary
from dpip.home import Home

if TYPE_CHECKING:
    from pathlib import Path

POLL_INTERVAL = 0.2
_SUFFIXES = ("", ".1", ".2", ".3")


def print_log(home: Path, count: int, *, follow: bool) -> int:
    """Print the last `count` lines; with `follow`, also all later ones until Ctrl-C."""
    reader = LogReader(home)
    lines = reader.new_lines(include_unfinished=not follow)
    sys.stdout.writelines(lines[-count:] if count > 0 else [])
    if not lines:
        print_summary(f"Nothing is logged in {reader.path}")
    while follow:
        sys.stdout.flush()
        time.sleep(POLL_INTERVAL)
        sys.stdout.writelines(reader.new_lines())
    return 0


class LogReader:
    """Reads each line of a home's log once."""

    def __init__(self, home: Path) -> None:
        self.path = Home(home).log
        self._offsets: dict[tuple[int, bytes], int] = {}

    def new_lines(self, *, include_unfinished: bool = False) -> list[str]:
        """Return the lines since the last call. Raises UsageError if a file cannot be read."""
        lines: list[bytes] = []
        # Files are renamed in this direction too, so a rotation during the loop hides none.
        for suffix in _SUFFIXES:
            path = self.path.with_name(self.path.name + suffix)
            try:
                lines = self._read(path, include_unfinished).splitlines() + lines
            except FileNotFoundError:
                continue
            except OSError as error:
                raise UsageError(f"cannot read {path}: {error.strerror or error}") from None
        return [f"{line.decode('utf-8', 'replace')}\n" for line in lines]

    def _read(self, path: Path, include_unfinished: bool) -> bytes:
        with path.open("rb") as file:
            first_line = file.readline()
            if not (first_line.endswith(b"\n") or include_unfinished):
                return b""
            identity = os.fstat(file.fileno()).st_ino, first_line
            start = file.seek(self._offsets.get(identity, 0))
            data = file.read()
        if not include_unfinished:
            data = data[: data.rfind(b"\n") + 1]
        self._offsets[identity] = start + len(data)
        return data
