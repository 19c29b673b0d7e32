"""Begins and ends quarantines as pages arrive. `store/quarantine.py` says what one covers.

Any page with the status "quarantined" begins one, because a mistake there only withholds a project.
A mistake at the end would release malware. So a page ends a quarantine only if it is current, is
not older than the page that began it, and lists files of the index itself. The files that a
snapshot or a followed index has added do not count, unless a followed index began the quarantine.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.cache.pages.freshness import is_older
from dpip.simple.model import files_of_index
from dpip.store.catalog.file_records import BY_URL, to_records
from dpip.store.catalog.quarantine_keys import quarantined_file, source_key
from dpip.store.catalog.tombstones import QUARANTINED, YANK_REASON, Circumstance
from dpip.store.quarantine import FOLLOWED, MAX_TEXT, Quarantine

if TYPE_CHECKING:
    from dpip.simple.client import Fetched
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord
    from dpip.store.quarantine import QuarantinedFile


def last_quarantine(catalog: Catalog, record: PageRecord) -> Quarantine | None:
    """Return the last quarantine of a project on the index that a page is from."""
    source = source_key(catalog.index_url, record.source)
    return catalog.quarantines.get(source, record.name) if catalog.quarantines else None


def contradicts_quarantine(catalog: Catalog, record: PageRecord) -> bool:
    """Return whether a stored page and `state.db` disagree, as after new rules of a team."""
    quarantine = last_quarantine(catalog, record)
    is_active = quarantine is not None and quarantine.is_active
    return is_active != (record.status == QUARANTINED)


def update_quarantine(
    catalog: Catalog, record: PageRecord, page: Project, fetched: Fetched
) -> None:
    """Begin, update or end the quarantine of a project for a new page. Blocks.

    Call it before the page is stored, while the catalog still has the files of the previous one.
    """
    source, now = source_key(catalog.index_url, record.source), record.confirmed_at
    # What the index itself has sent, without the files and the status of followed indexes.
    sent = fetched.decoded or (page if record.sender else None)
    record = record._replace(serial=(sent or page).last_serial)

    def begin(before: Quarantine | None) -> Quarantine:
        is_of_index = sent is not None and sent.status == QUARANTINED
        if before is not None and before.is_active and not is_of_index:
            return before
        return Quarantine(
            source,
            record.name,
            reason=(page.status_reason or "")[:MAX_TEXT],
            since=before.since if before and before.is_active else now,
            origin=record.origin if is_of_index else FOLLOWED,
            # The serial is not taken from another node, which could forge a very high one. All
            # later pages of the index would then look outdated.
            serial=None if record.sender else record.serial,
            files=before.files if before else (),
        ).with_files(_known_files(catalog, record, page))

    def end(before: Quarantine | None) -> Quarantine | None:
        if before is None or fetched.stale:
            return before
        if before.origin == FOLLOWED:
            files = list(page.files)
        elif sent is None or _is_outdated(record, before):
            return before
        else:
            files = files_of_index(sent)
        # A team server puts the deleted files back that it has pinned.
        files = [file for file in files if file.yanked != YANK_REASON]
        if not files:
            return before
        if before.is_active:
            before = before.with_files(_known_files(catalog, record, None))
        if before.origin != FOLLOWED and not record.is_from(before.origin):
            # The owner has chosen another upstream. Its files are allowed, but it cannot clear
            # those of the index that began the quarantine.
            return before.ended({}, now)
        return before.ended({file.filename: file.sha256 or "" for file in files}, now)

    if catalog.quarantines:
        change = begin if record.status == QUARANTINED else end
        catalog.quarantines.update({(source, record.name): change})


def _is_outdated(record: PageRecord, quarantine: Quarantine) -> bool:
    """Return whether a page is from before a quarantine, as a cache or a peer may still have it."""
    if record.sender and record.confirmed_at < quarantine.since and not record.origin:
        return True
    is_comparable = record.is_from(quarantine.origin)
    return is_comparable and is_older(quarantine.serial, record.serial, empty=False)


def _known_files(
    catalog: Catalog, record: PageRecord, page: Project | None
) -> list[QuarantinedFile]:
    """Return the files that an index may have had of a project.

    The stored ones come first, because a quarantine has room for a limited number.
    """
    name = record.name
    files = list(map(quarantined_file, to_records(page))) if page else []
    # A damaged catalog must not prevent a quarantine.
    with contextlib.suppress(DpipError):
        stored_page = catalog.page_record(name)
        if stored_page is None or stored_page.source == record.source:
            # A name that was given back to upstream still has the records of its private files.
            gone = catalog.tombstones(name)
            former = {each.key for each in gone if each.circumstance is Circumstance.FORMER_SOURCE}
            files += (quarantined_file(f) for f in catalog.known_files(name) if f.key not in former)
        # An install from a lock file gets files without their page, and from any host.
        unlisted = (file for url in BY_URL for file in catalog.for_index(url).known_files(name))
        files += (replace(quarantined_file(file), url_digest="") for file in unlisted)
        stored = catalog.stored_keys(file.sha256 for file in files)
        files.sort(key=lambda file: file.sha256 not in stored)
    return files
