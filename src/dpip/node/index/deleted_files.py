"""The filter for files that their index has deleted: what installed yesterday installs today.

Such a file is put back on its page as yanked (PEP 592). Tools then choose it only for an exact
version, and print the reason. If the whole project is gone, the page has nothing else.

Indexes also delete malware, and do not say why they delete a file. So being stored is not enough,
and somebody must have asked for this very file:

- the owner, with `dpip store pin` or `dpip prefetch`;
- or the command that requests the page, by a hash in its lock file or its requirements.

Even then, a file that a rule blocks or that was in quarantine stays away. One that was deleted soon
after its upload needs the pin (`features/guard/policy/young_deletions.py`).

The node knows of a deletion by the tombstone that it writes when a page changes. For a file that
it has never seen on the page, `unlisted_files.py` writes one.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.http.urls import NOT_FOUND
from dpip.base.secrets.url_secrets import bare_url
from dpip.cache.pages.clients import IndexRefusal
from dpip.ipfs.disk import PIN, Pins
from dpip.node.index.unlisted_files import UnlistedFiles, unlisted_hashes
from dpip.simple.answers import IndexAnswer
from dpip.simple.model import Project, versions_of
from dpip.simple.names import version_in
from dpip.simple.page import Page, Purpose, StepReason
from dpip.simple.repository import FileNotFound, UpstreamUnavailable
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.catalog import deletions
from dpip.store.catalog.file_records import OWN_INDEX, FileRecord
from dpip.store.catalog.page_values import DecodedPage
from dpip.store.catalog.tombstones import WHY_DELETED, YANK_REASON
from dpip.store.state.prefetched import prefetched_names, stored_hashes

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from dpip.ipfs.disk import Archives
    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.simple.model import File
    from dpip.simple.page import PageRequest
    from dpip.simple.repository import ProjectNotFound
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.deletions import DeletedFile
    from dpip.store.stores import Stores

MAX_NAMED = 5


class DeletedFiles:
    """The PageFilter that puts deleted files back."""

    def __init__(
        self, stored: Stores, index: Index, rules: ReleaseRules, unlisted: UnlistedFiles
    ) -> None:
        self._stored = stored
        self._index = index
        self._rules = rules
        self._unlisted = unlisted

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page with the deleted files that its client may have."""
        if request.purpose is Purpose.INSPECT and not request.wants_deleted:
            return page
        files: list[File] = []
        # A catalog that is damaged or full must not keep a client from the page itself.
        with contextlib.suppress(DpipError):
            at_peers = await self._unlisted.find_at_peers(page, request)
            if deleted := self._deleted(page.index_url, page.name):
                await self._rules.wait_until_loaded()
                async with request.turn(page) as run:
                    files = await run(partial(self._choose, deleted, page, request, at_peers))
        if not files:
            return page
        key = tuple((file.url, file.sha256) for file in files)
        return page.filtered(
            lambda project: with_deleted(project, files), key, StepReason("deleted", YANK_REASON)
        )

    async def in_place_of(
        self, error: ProjectNotFound | UpstreamUnavailable, index_url: str, request: PageRequest
    ) -> Page:
        """Return the page of a deleted project. Raises `error` if it would have no files."""
        is_stale = False
        if isinstance(error, IndexRefusal):
            if error.answer is not IndexAnswer.NO_PROJECT or error.status not in NOT_FOUND:
                raise error
            is_stale = error.is_stale
        elif isinstance(error, UpstreamUnavailable):
            last = self._stored.catalog.for_index(index_url).page_record(request.name)
            if last is None or not last.absent or last.http_status not in NOT_FOUND:
                raise error
            is_stale = True
        empty = DecodedPage(Project(request.name), version=0)
        page = await self.apply(Page(request.name, empty, index_url, is_stale=is_stale), request)
        if not page.is_filtered:
            raise error
        return replace(page, is_of_deleted_project=True)

    def require_kept(self, file: FileRecord) -> None:
        """Raise FileNotFound unless a deleted archive by URL is pinned or prefetched. Blocks."""
        if is_pinned(self._stored.contents, file):
            return
        if _is_prefetched(self._stored.catalog, file, prefetched_names(self._stored.state)):
            return
        # By its hash, because many archives have a name such as v1.0.tar.gz.
        raise FileNotFound(
            f"the host has deleted {file.filename}, but the node has a copy",
            hint=f"{WHY_DELETED}; to allow it, run `dpip store pin {file.key}`",
        )

    def _deleted(self, index_url: str, name: str) -> list[DeletedFile]:
        """Return the deleted files of a project, unless the owner has chosen to lose them."""
        catalog, index = self._stored.catalog.for_index(index_url), self._index
        deleted = restorable_files(catalog, name, index.routes().source_of(name))
        if deleted and index_url == OWN_INDEX and index.is_closed(name):
            return []
        return deleted

    def _choose(
        self,
        deleted: Sequence[DeletedFile],
        page: Page,
        request: PageRequest,
        at_peers: Collection[str],
    ) -> list[File]:
        """Return the entries of the files that come back. Blocks."""
        catalog = self._stored.catalog
        if request.is_anonymous:
            # The page that has listed a file may have needed the owner's credentials.
            is_private = self._index.private_files.is_private
            deleted = [each for each in deleted if not is_private(each.record.key)]
        keys = {each.record.key for each in deleted}
        stored = catalog.stored_keys(keys)
        wanted = _wanted_by_command(page, request.locked.hashes, keys, {*stored, *at_peers})
        prefetched: Collection[str] = ()
        if stored - wanted:
            prefetched = prefetched_names(self._stored.state)

        kept = kept_files(catalog, self._stored.contents, deleted, prefetched)
        chosen = {record.filename: record for record in kept}
        for each in deleted:
            if each.record.key in wanted:
                # Several files may have been claimed under one name. The command's own one counts.
                chosen[each.record.filename] = each.record
        allowed = [record for record in chosen.values() if self._rules.refusal(record) is None]
        return [yanked_entry(catalog, record) for record in allowed]

    # Explaining a failed command

    def why_missing(self, name: str) -> DpipError | None:
        """Return why tools do not choose the stored files that an index has deleted. Blocks."""
        files = self._stored_but_not_pinned(name)
        if not files:
            return None
        allowed = [each for each in files if self._rules.refusal(each.record) is None]
        if not allowed or files[-1].was_young:
            # The refusal says whether a pin would help.
            return self._rules.refusal(files[-1].record)
        listed = [each.record for each in allowed if each.was_listed]
        names = [each.filename for each in listed]
        if not names:
            return self._only_claimed(allowed[-1].record)
        version = version_in(names[-1])
        subject = f"{name}=={version}" if version else names[-1]
        if _is_prefetched(self._stored.catalog, listed[-1], prefetched_names(self._stored.state)):
            # It is on the page already, so a pin would change nothing. pip falls back on a
            # pre-release only if no final release matches, not even a yanked one.
            return FileNotFound(
                f"the index has deleted {names[-1]}, and the node lists its copy as yanked",
                hint=f"only `{subject}` chooses it; a pre-release in its place needs `--pre`",
            )
        return FileNotFound(
            f"the index has deleted {', '.join(names[-MAX_NAMED:])}, but the node has a copy",
            hint=f"{WHY_DELETED}; to allow it, run `dpip store pin {subject}`",
        )

    def _stored_but_not_pinned(self, name: str) -> list[DeletedFile]:
        """Return such deleted files of a project, from all indexes."""
        catalog, files = self._stored.catalog, []
        for index_url in (OWN_INDEX, *catalog.indexes(name)):
            for file in self._deleted(index_url, name):
                if not catalog.is_stored(file.record.key):
                    continue
                if not _is_allowed_by_pin(catalog, self._stored.contents, file):
                    files.append(file)
        return files

    def _only_claimed(self, file: FileRecord) -> FileNotFound:
        is_unique = stored_hashes(self._stored.catalog, [file.filename]) == {file.key}
        return FileNotFound(
            f"the node has {file.filename}, but only a lock file says that the index has had it",
            hint=f"{WHY_DELETED}; if you trust that lock file, run"
            f" `dpip store pin {file.filename if is_unique else file.key}`",
        )


def _wanted_by_command(
    page: Page, locked: frozenset[str], deleted: set[str], available: set[str]
) -> frozenset[str]:
    """Return the locked hashes whose files come back. `available` are stored here or at peers."""
    unavailable = (locked & deleted) - available
    if unavailable and unlisted_hashes(page, locked) == locked:
        # The team server, a bucket or its old URL may still have such a file. That is tried only
        # if the command would fail anyway: a tool might prefer it to one that it can get.
        return locked
    return locked & available


# `dpip prefetch` uses these functions too, to know what a node will offer offline. They block.


def restorable_files(catalog: Catalog, name: str, source: str) -> list[DeletedFile]:
    """Return the files that an index has deleted. `source` is from the routing table."""
    deleted = deletions.deleted_files(catalog, name)
    if not deleted or catalog.index_url != OWN_INDEX:
        return deleted
    if source in {PRIVATE, TEAM}:
        return []  # What `dpip private delete` removes stays away.
    record = catalog.page_record(name)
    if record is None or record.source != bare_url(source):
        return []  # So does all from a former source.
    return deleted


def kept_files(
    catalog: Catalog,
    archives: Archives,
    deleted: Sequence[DeletedFile],
    prefetched: Collection[str],
) -> list[FileRecord]:
    """Return the deleted files that are stored, and are pinned or have a `prefetched` name."""
    stored = catalog.stored_keys({each.record.key for each in deleted})
    kept = []
    for file in deleted:
        if file.record.key not in stored:
            continue
        # Prefetching a stranger's project must not add a release to anybody else's page.
        may_be_prefetched = file.was_listed and not file.was_young
        is_prefetched = may_be_prefetched and _is_prefetched(catalog, file.record, prefetched)
        if is_prefetched or _is_allowed_by_pin(catalog, archives, file):
            kept.append(file.record)
    return kept


def _is_prefetched(catalog: Catalog, file: FileRecord, names: Collection[str]) -> bool:
    """Return whether a file is the one that a prefetch needs, which records only its name."""
    return file.filename in names and stored_hashes(catalog, [file.filename]) <= {file.key}


def _is_allowed_by_pin(catalog: Catalog, archives: Archives, file: DeletedFile) -> bool:
    # `dpip store pin lamp` pins whatever is stored under that name, wherever it came from.
    is_believed = file.was_listed or deletions.is_vouched_for(catalog, file.record.key)
    return is_believed and is_pinned(archives, file.record)


def is_pinned(archives: Archives, record: FileRecord) -> bool:
    """Return whether the owner has pinned a file."""
    with ipfs_errors():
        archive = archives.find(record.key)
        if archive is None or archive.filename != record.filename:
            return False
        # Every archive has the pin `PIN`.
        return any(Pins(archives.store).names_of(cid) - {PIN} for cid in archives.cids(archive))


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
