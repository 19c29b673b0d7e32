"""Old copies of pages, as a lagging cache in front of the index sends them.

Taken for the present page, such a copy makes new files look deleted, or brings back withdrawn ones.
PyPI's serial, its counter of changes, shows which page is older. Where that does not tell, the
index is asked once more, past all caches.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.cache.pages.freshness import is_older
from dpip.simple.model import with_files
from dpip.simple.page import StepReason
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.deletions import is_young
from dpip.store.catalog.tombstones import QUARANTINED, Circumstance, Reason

if TYPE_CHECKING:
    from dpip.simple.client import Fetched
    from dpip.simple.model import Project
    from dpip.simple.page import Page, PageContent
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord

_NOT_LISTED = StepReason("older page", "the index has sent an older page, which lacks it")


class OlderPage(UpstreamInvalid):
    """An index has sent a page with an older serial than that of the stored one."""

    def __init__(self, name: str, listed: frozenset[str]) -> None:
        super().__init__(
            f"the index's page of {name!r} is older than the stored one", retry_after=0
        )
        self.listed = listed

    def applied_to(self, stored: Page) -> Page:
        """Return the stored page without the files that the index has not listed.

        An old copy must not undo a yank. But the index may also have withdrawn a release, and have
        begun its serials anew, so the stored page adds no file either.
        """

        def only_listed(project: Project) -> Project:
            return with_files(project, (x for x in project.files if x.filename in self.listed))

        page = replace(stored, is_stale=True, is_newer_than_index=True)
        return page.filtered(only_listed, ("older page", self.listed), _NOT_LISTED)


def has_older_serial(stored: PageRecord, project: Project) -> bool:
    """Return whether a page that has just arrived is older than the stored one."""
    is_empty = not project.files and project.status != QUARANTINED
    return is_older(stored.serial, project.last_serial, empty=is_empty)


def refuse_if_older(
    catalog: Catalog, record: PageRecord, content: PageContent | None, project: Project
) -> None:
    """Raise OlderPage if the serial of a page shows that the stored answer is newer."""
    if not has_older_serial(record, project):
        return
    # A page with new files is accepted in spite of its serial. Serials begin anew if an index
    # stops forwarding a name to PyPI, and hosts a project of that name itself.
    known = {gone.filename for gone in catalog.tombstones(record.name)}
    known.update(file.filename for file in (content.project.files if content else ()))
    listed = frozenset(file.filename for file in project.files)
    if listed <= known:
        raise OlderPage(record.name, listed)


def lists_deleted_file(catalog: Catalog, record: PageRecord, project: Project) -> bool:
    """Return whether a page has a file that the index has deleted, and may be from before that."""
    if _has_newer_serial(record, project):
        return False
    deleted = {
        gone.filename
        for gone in catalog.tombstones(record.name)
        if gone.reason is Reason.DELETED and gone.circumstance is Circumstance.NONE
    }
    return bool(deleted) and any(file.filename in deleted for file in project.files)


def _has_newer_serial(stored: PageRecord, project: Project) -> bool:
    return stored.serial is not None and (project.last_serial or 0) > stored.serial


def may_be_older(
    record: PageRecord, content: PageContent | None, fetched: Fetched, now: float
) -> bool:
    """Return whether a page lacks a recent upload, and nothing shows that it is newer. Blocks."""
    project = fetched.project
    if content is None or project is None or project.status == QUARANTINED:
        return False
    if _has_newer_serial(record, project):
        return False
    listed = {file.filename for file in project.files}.union(fetched.left_out)
    return any(
        file.filename not in listed and is_young(file.upload_time, now)
        for file in content.project.files
    )
