"""What `Step.REVOKE` can be about: a token, a trust rule, or a person who has signed in.

A restore brings back all three in the same way, so the code that deals with one asks here. Each
function works in a transaction of its caller.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.store.state.sql import SqlConnection

PERSON_PREFIX = "person-"
"""The ID of a removal is this, a hash of the person's issuer and subject, "-" and a random part."""
PERSON_NOTES = "person"
"""The kind of the notes that have a person's name, by that hash."""
_TABLES = {"tokens": "the token", "trust_rules": "the trust rule"}


def find(database: SqlConnection, revoked_id: str) -> tuple[str, str] | None:
    """Return the kind and the name of what has an ID, as in ("the token", "ci"); or None."""
    if revoked_id.startswith(PERSON_PREFIX):
        # Even somebody whom this state has never seen could sign in again.
        query = "SELECT body FROM notes WHERE kind=? AND subject=?"
        row = database.execute(query, (PERSON_NOTES, revoked_id.split("-")[1])).fetchone()
        return "the access of", json.loads(row[0])["name"] if row else "a person"
    for table, kind in _TABLES.items():
        query = f"SELECT name FROM {table} WHERE id=?"
        if row := database.execute(query, (revoked_id,)).fetchone():
            return kind, row[0]
    return None


def delete(database: SqlConnection, revoked_id: str) -> None:
    """Delete a token or a trust rule. For a person, the entry in the log is all that it takes."""
    for table in _TABLES:
        database.execute(f"DELETE FROM {table} WHERE id=?", (revoked_id,))
