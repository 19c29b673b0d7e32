"""Replacing a SQLite database that other processes are reading."""

from __future__ import annotations

import sqlite3
import sys
from contextlib import closing
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def replace_database(source: Path, target: Path) -> None:
    """Give `target` the content of `source`, atomically; `source` may be gone afterwards.

    Raises OSError and sqlite3.Error.
    """
    try:
        source.replace(target)
    except PermissionError:
        if sys.platform == "win32":
            # SQLite lets nobody rename its open files there. This is one transaction instead.
            with closing(sqlite3.connect(source)) as new, closing(sqlite3.connect(target)) as old:
                new.backup(old)
        else:
            raise
