"""Who has sent a page, if not its index, and how all that they have said is forgotten.

The team server and trusted peers may tell this node what an index lists, and peers that
it has deleted a project. That is a claim, and holds only as long as the trust in whoever made it.
So their name is stored with the page, and with the rows of the files that it lists. The index
itself has the empty name.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.store.catalog import metadata_keys

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterator
    from concurrent.futures import Future

    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)

TEAM_SENDER = "team:"
PEER_SENDER = "peer:"
"""The key hash of a node follows these two."""


def joint_sender(*senders: str) -> str:
    """Return the name for a page that several have contributed to. It needs the trust in all."""
    return " ".join(sorted({name for sender in senders for name in sender.split()}))


def forget_senders(catalog: Catalog, is_trusted: Callable[[str], bool]) -> Future[None]:
    """Delete the pages of all senders that are no longer trusted, and what was learnt from them.

    Stored archives stay. They are known by their hash, which the index's own page has too. Only
    the node's own index takes pages from others, so `catalog` is that one.

    A quarantine stays in `state.db`. If it is forged, the index's next page of the project ends it.
    """

    def counts(sender: str) -> bool:
        return all(map(is_trusted, sender.split()))

    def write(connection: sqlite3.Connection) -> None:
        senders = {*_senders(connection, "projects"), *_senders(connection, "files")}
        for sender in senders:
            if not counts(sender):
                _forget(catalog, connection, sender)

    catalog.forget_unsaved(counts)
    written = catalog.write(write)
    written.add_done_callback(_log_failure)
    return written


def _log_failure(written: Future[None]) -> None:
    # A node starts even on a full disk, and tries again at its next start.
    if not written.cancelled() and (error := written.exception()) is not None:
        log.warning("cannot delete the pages of senders that are no longer trusted: %s", error)


def _senders(connection: sqlite3.Connection, table: str) -> Iterator[str]:
    # One step in an index for each sender. DISTINCT would read a row for each project.
    query = f"SELECT min(sender) FROM {table} WHERE sender!='' AND sender>?"
    sender = ""
    while sender := connection.execute(query, (sender,)).fetchone()[0]:
        yield sender


def _forget(catalog: Catalog, connection: sqlite3.Connection, sender: str) -> None:
    # SQLite uses the partial index only if a query repeats its condition, `sender!=''`.
    of_sender = "WHERE sender!='' AND sender=?"
    pages = connection.execute(f"SELECT name FROM projects {of_sender}", (sender,)).fetchall()
    for (name,) in pages:
        catalog.delete_page(connection, name)
    files = f"SELECT index_url, project, filename, key FROM files {of_sender}"
    connection.execute(
        f"DELETE FROM tombstones WHERE (index_url, project, filename, key) IN ({files})", (sender,)
    )
    for index_url, _, _, key in connection.execute(files, (sender,)).fetchall():
        metadata_keys.delete_rows(connection, index_url, [key])
    connection.execute(f"DELETE FROM files {of_sender}", (sender,))
