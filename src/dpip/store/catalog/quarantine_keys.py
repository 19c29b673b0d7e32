"""How the indexes and files of the catalog are named in a quarantine."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.store.catalog.url_contents import storable_url, url_digest
from dpip.store.quarantine import QuarantinedFile

if TYPE_CHECKING:
    from dpip.store.catalog.file_records import FileRecord


def source_key(index_url: str, source: str) -> str:
    """Return `Quarantine.source` for an index of the catalog, and a source of the routing table."""
    return index_url or index_root(source) or source


def location_digest(url: str) -> str:
    """Return `QuarantinedFile.url_digest`. It ignores the query, which may be a signature."""
    try:
        return url and url_digest(storable_url(url.partition("?")[0]))
    except ValueError:
        return ""


def quarantined_file(file: FileRecord) -> QuarantinedFile:
    """Return a file of the catalog as a quarantine keeps it."""
    return QuarantinedFile(file.filename, file.sha256 or "", location_digest(file.url))
