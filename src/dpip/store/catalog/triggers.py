"""The table of totals, and the triggers that keep it up to date. `totals.py` reads it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import sqlite3

_TRIGGERS = """
CREATE TRIGGER IF NOT EXISTS page_came AFTER INSERT ON pages BEGIN
  UPDATE totals SET value=value+1 WHERE key='pages';
END;
CREATE TRIGGER IF NOT EXISTS page_went AFTER DELETE ON pages BEGIN
  UPDATE totals SET value=value-1 WHERE key='pages';
END;
CREATE TRIGGER IF NOT EXISTS archive_came AFTER INSERT ON archives BEGIN
  UPDATE totals SET value=value+1 WHERE key='archives';
  UPDATE totals SET value=value+new.size WHERE key='archive_bytes';
END;
CREATE TRIGGER IF NOT EXISTS archive_went AFTER DELETE ON archives BEGIN
  UPDATE totals SET value=value-1 WHERE key='archives';
  UPDATE totals SET value=value-old.size WHERE key='archive_bytes';
END;
"""
COUNT = """
REPLACE INTO totals SELECT 'pages', count(*) FROM pages;
REPLACE INTO totals SELECT 'archives', count(*) FROM archives;
REPLACE INTO totals SELECT 'archive_bytes', coalesce(sum(size), 0) FROM archives;
"""
DDL = f"""
CREATE TABLE IF NOT EXISTS totals (key TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
{COUNT}
{_TRIGGERS}
"""
"""Creates the table and the triggers, and counts the existing rows."""


def enable_triggers(connection: sqlite3.Connection) -> None:
    """Make REPLACE fire the delete triggers on this connection; SQLite does not by default."""
    connection.execute("PRAGMA recursive_triggers=ON")
