"""Database of the peer network: the progress of importing and publishing news.

A project is marked as pending before its news leaves the queue of the KOI node, and unmarked after
the catalog has the page. So an interrupted import is repeated.
"""

from __future__ import annotations

import json
import logging
import sqlite3
import threading
from contextlib import closing
from typing import TYPE_CHECKING, Any

from dpip.ipfs.database import DatabaseFormat, is_damage, rename_damaged
from dpip.mirror.catalog.database import handle_sqlite_error, open_database
from dpip.peers.news.rids import project_of
from koinode import RID, KoiError, KoiNetNode
from koinode.cache import FILE_NAME
from koinode.signing import PrivateKey

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.mirror.state import State
    from koinode import Cache


_DDL = """
CREATE TABLE IF NOT EXISTS pending (name TEXT PRIMARY KEY, stamp INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS applied (name TEXT PRIMARY KEY, etag TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
DROP TABLE IF EXISTS guarded; DROP TABLE IF EXISTS dropped; DROP TABLE IF EXISTS orders;
"""
FORMAT = DatabaseFormat(2, lambda _, __: _DDL, ("pending", "applied", "meta"))
"""Version 1 had more tables, which `dpip.mirror.upgrade` has copied before this one is opened."""
_CURSOR = "cursor"


class PeerDatabase:
    """The open database, which only the node uses; a damaged one is replaced. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._connection, _ = open_database(path, FORMAT, synchronous="NORMAL")

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            self._connection.close()

    def cursor(self, epoch: int) -> int:
        """Return the last published change of the catalog with this epoch, 0 if there is none."""
        row = self._one("SELECT value FROM meta WHERE key=?", _CURSOR)
        known, _, seq = (row[0] if row else "").partition(":")
        return int(seq) if known == str(epoch) else 0

    def set_cursor(self, epoch: int, seq: int) -> None:
        """Store the last published change of the catalog."""
        self._run("REPLACE INTO meta VALUES (?,?)", _CURSOR, f"{epoch}:{seq}")

    def get_value(self, key: str) -> str:
        """Return a stored value, or an empty string."""
        row = self._one("SELECT value FROM meta WHERE key=?", f"recorded {key}")
        return row[0] if row else ""

    def set_value(self, key: str, value: str) -> None:
        """Store a value under a key."""
        self._run("REPLACE INTO meta VALUES (?,?)", f"recorded {key}", value)

    def add_pending(self, name: str) -> None:
        """Mark a project as having news to import."""
        self._run(
            "INSERT INTO pending VALUES (?,1) ON CONFLICT (name) DO UPDATE SET stamp=stamp+1", name
        )

    def pending(self) -> list[tuple[str, int]]:
        """Return (name, stamp) of projects with news; each news increases the stamp."""
        return self._all("SELECT name, stamp FROM pending ORDER BY name LIMIT 500")

    def remove_pending(self, name: str, stamp: int) -> None:
        """Unmark a project, unless there was more news since `stamp`."""
        self._run("DELETE FROM pending WHERE name=? AND stamp=?", name, stamp)

    def applied_etag(self, name: str) -> str | None:
        """Return the ETag of the last page that was imported from a peer."""
        row = self._one("SELECT etag FROM applied WHERE name=?", name)
        return row[0] if row else None

    def set_applied_etag(self, name: str, etag: str) -> None:
        """Store the ETag of a page imported from a peer, so that it is not published as our own."""
        self._run("REPLACE INTO applied VALUES (?,?)", name, etag)

    def _one(self, query: str, *values: Any) -> Any:
        rows = self._all(query, *values)
        return rows[0] if rows else None

    def _all(self, query: str, *values: Any) -> list[Any]:
        try:
            with self._lock:
                return self._connection.execute(query, values).fetchall()
        except sqlite3.Error as error:
            raise handle_sqlite_error(error, self._path) from None

    def _run(self, statement: str, *values: Any) -> None:
        try:
            with self._lock:
                self._connection.execute(statement, values)
        except sqlite3.Error as error:
            raise handle_sqlite_error(error, self._path) from None


# Recovery: damaged files of the KOI state are renamed before they are opened, so that the node can
# start. Peers send lost news again. A lost key cannot be restored: the node gets a new identity.


log = logging.getLogger(__name__)
FULL_CHECK_SIZE = 64 * 2**20
"""Size up to which a database is checked completely; of larger ones only the schema is read."""
_PRIVATE = """
SELECT rid, source FROM bundle
WHERE type='orn:pypi.project' AND source<>'' AND json_extract(CAST(contents AS TEXT), '$.private')
"""


def recover_state(directory: Path) -> None:
    """Rename the database of a node if it is damaged."""
    database = directory / FILE_NAME
    if database.exists() and _is_damaged(database):
        log.warning(
            "%s is damaged; it is now %s",
            database,
            rename_damaged(database),
            extra={"fault": "damaged-state"},
        )


def recover_peer_names(state: State, directory: Path) -> None:
    """Restore the names that are private to other nodes from their news in a KOI directory."""
    path = directory.resolve() / FILE_NAME
    try:
        with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as connection:
            rows = connection.execute(_PRIVATE).fetchall()
    except sqlite3.Error:
        return
    for rid, source in rows:
        name, owner = project_of(RID.from_string(rid)), RID.from_string(source)
        if name is not None and isinstance(owner, KoiNetNode):
            state.add_peer_name(name, owner.id)


def recover_news(database: PeerDatabase, cache: Cache, epoch: int) -> None:
    """Publish everything again if the database with this node's news was lost."""
    if database.cursor(epoch) and cache.store.row("SELECT 1 FROM bundle LIMIT 1") is None:
        database.set_cursor(epoch, 0)


def recover_identity(directory: Path, cache: Cache) -> None:
    """Rename an unreadable identity file or key, so that a new one is created."""
    identity, key = directory / "identity.json", directory / "identity.pem"
    rid = _rid_in(identity)
    if rid is None and identity.exists():
        log.warning(
            "%s is damaged; it is restored from the key", identity, extra={"fault": "damaged-state"}
        )
        rename_damaged(identity)
    is_used = key.exists() if rid is None else rid.names_key
    if is_used and _is_lost(key):
        log.warning(
            "%s is missing or damaged: this node gets a new identity without trust",
            key,
            extra={"fault": "damaged-state"},
        )
        rename_damaged(identity)
        rename_damaged(key)
        if rid is not None:
            cache.delete(rid)


def _rid_in(identity: Path) -> KoiNetNode | None:
    try:
        rid = RID.from_string(json.loads(identity.read_bytes())["rid"])
    except (KoiError, LookupError, OSError, TypeError, ValueError):
        return None
    return rid if isinstance(rid, KoiNetNode) else None


def _is_damaged(database: Path) -> bool:
    is_small = database.stat().st_size < FULL_CHECK_SIZE
    query = "PRAGMA quick_check(1)" if is_small else "SELECT 'ok' FROM sqlite_master"
    try:
        with closing(sqlite3.connect(database)) as connection:
            found = connection.execute(query).fetchone()
    except sqlite3.Error as error:
        return is_damage(error)
    return found not in {None, ("ok",)}


def _is_lost(key: Path) -> bool:
    """Return whether a key is missing or damaged, whatever its password."""
    try:
        if b"ENCRYPTED" not in key.read_bytes():
            PrivateKey.load(key)
    except (FileNotFoundError, KoiError):
        return True
    except OSError:
        return False  # not readable for this user
    return False
