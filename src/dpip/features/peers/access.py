"""What peers may have: unblocked content by hash, and nothing that is private."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.exits import Recipient
from dpip.ipfs.errors import IpfsError
from dpip.store.archives.content_store import rebuild_archive
from dpip.store.catalog.digest_paths import DIGEST_KEY
from dpip.store.catalog.file_records import OWN_INDEX, PUBLIC_URLS

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.archives import StoredArchive
    from dpip.ipfs import CID
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.stores import Stores

    KnowsKey = Callable[[str], bool]
    """Returns whether the caller has proven that it knows the whole key of a file."""


class PeerAccess:
    """Decides what peers are asked for, and finds what they may have by the start of its hash.

    Two kinds of file are shared: those on upstream's pages, and those at public URLs.
    """

    def __init__(
        self, stored: Stores, index: Index, defaults: DefaultIndexes, rules: ReleaseRules
    ) -> None:
        self._stored = stored
        self._index = index
        self._defaults = defaults
        self._rules = rules

    def is_public(self, record: FileRecord) -> bool:
        """Return whether peers may know of a file."""
        # They may know the files of a confidential upstream, which they can fetch themselves.
        return self._index.refusal(Recipient.CARRIER, record.key, record.project) is None

    async def shares_file(self, key: str, filename: str) -> bool:
        """Return whether a peer may have a stored or listed file."""
        try:
            for url in (OWN_INDEX, PUBLIC_URLS):
                record = self._stored.catalog.for_index(url).file(key, filename)
                if record is not None and await self.shares(record):
                    return True
        except DpipError:
            return False
        return False

    async def shares(self, record: FileRecord) -> bool:
        """Return whether a peer may have the file of a record, which may be arriving."""
        try:
            has_hash = record.key == record.sha256 or record.is_known_by_digest
            by_url = record.index_url == PUBLIC_URLS
            asked = Recipient.STRANGER, record.key, record.project
            if not has_hash or self._index.refusal(*asked, by_url=by_url) is not None:
                return False
            if by_url:
                # The host may have been taken off the list since.
                await self._defaults.load()
                if not self._defaults.is_public_url(record.url):
                    return False
            await self._rules.check_file(record.key, record.filename)
        except DpipError:
            return False
        return True

    async def listed_files(self, project: str) -> tuple[dict[str, str], set[str]]:
        """Return the names of the files of a project by their key, and the keys of stored ones."""
        catalog = self._stored.catalog
        files = await asyncio.to_thread(catalog.files, project)
        names = {file.key: file.filename for file in files}
        return names, await asyncio.to_thread(catalog.stored_keys, names)

    async def find(self, prefix: str, knows: KnowsKey) -> tuple[str, int] | None:
        """Return SHA-256 and size of a shared archive, by that hash or by its `DigestPath`."""
        catalog = self._stored.catalog
        hashes = [one.sha256 for one in catalog.archives_with_prefix(prefix) if knows(one.sha256)]
        for key, sha256 in catalog.digest_paths_with_prefix(prefix).items():
            if knows(key.removeprefix(DIGEST_KEY)):
                hashes.append(sha256)
        for archive in filter(None, map(catalog.archive, hashes)):
            if await self.shares_file(archive.sha256, archive.filename):
                return archive.sha256, archive.size
        return None

    async def metadata(self, prefix: str, knows: KnowsKey) -> bytes:
        """Return the metadata file of a shared wheel; nothing unless the catalog has it.

        No archive is opened for a peer, which can fetch the wheel and read it itself.
        """
        catalog = self._stored.catalog
        for record in await asyncio.to_thread(catalog.files_with_prefix, prefix):
            if not (knows(record.key) and await self.shares_file(record.key, record.filename)):
                continue
            if body := catalog.metadata(record):
                return body
        return b""

    async def siblings(self, prefix: str, knows: KnowsKey) -> list[str]:
        """Return the hashes of the public archives of the project that lists a file."""
        for record in await asyncio.to_thread(self._stored.catalog.files_with_prefix, prefix):
            if knows(record.key) and self.is_public(record):
                names, stored = await self.listed_files(record.project)
                return [key for key in stored if await self.shares_file(key, names[key])]
        return []

    async def name_on(self, index_url: str, sha256: str) -> str:
        """Return the name under which upstream or a public index lists a file, or has listed it."""
        catalog = self._stored.catalog
        if index_url != OWN_INDEX:
            # The URL is the peer's word, and may not even be one.
            is_known = index_url in await asyncio.to_thread(catalog.indexes)
            if not (is_known and self._defaults.is_public_url(index_url)):
                return ""
        files = await asyncio.to_thread(catalog.for_index(index_url).files_with_key, sha256)
        return next((file.filename for file in files if self.is_public(file)), "")

    async def open(self, sha256: str) -> StoredArchive | None:
        """Return an archive that `find` has returned, rebuilt from chunks if necessary."""
        contents, record = self._stored.contents, self._stored.catalog.archive(sha256)
        archive = contents.files.find(sha256, record.filename) if record else None
        return archive or await asyncio.to_thread(rebuild_archive, contents, sha256)

    async def recipe(self, sha256: str) -> CID | None:
        """Return the recipe of an archive that `find` has returned, if it has one."""
        try:
            archive = await asyncio.to_thread(self._stored.contents.find, sha256)
        except IpfsError:
            return None
        return archive.recipe if archive else None
