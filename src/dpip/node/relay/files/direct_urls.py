"""Archives that a command names by their URL, as in `lamp @ https://…`, and not on an index.

With a hash, such a file is found like any other once its URL has sent it, or if the host fails.
Without one, nobody can vouch for it but its host: no page, no peer, and no lock file of an earlier
command. So it is what that very URL has sent last (`store/catalog/url_contents.py`). Each time, the
host is asked whether that has changed; only if it cannot be asked is the stored copy sent as it is.
If the host has deleted it, the rules of `node/index/deleted_files.py` apply: it must have been
pinned or prefetched.

Tools have caches of their own, by URL. What the node has found by a hash must not stay in there
unless the URL is known to have it: a lock file with a wrong hash would change later commands.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.files.model import LastDownload
from dpip.simple.repository import AccessDenied, FileNotFound, NoResponse, UpstreamUnavailable
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.catalog.url_contents import (
    has_had_credentials,
    last_content,
    note_credentials,
    record_at,
)

if TYPE_CHECKING:
    from starlette.responses import Response

    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog


class DirectUrls:
    """Finds the stored copy of a direct URL, and asks the host whether it is still current."""

    def __init__(
        self, index: Index, catalog: Catalog, pages: Pages, connections: ToolConnections
    ) -> None:
        self._index = index
        self._catalog = catalog
        self._pages = pages
        self._connections = connections

    async def usable_copy(self, request: ToolRequest, *, is_public: bool) -> LastDownload | None:
        """Return the copy that answers a request without a hash; None if it takes a download.

        `is_public` says that the URL is in `public_hosts`, and the request has no credentials.

        Raises NotForPackages if the host refuses, so that the tool sees how. Raises FileNotFound
        if the host has deleted the file, and the owner has not chosen to keep it.
        """
        if has_credentials := self._connections.sends_credentials(request):
            note_credentials(self._catalog, request.url)
        last = last_content(self._catalog, request.url, verify_tls=request.verify_tls)
        if last is None:
            return None
        stale = LastDownload(sha256=last.sha256, is_unconfirmed=True)
        if self._connections.is_down(request):
            return stale
        asking = asyncio.create_task(self._is_unchanged(request, last.validators))
        try:
            await self._connections.health(request).wait_for(asking, None)
            if not asking.done():
                return stale
            return LastDownload(sha256=last.sha256) if asking.result() else None
        except (FileNotFound, AccessDenied) as error:
            # A public bucket, such as PyTorch's, answers 403 for what it does not have.
            is_missing = is_public and error.context.get("status") == 403
            if isinstance(error, AccessDenied) and not is_missing:
                raise NotForPackages(error.message) from None
            # Some hosts hide a file behind 404, and tools try without their credentials first.
            if has_had_credentials(self._catalog, request.url) and not has_credentials:
                raise NotForPackages(error.message) from None
            file = record_at(request.url, request.project, request.archive_name, last.sha256)
            await asyncio.to_thread(self._pages.deleted.require_kept, file)
            return LastDownload(sha256=last.sha256, is_deleted=True)
        except DpipError as error:
            is_temporary = isinstance(error, UpstreamUnavailable) and error.retry_after is not None
            if is_temporary or isinstance(error, NoResponse):
                return stale
            raise NotForPackages(error.message) from None
        finally:
            asking.cancel()

    async def _is_unchanged(self, request: ToolRequest, known: Validators) -> bool:
        with self._connections.health(request).noting(is_file=True):
            return await self._connections.client(request).is_unchanged(request.url, known)

    async def limit_caching(
        self, request: ToolRequest, response: Response, *, has_hash_in_url: bool
    ) -> None:
        """Set Cache-Control, so that the tool does not reuse a file that its URL may not have."""
        etag = response.headers.get("etag", "").strip('"')
        sha256 = etag.partition(".")[0]
        response.headers["cache-control"] = "no-cache"
        if etag.startswith("url-"):
            # The file is on its way from the URL. This ETag would also be that of the next one.
            del response.headers["etag"]
        elif etag and not has_hash_in_url and await self._may_be_from_elsewhere(request, sha256):
            # uv installs from its cache without asking, whatever else a response says.
            # https://github.com/astral-sh/uv/blob/main/crates/uv-installer/src/plan.rs
            response.headers["cache-control"] = "no-store"

    async def _may_be_from_elsewhere(self, request: ToolRequest, sha256: str) -> bool:
        last = last_content(self._catalog, request.url, verify_tls=request.verify_tls)
        if last is not None and last.sha256 == sha256:
            return False
        if await asyncio.to_thread(self._is_listed_at_url, request, sha256):
            return False
        if self._catalog.is_stored(sha256):
            return True
        # It is still arriving: from its URL, unless the node has a team or peers.
        has_team = any(source.url for source in self._index.named_sources.values())
        return has_team or await self._pages.has_peers()

    def _is_listed_at_url(self, request: ToolRequest, sha256: str) -> bool:
        """Return whether one of the command's indexes has this file at the requested URL."""
        indexes = {OWN_INDEX, *request.context.indexes, *request.context.read_from}
        return any(
            request.is_for(file.url)
            for index in indexes
            for file in self._catalog.for_index(index).files_with_hash(sha256)
        )
