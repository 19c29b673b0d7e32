"""The keys of the catalog's tables `metadata` and `provenance`.

One index of the catalog may have pages from many sources: upstream, routes, followed indexes, or
any URL that a command has named. Each of them can claim the hash of another one's file. So only
what was read from a verified archive is stored under the hash alone. Everything else is stored
under the URL that has sent it, and is found only by a page that names this URL.

Each key begins with the key of its file, so that all rows of a file can be deleted together.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from dpip.store.catalog.file_records import BY_URL, OWN_INDEX

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Sequence

    from dpip.store.catalog.file_records import FileRecord


def of_archive(sha256: str) -> str:
    """Return the key for metadata that was read from a verified archive."""
    return f"{sha256} archive"


def of_url(file: FileRecord) -> str:
    """Return the key for metadata that the URL of a file has sent."""
    # On a page, a query is a signature that changes. Without a page, it may select the file.
    url = file.url if file.index_url in BY_URL else file.url.partition("?")[0]
    return f"{file.key} {_digest(url)}"


def of_provenance(file: FileRecord) -> str:
    """Return the key for the provenance object that the page of a file links to."""
    return f"{file.key} {_digest((file.provenance or '').partition('?')[0])}"


def file_key_in(key: str) -> str:
    """Return the key of the file that a row belongs to."""
    return key.partition(" ")[0]


def belongs_to(file_key: str) -> str:
    """Return an SQL condition for the rows of a file. `file_key` is an SQL expression."""
    # "!" is the character after the space. Unlike LIKE, a range uses the table's index.
    return f"key >= {file_key} AND key < {file_key} || '!'"


def delete_rows(connection: sqlite3.Connection, index_url: str, file_keys: Sequence[str]) -> None:
    """Delete the metadata and the provenance of files."""
    rows = [{"index_url": index_url, "file": key} for key in file_keys]
    of_file = belongs_to(":file")
    connection.executemany(f"DELETE FROM metadata WHERE index_url=:index_url AND {of_file}", rows)
    if index_url == OWN_INDEX:
        connection.executemany(f"DELETE FROM provenance WHERE {of_file}", rows)


def _digest(url: str) -> str:
    return hashlib.sha256(url.encode(errors="surrogatepass")).hexdigest()[:32]
