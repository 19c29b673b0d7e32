"""Files that are found by their hash and their URL, and not on a page.

The catalog keeps them under two indexes that have no pages. `PUBLIC_URLS` has the files that
anybody could have downloaded: they come from peers, and are offered to them. `OWNER_URLS` has all
others, which are for the owner of the home alone.

`record_at` makes the record of such a file. For a tool behind the proxy, `files.py` chooses which
of the two indexes gets it.

The hash is a SHA-256 that a command gives, or the digest in a URL of the public index. `key_in_url`
decides when that digest is enough, both for the relay (`files.py`) and for tools that ask the node
without a proxy (`PublicIndexFiles`). That class is for the one public index, pip's default. The
other hosts in the setting `public_hosts` are answered by `public_indexes.py`.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import quote

from dpip.base.handlers.requests import resources
from dpip.base.http.urls import origin
from dpip.cache.files.hits import counting_hits
from dpip.ipfs.archive import SharedArchiveStore, is_sha256
from dpip.simple.names import project_from_filename
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import FileNotFound, UpstreamUnavailable
from dpip.simple.server import FileServer, RequestedFile
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import (
    OWN_INDEX,
    PUBLIC_URLS,
    FileRecord,
)
from dpip.store.catalog.url_contents import storable_url, url_digest

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.core import NodeCore
    from dpip.node.pages import Pages


def record_at(
    url: str, name: str, filename: str, key: str, index_url: str = PUBLIC_URLS
) -> FileRecord:
    """Return the record of a project's file that is found without a page.

    `key` is its SHA-256, the key of its `DigestPath`, or empty if no hash is known.
    """
    # The query may be a token, so it is never stored. The download uses the tool's own URL.
    url, sha256 = storable_url(url), key if is_sha256(key) else None
    key = key or f"url-{url_digest(url)}"
    return FileRecord(key, filename, name, url, sha256, index_url=index_url)


def key_in_url(core: NodeCore, url: str, name: str) -> str | None:
    """Return the key of a project's file at a URL; None if only its page can say.

    It is the SHA-256 if the file is stored. Call `DefaultIndexes.load` before.
    """
    path, public = DigestPath.of(url), core.defaults.public
    if path is None or public is None or origin(url) != origin(f"https://{public.files}"):
        return None
    if project_from_filename(path.filename) != name:
        # It is a metadata file, which has the digest of its wheel in its URL.
        return None
    if not core.defaults.is_public_url(url):
        # The user does not want these files shared, as those without a page would be.
        return None
    if core.index.is_private(name) or core.rules.need_page(name):
        return None
    catalog = core.stored.catalog
    if (sha256 := catalog.sha256_of(path.key)) and catalog.is_stored(sha256):
        # The same bytes may have been uploaded since, and a hash is no permission.
        return None if core.index.private_files.is_private(sha256) else sha256
    # Other homes may have put the file into the bucket, where only its SHA-256 finds it.
    has_bucket = isinstance(core.stored.contents.files, SharedArchiveStore)
    return None if has_bucket else path.key


class PublicIndexFiles:
    """Serves the files of the public index without their page, to plain uv and to other nodes.

    It sends only what everybody may have, so all callers can share it.
    """

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._pages = core.pages
        self._catalog = core.stored.catalog
        self._files = core.files.for_index(self._catalog.for_index(PUBLIC_URLS))

    async def answer(self, http: Request, location: str) -> Response | None:
        """Return the file at a location, such as "host/packages/…"; None to look for its page."""
        core = self._core
        url, filename = f"https://{quote(location)}", location.rpartition("/")[2]
        name = project_from_filename(filename)
        if name is None or DigestPath.of(url) is None or not await self._is_upstream():
            return None
        if (key := key_in_url(core, url, name)) is None:
            return None
        file, is_stored = RequestedFile.of(http, key, filename), is_sha256(key)
        if not is_stored and (file.only_stored or self._is_listed(name, filename)):
            return None
        resources(http).enter_context(self._pages.writes.answering())
        files = self._files.for_file(record_at(url, name, filename, key), core.index.files_of(name))
        server = FileServer(get_page=self._pages.get, files=files, renews_links=False)
        serve = counting_hits(
            core.rules.guard_files(OWN_INDEX, server.answer, by_url=True), core.traffic
        )
        try:
            response = await serve(http, file)
        except (FileNotFound, UpstreamUnavailable):
            # A page may lead to another copy. And if not, the error must be the one that a private
            # name gets, or strangers could tell these from unknown names.
            return None
        # Only now: strangers can make up names faster than their pages are fetched.
        self._pages.writes.fetch_later((OWN_INDEX, name), partial(self._look_up, name, filename))
        return response

    async def _is_upstream(self) -> bool:
        """Return whether upstream is the public index itself, with nothing put in its place."""
        defaults = self._core.defaults
        await defaults.load()
        return defaults.is_public_index(defaults.roots[0]) and not self._core.index.is_composed

    async def _look_up(self, name: str, filename: str) -> None:
        """Fetch the page of a file that has been served, unless a stored one lists it."""
        if not await asyncio.to_thread(self._is_listed, name, filename):
            await self._pages.get(PageRequest(name, Freshness.CONFIRMED))
        await join_with_page(self._pages, name)

    def _is_listed(self, name: str, filename: str) -> bool:
        """Return whether a stored page gives the SHA-256, by which more sources know a file."""
        return bool(self._catalog.files_named(name, filename, listed=False))


async def join_with_page(pages: Pages, name: str) -> None:
    """Let upstream's page of a project know the files that were found without it."""
    await pages.writes.finish(name)
    written = await asyncio.to_thread(pages.upstream.catalog.add_rows_for_stored, name)
    await asyncio.wrap_future(written)
