"""Finds out what the node's pages say about a locked release. `findings.py` has the pure part.

A *finding* is one thing that has happened to the release (`answers.py`). A *tombstone* is the
node's record of a file that is no longer on its page.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.features.watch.answers import NO_ANSWER
from dpip.features.watch.check_round import Unchecked
from dpip.features.watch.findings import absence_of, files_of, is_of_release, newer_release, yank_of
from dpip.node.for_commands.page_explanation import explain_page, outcomes
from dpip.simple.routing import TEAM
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Hashable, Sequence

    from dpip.features.watch.answers import LockedRelease, LockFinding
    from dpip.node.core import NodeCore
    from dpip.simple.model import File
    from dpip.simple.page import Page

REMEMBERED = 20_000
"""Number of releases whose findings are kept, so that their pages need not be decoded again."""


class PageChecks:
    """Checks locked releases against the node's pages, and the files that have left those."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._remembered: LRUCache[Hashable, list[LockFinding]] = LRUCache(REMEMBERED)

    async def findings_on(self, page: Page, locked: LockedRelease) -> list[LockFinding]:
        """Return what is wrong with a release on a page, and a newer one. Raises Unchecked."""
        key = locked, page.index_url, page.content.version
        findings = self._remembered.get(key)
        if findings is None:
            findings = await self._examine(page, locked)
            self._remembered[key] = findings
        return findings

    async def absence(
        self, locked: LockedRelease, index_key: str, listed: Sequence[File] | None
    ) -> LockFinding:
        """Return whether a release that an index lacks is "deleted" or "missing".

        `listed` are the project's files on that index, or None if the index denies its name.
        """
        await self._core.pages.writes.finish(locked.name)
        catalog = self._core.stored.catalog.for_index(index_key)
        tombstones = await asyncio.to_thread(catalog.tombstones, locked.name)
        finding = absence_of(locked, listed, tombstones)
        is_of_team = (
            index_key == OWN_INDEX and self._core.index.routes().source_of(locked.name) == TEAM
        )
        if is_of_team and finding["kind"] == "deleted":
            finding["reason"] = "somebody did that on the team's server, or a restore has lost it"
            finding["hint"] = "if it was lost, upload it again; otherwise use another release"
        return finding

    async def was_listed(self, locked: LockedRelease, index_key: str) -> bool:
        """Return whether an index once had the locked version, with whichever hashes."""

        def search_tombstones() -> bool:
            catalog = self._core.stored.catalog.for_index(index_key)
            return any(
                tombstone.was_listed and is_of_release(locked, tombstone.filename)
                for tombstone in catalog.tombstones(locked.name)
            )

        return await asyncio.to_thread(search_tombstones)

    async def _examine(self, page: Page, locked: LockedRelease) -> list[LockFinding]:
        listed = (await page.decode()).files
        if locked_files := await asyncio.to_thread(files_of, locked, listed):
            fault = yank_of(locked, locked_files)
        else:
            fault = await self._fault_of_unlisted(page, locked)
        if fault is not None and fault["kind"] == "missing":
            # An index that never had the release may have a stranger's project of the same name,
            # so its newer releases are not reported.
            return [fault]
        news = await asyncio.to_thread(newer_release, locked, listed)
        return [finding for finding in (fault, news) if finding is not None]

    async def _fault_of_unlisted(self, page: Page, locked: LockedRelease) -> LockFinding | None:
        """Return what is wrong with a release that a page lacks. Raises Unchecked.

        The index may have it all the same, if the node has left it out, as a mirror's rules do.
        """
        why_outdated = None
        if page.index_url == OWN_INDEX:
            explained = await explain_page(self._core, locked.name, OWN_INDEX, asks_upstream=True)
            file_outcomes = explained.files
            if not explained.is_current:
                why_outdated = explained.remark or NO_ANSWER
        else:
            served = (await page.decode()).files
            file_outcomes = await asyncio.to_thread(lambda: outcomes(served, page.steps()))
        # The index has the served files, and those that the node has left out unless as "deleted".
        on_index = [
            outcome.file
            for outcome in file_outcomes.values()
            if not (outcome.why and outcome.why.step == "deleted")
        ]
        if locked_files := files_of(locked, on_index):
            return yank_of(locked, locked_files)
        if why_outdated:
            raise Unchecked(why_outdated)
        return await self.absence(locked, page.index_url, on_index)
