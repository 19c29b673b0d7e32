"""Recovery of the KOI state: damaged files are renamed before they are opened, so the node starts.

Peers send lost events again. A lost key cannot be restored: the node gets a new identity.
"""

from __future__ import annotations

import json
import logging
import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING

from dpip.base.system.databases import is_damage, rename_damaged
from dpip.store.checks.problems import is_key_lost
from koinode import RID, KoiError, KoiNetNode
from koinode.cache import FILE_NAME

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.peers.events.database import PeerDatabase
    from koinode import Cache

log = logging.getLogger(__name__)
FULL_CHECK_SIZE = 64 * 2**20
"""Size up to which a database is checked completely; of larger ones only the schema is read."""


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


def recover_events(database: PeerDatabase, cache: Cache, epoch: int) -> None:
    """Publish everything again if the database with this node's events was lost."""
    if database.cursor(epoch) and cache.store.row("SELECT 1 FROM bundle LIMIT 1") is None:
        database.set_cursor(epoch, 0)


def recover_identity(directory: Path, cache: Cache) -> str | None:
    """Rename an unreadable identity file or key, so that a new one is created.

    Returns None unless the key is lost. Then it returns the ID of that key, or "" if it is unknown.
    """
    identity, key = directory / "identity.json", directory / "identity.pem"
    rid = _rid_in(identity)
    if rid is None and identity.exists():
        log.warning(
            "%s is damaged; it is restored from the key", identity, extra={"fault": "damaged-state"}
        )
        rename_damaged(identity)
    is_used = key.exists() if rid is None else rid.names_key
    if is_used and is_key_lost(key):
        log.warning(
            "%s is missing or damaged: this node gets a new identity without trust",
            key,
            extra={"fault": "damaged-state"},
        )
        rename_damaged(identity)
        rename_damaged(key)
        if rid is not None:
            cache.delete(rid)
        return "" if rid is None else str(rid).rpartition("+")[2]
    return None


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
            row = connection.execute(query).fetchone()
    except sqlite3.Error as error:
        return is_damage(error)
    return row not in {None, ("ok",)}
