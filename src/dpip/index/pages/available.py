"""Project pages while their index does not answer: only files that can be served.

Installers take the newest release on a page, and fail if its file cannot be downloaded. So a page
that is served during an outage, or by an offline node, lists the files that are stored here or at
peers. It has an ETag of its own, and clients must ask for it again each time.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.index.pages.page_cache import PageCache
from dpip.simple.json_codec import decode_project
from dpip.simple.model import version_in, versions_of
from dpip.simple.render import encode_page
from dpip.store.catalog.file_records import to_records

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Set

    from dpip.simple.model import File, Project
    from dpip.simple.repository import StoredPage
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    PeerFiles = Callable[[FileRecord], Awaitable[Set[str]]]

SHARED_FOR = 2.0
"""Seconds for which a page is reused: files may arrive at any time."""


class AvailableFiles:
    """Selects the files of pages that can be served without the index.

    `peers` returns the hashes of files that peers have stored, those of the project of a file that
    is missing here. `now` returns seconds since the epoch.
    """

    def __init__(
        self, catalog: Catalog, now: Callable[[], float], peers: PeerFiles | None = None
    ) -> None:
        self._catalog = catalog
        self._now = now
        self._peers = peers
        self._cache = PageCache()

    async def select(self, page: StoredPage) -> StoredPage:
        """Return a page with the files that can be served, as stale.

        If there are none, the releases with stored metadata stay, which is enough to lock them for
        other platforms. Without these, all stay: the error for the file tells the user what is
        wrong, while an empty page says that there is no such release.
        """
        selected = self._cache.get_fresh(page.name, self._now())
        if selected is None or (selected.complete or selected).etag != page.etag:
            project = await asyncio.to_thread(decode_project, page.json)
            files = {_key(file): file for file in project.files}
            keys = await asyncio.to_thread(self._catalog.stored_keys, files)
            if self._peers is not None and (missing := [key for key in files if key not in keys]):
                # The first, because peers with an older page know it too.
                [record] = to_records(replace(project, files=(files[missing[0]],)))
                keys |= await self._peers(record)
            if keys.isdisjoint(files):
                keys = await asyncio.to_thread(self._with_metadata, files)
            selected = page
            if 0 < len(keys & files.keys()) < len(files):
                selected = await asyncio.to_thread(_with_files, project, keys)
                selected.complete = page
            self._cache.put(selected, self._now(), SHARED_FOR)
        return replace(selected, stale=True)

    def _with_metadata(self, files: dict[str, File]) -> set[str]:
        """Return the keys of all files of releases for which metadata is stored."""
        versions = {version_in(files[key].filename) for key in files if self._catalog.metadata(key)}
        return {key for key, file in files.items() if version_in(file.filename) in versions}


async def stored_files(page: StoredPage, catalog: Catalog) -> StoredPage | None:
    """Return a page with the files that are stored, else with those whose metadata is; or None."""
    project = await asyncio.to_thread(decode_project, page.json)
    listed = list(map(_key, project.files))
    keys = await asyncio.to_thread(
        lambda: catalog.stored_keys(listed) or set(filter(catalog.metadata, listed))
    )
    if not keys:
        return None
    return replace(await asyncio.to_thread(_with_files, project, keys), stale=True)


def _key(file: File) -> str:
    """Return the key in the URL of a file on a rendered page."""
    return file.url.rsplit("/", 2)[-2]


def _with_files(project: Project, keys: Set[str]) -> StoredPage:
    files = tuple(file for file in project.files if _key(file) in keys)
    return encode_page(replace(project, files=files, versions=versions_of(files)))
