"""Pages with an older serial than the stored one, as a lagging cache of the index sends them."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.cache.pages.freshness import is_older
from dpip.simple.model import with_files
from dpip.simple.page import StepReason
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from dpip.simple.model import Project
    from dpip.simple.page import Page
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
