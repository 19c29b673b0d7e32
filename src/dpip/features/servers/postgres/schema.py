"""The tables in PostgreSQL: those of `state/schema.py`, and the record of their changes."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.store.state.schema import FORMAT, SQL_BY_FORMAT
from dpip.store.state.tables import OnServers, on_servers

if TYPE_CHECKING:
    from dpip.store.state.sql import SqlConnection

CACHED_TABLES = on_servers(OnServers.CACHED)
"""The tables that each server has in its `state.db` too."""

_TRANSLATION = {
    "BLOB": "BYTEA",
    "INTEGER": "BIGINT",
    "REAL": "DOUBLE PRECISION",
    "WITHOUT ROWID": "",
    "user": '"user"',
}
"""SQLite's words that PostgreSQL lacks, or by which it means something else."""

# The trigger takes the lock too, so that a change by hand with psql also reaches the servers.
# `dpip_copied_from` has a row if the database was filled from a server's cache of an earlier one.
# `change_id` has no hyphens, which separate the parts of a marker's name (`markers.py`). Older
# databases make it with MD5, which FIPS mode refuses.
_BOOKKEEPING = """
CREATE TABLE dpip_team (
  database_id TEXT PRIMARY KEY, team_id TEXT NOT NULL, created DOUBLE PRECISION NOT NULL,
  format BIGINT NOT NULL, bucket TEXT NOT NULL
);
CREATE TABLE dpip_changes (
  change_number BIGSERIAL PRIMARY KEY,
  change_id TEXT NOT NULL DEFAULT replace(gen_random_uuid()::text, '-', ''),
  table_name TEXT NOT NULL, is_deletion BOOLEAN NOT NULL
);
CREATE TABLE dpip_copied_from (database_id TEXT PRIMARY KEY, change_number BIGINT NOT NULL);
CREATE FUNCTION dpip_note_change() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  number BIGINT;
BEGIN
  PERFORM 1 FROM dpip_team FOR UPDATE;
  INSERT INTO dpip_changes (table_name, is_deletion) VALUES (TG_TABLE_NAME, TG_OP = 'DELETE')
    RETURNING change_number INTO number;
  IF TG_OP = 'DELETE' THEN
    RETURN OLD;
  END IF;
  NEW.change_number = number;
  RETURN NEW;
END $$;
"""
_NUMBERED = """
ALTER TABLE {table} ADD COLUMN change_number BIGINT;
CREATE INDEX ON {table} (change_number);
CREATE TRIGGER note_change BEFORE INSERT OR UPDATE OR DELETE ON {table}
  FOR EACH ROW EXECUTE FUNCTION dpip_note_change();
"""


def create(database: SqlConnection) -> None:
    """Create all tables in an empty database. The caller adds the row of `dpip_team`."""
    database.execute(_BOOKKEEPING)
    upgrade(database, 0)


def upgrade(database: SqlConnection, from_format: int) -> None:
    """Run the migrations after a format."""
    script = "".join(sql for number, sql in SQL_BY_FORMAT.items() if number > from_format)
    script = re.sub(rf"\b({'|'.join(_TRANSLATION)})\b", lambda word: _TRANSLATION[word[0]], script)
    for statement in filter(str.strip, script.split(";")):
        if set(re.findall(r"\w+", statement)).isdisjoint(on_servers(OnServers.LOCAL)):
            database.execute(statement)
        created = re.search(r"CREATE TABLE (\w+)", statement)
        if created and created[1] in CACHED_TABLES:
            database.execute(_NUMBERED.format(table=created[1]))
    database.execute("UPDATE dpip_team SET format=?", (FORMAT.version,))
