"""The node's side: it looks at the page of each locked release as an installer would get it.

A page is requested only when it is stale, so any number of watchers cost an index no more than one
installer does. An outage leaves a release unchecked, and is never taken for a deletion.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any

import msgspec
from cachetools import LRUCache
from packaging.version import InvalidVersion, Version

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root
from dpip.features.watch.answers import CHECK_LOCKED, RULES_VERSION, LockedRelease
from dpip.features.watch.findings import files_of, finding, newer_release, yank_of
from dpip.node.for_commands.page_explanation import explain_page
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.interfaces.service import Service
from dpip.simple.page import PageRequest
from dpip.simple.repository import ProjectExcluded, ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Hashable

    from dpip.features.guard.policy.policy import Guard
    from dpip.features.watch.answers import LockFinding
    from dpip.node.core import NodeCore
    from dpip.simple.page import Page

AT_ONCE = 8
REMEMBERED = 20_000


class WatchService(Service):
    """Answers `dpip peers events -r`."""

    def __init__(self, core: NodeCore, guard: Guard) -> None:
        self._core = core
        self._guard = guard
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._known: LRUCache[Hashable, list[LockFinding]] = LRUCache(REMEMBERED)
        """By the release and the version of its page, which then need not be decoded again."""
        self.admin_handlers = [
            CHECK_LOCKED.handled_by(self._check_all),
            RULES_VERSION.handled_by(self._rules_version),
        ]

    async def _rules_version(self) -> str:
        return f"{self._guard.policy.version} {self._core.changes.count}"

    async def _check_all(self, releases: list[Any]) -> list[LockFinding]:
        # Until then, a name may be a private one of the team.
        await self._core.rule_checks.require()
        await self._guard.policy.wait_for_feeds()
        checks = map(self._check, msgspec.convert(releases, list[LockedRelease]))
        return [found for findings in await asyncio.gather(*checks) for found in findings]

    async def _check(self, locked: LockedRelease) -> list[LockFinding]:
        try:
            Version(locked.version)
        except InvalidVersion:
            return [finding("unchecked", locked, "that is no valid version")]
        async with self._turns:
            try:
                findings = await self._by_index(locked)
            except DpipError as error:
                is_gone = isinstance(error, ProjectNotFound) and not isinstance(
                    error, ProjectExcluded
                )
                findings = [
                    finding("deleted", locked)
                    if is_gone
                    else finding("unchecked", locked, error.message)
                ]
            # After the page, which may have brought a quarantine. It explains why a file is gone.
            if blocked := await asyncio.to_thread(self._by_rules, locked):
                return [blocked, *(each for each in findings if each["kind"] == "released")]
            return findings

    def _by_rules(self, locked: LockedRelease) -> LockFinding | None:
        if not (rules := self._guard.rules(locked.name)):
            return None
        stored = self._guard.catalog.project(locked.name)
        files = [
            (x.filename, x.sha256 or "") for x in files_of(locked, stored.files if stored else ())
        ]
        files += [("", sha256) for sha256 in locked.hashes or [""]]
        for each in (replace(rules, quarantine=None), rules):
            for filename, sha256 in files:
                if notice := each.block(locked.version, filename, sha256):
                    is_quarantine = each is rules
                    reason = notice.message.partition(" is blocked ")[2]
                    return finding("quarantined" if is_quarantine else "blocked", locked, reason)
        return None

    async def _by_index(self, locked: LockedRelease) -> list[LockFinding]:
        core, name = self._core, locked.name
        routes = core.index.routes()
        is_routed = routes.source_of(name) != DEFAULT_SOURCE or any(
            fnmatchcase(name, pattern) for pattern in routes.patterns()
        )
        if locked.indexes and not is_routed:
            await core.index.upstream.prepare()
            for url in locked.indexes:
                if index_root(url) != core.index.upstream.root:
                    # It may be a private name, of which upstream must not hear.
                    reason = f"it may come from {url}; name its source with `dpip rules route set`"
                    return [finding("unchecked", locked, reason)]
        request = PageRequest(name, is_for_explanation=True)
        page = await ExtendedPages(core.pages, core.index.routes).get(request)
        if page.is_stale or page.is_outage or core.settings.offline:
            return [finding("unchecked", locked, "its index does not answer")]
        key = locked, page.content.version
        if (findings := self._known.get(key)) is None:
            findings = await self._on_page(locked, page)
            if all(each["kind"] != "unchecked" for each in findings):
                self._known[key] = findings
        return findings

    async def _on_page(self, locked: LockedRelease, page: Page) -> list[LockFinding]:
        listed = (await page.decode()).files
        files = await asyncio.to_thread(files_of, locked, listed)
        state = yank_of(locked, files) if files else await self._why_absent(locked)
        newer = await asyncio.to_thread(newer_release, locked, listed)
        return [each for each in (state, newer) if each is not None]

    async def _why_absent(self, locked: LockedRelease) -> LockFinding | None:
        """Return a deletion, unless a step of the node has left it out, as a mirror's rules do."""
        explained = await explain_page(self._core, locked.name, OWN_INDEX, asks_upstream=True)
        outcomes = (x for x in explained.files.values() if not (x.why and x.why.step == "deleted"))
        if files := files_of(locked, (outcome.file for outcome in outcomes)):
            return yank_of(locked, files)
        if not explained.is_current:
            return finding("unchecked", locked, explained.remark)
        return finding("deleted", locked)
