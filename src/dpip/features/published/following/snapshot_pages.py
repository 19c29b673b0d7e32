"""Upstream's pages with the files that snapshots may add; `snapshot_rules.py` says which.

This concerns every index that is followed by its CID; with `--only`, just its seed packages. All of
them are applied in one step, after the other followed indexes, so that one snapshot is not taken
for the index by the next one.

While upstream cannot be reached, its last page speaks for it. If it has sent none since the
snapshots were imported, as on a closed machine, their files are listed without a warning. Such a
page is *unconfirmed*: it is never fresh, so it ends with the first request that upstream answers.
The ETag of a stored page tells the two kinds apart, also after a restart:

    "snapshots/DIGEST/UPSTREAM"    upstream has answered; DIGEST stands for the snapshots' files
    "unconfirmed/DIGEST"           it has not

A page with any other ETag was not made by these rules, and is fetched again.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.cache.protocols import is_filtering
from dpip.features.published.following import snapshot_rules as rules
from dpip.features.published.following.merged import OUTAGE, upstream_etag, with_upstream_etag
from dpip.simple.client import Fetched
from dpip.simple.model import Project, files_of_index, with_files
from dpip.simple.page import PageStep, Validators
from dpip.simple.repository import (
    ProjectDenied,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import to_record
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Collection, Sequence

    from dpip.base.errors import DpipError
    from dpip.cache.protocols import PageFetcher
    from dpip.features.published.following.followed import FollowedIndex
    from dpip.simple.model import File, ProjectEntry
    from dpip.simple.page import Page
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
_CONFIRMED = '"snapshots/'


@dataclass(slots=True)
class _Offer:
    """What snapshots have of one project. `error` says why one of them could not be read."""

    by_snapshot: dict[FollowedIndex, Sequence[File]] = field(default_factory=dict)
    error: DpipError | None = None

    @property
    def files(self) -> list[File]:
        return [file for files in self.by_snapshot.values() for file in files]

    def files_during_outage(self, name: str) -> list[File]:
        """Return the files as upstream's last page has allowed them. Blocks.

        That page may be lost with `cache.db`, which must not let in a file that it kept out.
        """
        files: list[File] = []
        for snapshot, all_files in self.by_snapshot.items():
            confirmed = snapshot.confirmed_copies(name)
            files += all_files if confirmed is None else confirmed
        return files

    @property
    def confirmed_prefix(self) -> str:
        return f"{_CONFIRMED}{self._digest()}/"

    @property
    def unconfirmed_etag(self) -> str:
        return f'"unconfirmed/{self._digest()}"'

    def _digest(self) -> str:
        # A URL has the CID of the project's directory, which covers all that is in it.
        return hashlib.sha256(" ".join(file.url for file in self.files).encode()).hexdigest()[:32]


class SnapshotPages:
    """A PageFetcher: `upstream` with the snapshots among `indexes`, in order of priority."""

    def __init__(
        self, indexes: Sequence[FollowedIndex], upstream: PageFetcher, catalog: Catalog
    ) -> None:
        last = max(position for position, index in enumerate(indexes) if index.fills_gaps)
        self._indexes = indexes[: last + 1]
        self._upstream = upstream
        self._catalog = catalog

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page, or that it has not changed."""
        offer = await self._offer(name)
        etag = (known and known.etag) or ""
        # Empty validators ask for the whole page, and say that a stored one exists.
        validators = known and Validators()
        if known and etag.startswith(offer.confirmed_prefix):
            validators = replace(known, etag=upstream_etag(etag))
        try:
            fetched = await self._upstream.fetch(name, validators)
        except ProjectDenied:
            raise
        except (ProjectNotFound, UpstreamUnavailable) as error:
            if offer.error is not None:
                # Only a snapshot can help now, however long its gateway takes.
                offer = await self._offer(name, is_patient=True)
            if not offer.files:
                raise offer.error or error from None
            if isinstance(error, ProjectNotFound):
                empty = Fetched(Project(name), Validators())
                return await asyncio.to_thread(_combine, offer, empty, has_project=False)
            if etag.startswith(offer.confirmed_prefix):
                # The cache serves its stored page, as in any outage.
                raise
            if etag == offer.unconfirmed_etag:
                return Fetched(None, Validators(etag), stale=True, is_outage=True)
            fetched = await asyncio.to_thread(self._last_page, name)
        return await asyncio.to_thread(_combine, offer, fetched)

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Treat a page from a peer like one from upstream."""
        if is_filtering(self._upstream):
            fetched = await self._upstream.filter_page(name, fetched)
        return await asyncio.to_thread(_combine, await self._offer(name), fetched)

    def is_current(self, etag: str | None) -> bool:
        """Return whether upstream has confirmed a stored page, under the current rules."""
        if etag is None or not etag.startswith(_CONFIRMED):
            return False
        return not is_filtering(self._upstream) or self._upstream.is_current(upstream_etag(etag))

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the names of the snapshots and of upstream; a name may appear twice."""
        for index in self._indexes:
            if index.fills_gaps:
                with contextlib.suppress(UpstreamUnavailable, UpstreamInvalid):
                    async for entry in index.projects():
                        yield entry
        async for entry in self._upstream.projects():
            yield entry

    async def for_request(self, page: Page, locked: Collection[str], *, with_local: bool) -> Page:
        """Return a page with the files that are left out of it, but that one request may have.

        These are the files with `locked` SHA-256 hashes, and those that an outage makes necessary.
        `with_local` also adds local versions, such as `2.0+cpu`.
        """
        needs_all = locked or page.is_outage
        files = (await self._offer(page.name)).files if needs_all or with_local else []
        files = [file for file in files if needs_all or "+" in file.filename]
        if not files:
            return page
        added = await asyncio.to_thread(self._choose, page, files, locked, with_local=with_local)
        if not added:
            return page
        key = tuple((file.url, file.yanked) for file in added)
        return page.filtered(lambda project: rules.with_added(project, added), key, rules.why)

    async def offered_on(self, page: Page) -> list[File]:
        """Return the files on a page that only snapshots have, and that are not yanked."""
        urls = {file.url for file in (await self._offer(page.name)).files}
        listed = (await page.decode()).files if urls else ()
        return [file for file in listed if file.url in urls and file.yanked is None]

    def _choose(
        self, page: Page, files: Sequence[File], locked: Collection[str], *, with_local: bool
    ) -> list[File]:
        """Return the files for `for_request`, and let them be downloaded by hash. Blocks."""
        project = page.content.project
        if project.status == QUARANTINED:
            return []
        listed = {file.sha256 for file in project.files if file.sha256}
        stored = self._catalog.stored_keys(listed) if page.is_outage else None
        added = rules.for_request(
            project, files, locked=locked, with_local=with_local, stored_in_outage=stored
        )
        for file in (*added, *(file for file in files if file.sha256 in locked)):
            record = to_record(page.name, file)
            if self._catalog.file(record.key, record.filename) is None:
                self._catalog.put_unlisted_file(record).result()
        return added

    async def _offer(self, name: str, *, is_patient: bool = False) -> _Offer:
        """Read the pages that the snapshots have of a project."""
        offer = _Offer()
        for index in self._indexes:
            if not (index.fills_gaps or index.subscription.only):
                continue
            try:
                async with index.timeout.for_page(name, is_patient=is_patient):
                    page = (await index.fetch(name)).project
            except ProjectNotFound:
                continue
            except (UpstreamUnavailable, UpstreamInvalid) as error:
                extra = {"cause": f"followed index: {error.slug}"}
                log.warning("cannot read %s from %s: %s", name, index.label, error, extra=extra)
                offer.error = error
                page = None
            if await index.is_closed_for(name):
                # It has the project, or may have it, and so hides the snapshots after it.
                break
            if page is not None:
                offer.by_snapshot[index] = page.files
        return offer

    def _last_page(self, name: str) -> Fetched:
        """Return upstream's part of the stored page, which may be empty. Blocks."""
        record = self._catalog.page_record(name)
        page = self._catalog.project(name)
        if record is None or record.source != DEFAULT_SOURCE or page is None:
            # The page of a former route must not pass for one of upstream.
            return Fetched(Project(name), Validators(), stale=True, is_outage=True)
        page = with_files(page, files_of_index(page))
        page = replace(page, last_serial=record.serial)
        return Fetched(page, Validators(sender=record.sender), stale=True, is_outage=True)


def _combine(offer: _Offer, fetched: Fetched, *, has_project: bool = True) -> Fetched:
    """Return upstream's answer with the files that snapshots may add to it. Blocks."""
    etag = with_upstream_etag(offer.confirmed_prefix, fetched.validators.etag)
    page = fetched.project
    if page is None or not offer.files:
        return replace(fetched, validators=replace(fetched.validators, etag=etag))
    # What the rules of a mirror exclude is upstream's too, and must not come back this way.
    excluded = [filename for filename, reason in fetched.left_out.items() if reason != OUTAGE]
    taken = [*excluded, *(file.filename for file in page.files)]
    offered = offer.files_during_outage(page.name) if fetched.stale else offer.files
    added = rules.of_other_releases(page.name, offered, taken)
    if fetched.stale:
        etag = offer.unconfirmed_etag
    elif has_project:
        added = rules.for_exact_version(added)
    step = PageStep(page, rules.with_added(page, added), rules.why, offer.files)
    page = step.after
    hashes = {file.filename: file.sha256 for file in page.files}
    yanks = {file.filename: file.yanked for file in page.files}
    for snapshot, files in offer.by_snapshot.items():
        copies = [
            structs.replace(file, yanked=yanks[file.filename])
            for file in files
            if file.sha256 and file.sha256 == hashes.get(file.filename)
        ]
        snapshot.note_copies(page.name, copies, is_confirmed=not fetched.stale)
    # Without a reason, a file that leaves a page would count as deleted upstream.
    reasons = {file.filename: rules.LEFT_OUT for file in offer.files} | dict(fetched.left_out)
    left_out = {filename: why for filename, why in reasons.items() if filename not in hashes}
    validators = replace(fetched.validators, etag=etag)
    return replace(fetched.after(step), validators=validators, left_out=left_out)
