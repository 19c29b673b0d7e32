"""Takes the queries, which may be tokens, out of the links in the copy of a catalog."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.secrets.url_secrets import bare_url
from dpip.store.catalog.file_records import BY_URL
from dpip.store.catalog.page_values import encode_value, project_in

if TYPE_CHECKING:
    import sqlite3

    from dpip.simple.model import File

_EXPIRE = """
UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL WHERE index_url=? AND name=?
"""
# The files without a page have only a hash in the place of their query.
_OF_FILES = f"""
UPDATE files SET url=bare_url(url), provenance=bare_url(provenance),
  downloaded_from=bare_url(downloaded_from)
WHERE index_url NOT IN ({",".join("?" * len(BY_URL))})
"""


def remove_queries(database: sqlite3.Connection) -> None:
    """Rewrite the links. Their pages still serve in an outage, and are else fetched again."""
    for (number,) in database.execute("SELECT id FROM pages").fetchall():
        query = "SELECT index_url, name, value FROM pages WHERE id=?"
        index_url, name, value = database.execute(query, (number,)).fetchone()
        if (page := project_in(value, name)) is None:
            continue
        if (files := tuple(map(_without_queries, page.files))) != tuple(page.files):
            value = encode_value(replace(page, files=files))
            database.execute("UPDATE pages SET value=? WHERE id=?", (value, number))
            database.execute(_EXPIRE, (index_url, name))
    database.create_function("bare_url", 1, _bare)
    database.execute(_OF_FILES, BY_URL)
    database.execute("UPDATE projects SET location=bare_url(location) WHERE location!=''")
    database.commit()


def _without_queries(file: File) -> File:
    return structs.replace(file, url=bare_url(file.url), provenance=_bare(file.provenance))


def _bare(url: str | None) -> str | None:
    return url and bare_url(url)
