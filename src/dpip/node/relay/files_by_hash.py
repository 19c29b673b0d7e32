"""The records of files that are found by their hash and their URL, and not on a page.

The catalog keeps them under two indexes that have no pages. `PUBLIC_URLS` has the files that
anybody could have downloaded: they come from peers, and are offered to them. `OWNER_URLS` has all
others, which are for the owner of the home alone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.file_records import OWNER_URLS, PUBLIC_URLS, UNVERIFIED, FileRecord
from dpip.store.catalog.url_contents import storable_url, url_digest

if TYPE_CHECKING:
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.default_indexes import DefaultIndexes
    from dpip.node.relay.tool_request import ToolRequest


class FilesByHash:
    """Decides who may have the file that a tool requests."""

    def __init__(self, defaults: DefaultIndexes, connections: ToolConnections) -> None:
        self._defaults = defaults
        self._connections = connections

    def is_public(self, request: ToolRequest) -> bool:
        """Return whether a request is for a listed host, and has nothing that may be a login.

        That is the URL which the tool has named. Where it redirects to does not matter: a release
        on a public forge is downloaded from a signed URL on another host.
        """
        if self._connections.is_logged_in(request) or not request.is_verified:
            return False
        return self._defaults.is_public_url(request.url)

    def record(self, request: ToolRequest, name: str, sha256: str) -> FileRecord:
        """Return the record of the file at the URL of a request. `sha256` may be empty."""
        # The query may be a token, so it is never stored. The download uses the tool's own URL.
        url = storable_url(request.url)
        if self.is_public(request):
            index_url = PUBLIC_URLS
        else:
            index_url = OWNER_URLS if request.is_verified else OWNER_URLS + UNVERIFIED
        key = sha256 or f"url-{url_digest(url)}"
        return FileRecord(key, request.archive_name, name, url, sha256 or None, index_url=index_url)
