"""The filter for files that their index has deleted: what installed yesterday installs today.

Such a file is put back on its page as yanked (PEP 592). Tools then choose it only for an exact
version, and print the reason. If the whole project is gone, the page has nothing else.

Indexes also delete malware, and do not say why they delete a file. So being stored is not enough,
and somebody must have asked for this very file:

- the owner, with `dpip store pin` or `dpip prefetch`;
- or the command that requests the page, by a hash in its lock file or its requirements.

Even then, a file that a rule blocks or that was in quarantine stays away.

The node knows of a deletion by the tombstone that it writes when a page changes. A node that has
never seen the file on the page writes one when a lock file names it (`note_unlisted`). For that it
needs the name of the file, which a `--hash` does not give: peers are asked for it.

Such a claim may be a stranger's, about a file of the stranger's own. So it reaches the pages of
other commands only if the owner pins that very file, by its name or its hash.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.cache.pages.clients import IndexRefusal
from dpip.cache.pages.quarantines import last_quarantine
from dpip.ipfs.disk import PIN, Pins
from dpip.simple.codecs import file_keys
from dpip.simple.filenames import is_distribution_of
from dpip.simple.model import Project, version_in, versions_of
from dpip.simple.page import Page, Purpose, StepReason
from dpip.simple.repository import FileNotFound
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.catalog import deletions
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED, FileRecord
from dpip.store.catalog.page_values import DecodedPage
from dpip.store.catalog.quarantine_keys import quarantined_file
from dpip.store.catalog.tombstones import CLAIMED, WHY_DELETED, YANK_REASON, Reason
from dpip.store.state.prefetched import prefetched_names, stored_hashes

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from dpip.cache.pages.writes import PageWrites
    from dpip.ipfs.disk import Archives
    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.simple.model import File
    from dpip.simple.page import PageRequest
    from dpip.simple.repository import ProjectNotFound
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.deletions import DeletedFile
    from dpip.store.stores import Stores

MAX_PAGE_AGE = 600.0
"""Seconds after which a page no longer shows that a file is gone: the file may be newer."""
MAX_NAMED = 5
_NOT_FOUND = frozenset({404, 410})


class FileNames(Protocol):
    """Others who may know which file of an index has a hash: peers."""

    async def can_ask(self, index_url: str) -> bool:
        """Return whether there is anybody who may be asked about an index of the catalog."""
        ...

    async def names(self, index_url: str, hashes: Collection[str]) -> Mapping[str, str]:
        """Return the names of the files that they have, by SHA-256. These are only claims."""
        ...


class DeletedFiles:
    """The PageFilter that puts deleted files back."""

    def __init__(
        self,
        stored: Stores,
        index: Index,
        writes: PageWrites,
        rules: ReleaseRules,
        file_names: FileNames | None,
    ) -> None:
        self._stored = stored
        self._index = index
        self._writes = writes
        self._rules = rules
        self._file_names = file_names

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page with the deleted files that its client may have."""
        if request.purpose is Purpose.INSPECT and not request.wants_deleted:
            return page
        files: list[File] = []
        # A catalog that is damaged or full must not keep a client from the page itself.
        with contextlib.suppress(DpipError):
            at_peers = await self._find_at_peers(page, request)
            if deleted := self._deleted(page.index_url, page.name):
                await self._rules.wait_until_loaded()
                files = await asyncio.to_thread(self._choose, deleted, page, request, at_peers)
        if not files:
            return page
        key = tuple((file.url, file.sha256) for file in files)
        return page.filtered(
            lambda project: with_deleted(project, files), key, StepReason("deleted", YANK_REASON)
        )

    async def in_place_of(
        self, error: ProjectNotFound, index_url: str, request: PageRequest
    ) -> Page:
        """Return the page of a deleted project. Raises `error` if it would have no files."""
        is_stale = False
        if isinstance(error, IndexRefusal):
            if error.status not in _NOT_FOUND:
                raise error
            is_stale = error.is_stale
        empty = DecodedPage(Project(request.name), version=0)
        page = await self.apply(Page(request.name, empty, index_url, is_stale=is_stale), request)
        if not page.is_filtered:
            raise error
        return replace(page, is_of_deleted_project=True)

    def require_kept(self, file: FileRecord) -> None:
        """Raise FileNotFound unless a deleted archive by URL is pinned or prefetched. Blocks."""
        if not (
            _is_pinned(self._stored.contents, file)
            or file.filename in prefetched_names(self._stored.state)
        ):
            # By its hash, because many archives have a name such as v1.0.tar.gz.
            raise FileNotFound(
                f"the host has deleted {file.filename}, but the node has a copy",
                hint=f"{WHY_DELETED}; to allow it, run `dpip store pin {file.key}`",
            )

    def _deleted(self, index_url: str, name: str) -> list[DeletedFile]:
        """Return the deleted files of a project, unless the owner has chosen to lose them."""
        catalog, index = self._stored.catalog.for_index(index_url), self._index
        deleted = restorable_files(catalog, name, index.routes().source_of(name))
        return [] if deleted and index_url == OWN_INDEX and index.is_closed(name) else deleted

    def _choose(
        self,
        deleted: Sequence[DeletedFile],
        page: Page,
        request: PageRequest,
        at_peers: Collection[str],
    ) -> list[File]:
        """Return the entries of the files that come back. Blocks."""
        catalog, locked = self._stored.catalog, request.locked.hashes
        if request.is_anonymous:
            # The page that has listed a file may have needed the owner's credentials.
            is_private = self._index.private_files.is_private
            deleted = [each for each in deleted if not is_private(each.record.key)]
        keys = {each.record.key for each in deleted}
        stored = catalog.stored_keys(keys)
        wanted = locked & {*stored, *at_peers}
        if (keys & locked) - wanted and _unlisted(page, locked) == locked:
            # The team server, a bucket or its old URL may still have such a file. That is tried
            # only if the command would fail anyway: a tool might prefer it to one that it can get.
            wanted = locked
        prefetched = prefetched_names(self._stored.state) if stored - wanted else set()

        kept = kept_files(catalog, self._stored.contents, deleted, prefetched)
        chosen = {record.filename: record for record in kept}
        # Several files may have been claimed under one name. Then the command's own one counts.
        chosen |= {
            each.record.filename: each.record for each in deleted if each.record.key in wanted
        }
        allowed = (record for record in chosen.values() if self._rules.refusal(record) is None)
        return [yanked_entry(catalog, record) for record in allowed]

    # Files that were gone before the node first saw their page

    async def _find_at_peers(self, page: Page, request: PageRequest) -> set[str]:
        """Note the locked files that only peers have, and return their hashes."""
        locked, peers, index_url = request.locked, self._file_names, page.index_url
        if peers is None or not (locked.hashes and locked.are_public) or page.is_stale:
            return set()
        if not (self._takes_claims(index_url, page.name) and await peers.can_ask(index_url)):
            return set()

        def missing() -> set[str]:
            response = page.content.response
            # Tools ask every extra index for every project, so there a 404 means nothing.
            if index_url != OWN_INDEX and (response is None or response.has_credentials):
                return set()
            unlisted = _unlisted(page, locked.hashes)
            return set(unlisted - self._stored.catalog.stored_keys(unlisted))

        names = await peers.names(index_url, await asyncio.to_thread(missing))
        return {
            sha256
            for sha256, filename in names.items()
            if await self.note_unlisted(index_url, page.name, filename, sha256, is_locked=True)
        }

    def _takes_claims(self, index_url: str, name: str) -> bool:
        """Return whether a file that a page lacks may be gone, and not left out on purpose."""
        index = self._index
        if index.is_private(name) or index.is_closed(name):
            return False
        return index_url != OWN_INDEX or not any(layer.hides_files for layer in index.layers)

    async def note_unlisted(
        self, index_url: str, name: str, filename: str, sha256: str, *, is_locked: bool
    ) -> FileRecord | None:
        """Give a file a tombstone if the page that was just fetched lacks it; return its record.

        `is_locked`: a lock file says that the file is from this index. Other files on the index's
        hosts may never have been on a page, and are noted only for a quarantine.
        """
        if not (self._takes_claims(index_url, name) and is_distribution_of(filename, name)):
            return None
        await self._writes.finish(name)
        catalog, now = self._stored.catalog.for_index(index_url), time.time()
        page = catalog.page_record(name)
        if page is None or page.confirmed_at < now - MAX_PAGE_AGE:
            return None
        if page.absent and page.http_status not in _NOT_FOUND:
            return None
        quarantine = last_quarantine(catalog, page)
        if not is_locked and quarantine is None:
            return None
        if await asyncio.to_thread(catalog.files_named, name, filename, listed=True):
            return None
        # Not the URL in the lock file: others who ask for that must not get what the lock says.
        root = index_url.removesuffix(UNVERIFIED) or self._index.upstream.root
        url = f"{root}{name}{CLAIMED}{sha256}/{filename}"
        record = FileRecord(
            key=sha256, filename=filename, project=name, url=url, sha256=sha256, index_url=index_url
        )
        # A lock file must not block a listed file by giving its hash another name.
        if quarantine is not None and not catalog.lists(name, sha256):
            # The index may have deleted it during the quarantine, even if that has ended since.
            await asyncio.to_thread(
                self._stored.quarantines.update,
                {
                    (quarantine.source, name): lambda last: (
                        last and last.with_files([quarantined_file(record)])
                    )
                },
            )
        await asyncio.wrap_future(deletions.put_never_listed(catalog, record, now))
        if catalog.tombstone(record)[0] not in {Reason.DELETED, Reason.QUARANTINED}:
            # A page has listed another file under this name.
            return None
        # An earlier tombstone of the same file has the row with its true URL.
        return catalog.file(sha256, filename)

    # Explaining a failed command

    def why_missing(self, name: str) -> DpipError | None:
        """Return why the stored files that an index has deleted are not on its page. Blocks."""
        catalog = self._stored.catalog
        files = [
            each
            for url in (OWN_INDEX, *catalog.indexes(name))
            for each in self._deleted(url, name)
            if catalog.is_stored(each.record.key)
            and not _is_allowed_by_pin(catalog, self._stored.contents, each)
        ]
        allowed = [each for each in files if self._rules.refusal(each.record) is None]
        if not allowed:
            return self._rules.refusal(files[-1].record) if files else None
        names = [each.record.filename for each in allowed if each.was_listed]
        if not names:
            return self._only_claimed(allowed[-1].record)
        version = version_in(names[-1])
        subject = f"{name}=={version}" if version else names[-1]
        return FileNotFound(
            f"the index has deleted {', '.join(names[-MAX_NAMED:])}, but the node has a copy",
            hint=f"{WHY_DELETED}; to allow it, run `dpip store pin {subject}`",
        )

    def _only_claimed(self, file: FileRecord) -> FileNotFound:
        is_unique = stored_hashes(self._stored.catalog, [file.filename]) == {file.key}
        return FileNotFound(
            f"the node has {file.filename}, but only a lock file says that the index has had it",
            hint=f"{WHY_DELETED}; if you trust that lock file, run"
            f" `dpip store pin {file.filename if is_unique else file.key}`",
        )


def _unlisted(page: Page, hashes: frozenset[str]) -> frozenset[str]:
    """Return the hashes that are not on a page. Blocks."""
    if (response := page.content.response) is None:
        return hashes.difference(file_keys(page.content.project.files))
    # Decoding takes far longer. Most locked releases are recent, and so near the end.
    return frozenset(each for each in hashes if response.body.rfind(each.encode()) < 0)


# `dpip prefetch` uses these functions too, to know what a node will offer offline. They block.


def restorable_files(catalog: Catalog, name: str, source: str) -> list[DeletedFile]:
    """Return the files that an index has deleted. `source` is from the routing table."""
    deleted = deletions.deleted_files(catalog, name)
    if not deleted or catalog.index_url != OWN_INDEX:
        return deleted
    record = catalog.page_record(name)
    # What `dpip private delete` removes stays away, as does all from a former source.
    return deleted if source not in {PRIVATE, TEAM} and record and record.source == source else []


def kept_files(
    catalog: Catalog,
    archives: Archives,
    deleted: Sequence[DeletedFile],
    prefetched: Collection[str],
) -> list[FileRecord]:
    """Return the deleted files that are stored, and are pinned or have a `prefetched` name."""
    stored = catalog.stored_keys({each.record.key for each in deleted})

    def is_kept(file: DeletedFile) -> bool:
        # Prefetching a stranger's project must not add a release to anybody else's page.
        is_prefetched = file.was_listed and file.record.filename in prefetched
        return is_prefetched or _is_allowed_by_pin(catalog, archives, file)

    return [each.record for each in deleted if each.record.key in stored and is_kept(each)]


def _is_allowed_by_pin(catalog: Catalog, archives: Archives, file: DeletedFile) -> bool:
    # `dpip store pin lamp` pins whatever is stored under that name, wherever it came from.
    is_believed = file.was_listed or deletions.is_vouched_for(catalog, file.record.key)
    return is_believed and _is_pinned(archives, file.record)


def _is_pinned(archives: Archives, record: FileRecord) -> bool:
    with ipfs_errors():
        archive = archives.find(record.key)
        if archive is None or archive.filename != record.filename:
            return False
        # Every archive has the pin `PIN`.
        return bool(Pins(archives.store).names_of(archive.root) - {PIN})


def yanked_entry(catalog: Catalog, record: FileRecord) -> File:
    """Return the entry with which a deleted file comes back."""
    return structs.replace(deletions.former_entry(catalog, record), yanked=YANK_REASON)


def with_deleted(project: Project, deleted: Sequence[File]) -> Project:
    """Return a page with the entries of deleted files in front of its own."""
    # The page may be older than the tombstones.
    listed = {file.filename for file in project.files}
    files = [file for file in deleted if file.filename not in listed]
    versions = dict.fromkeys((*versions_of(files), *project.versions))
    return replace(project, files=(*files, *project.files), versions=tuple(versions))
