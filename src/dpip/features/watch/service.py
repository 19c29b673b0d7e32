"""The node's side: it looks at the page of each locked release as an installer would get it.

A single check has the index confirm each page. With `--follow`, a page is requested only when it is
stale, so any number of watchers cost an index no more than one installer does. An outage leaves a
release unchecked, and is never taken for a deletion.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any

import msgspec
from cachetools import LRUCache
from packaging.version import InvalidVersion, Version

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import MAX_LIFETIME
from dpip.base.http.urls import REDIRECTS, index_root
from dpip.features.guard.rules import short_line
from dpip.features.watch.answers import (
    CHECK_LOCKED,
    NO_ANSWER,
    RULES_VERSION,
    LockedRelease,
    page_url,
)
from dpip.features.watch.findings import files_of, finding, newer_release, project_finding, yank_of
from dpip.node.for_commands.page_explanation import explain_page, outcomes
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.interfaces.service import Service
from dpip.simple.answers import IndexAnswer, IndexResponse, Stored, judge
from dpip.simple.model import File
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import ProjectExcluded, ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Hashable

    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.watch.answers import LockCheck, LockFinding
    from dpip.node.core import NodeCore
    from dpip.simple.page import Page
    from dpip.store.catalog.records import PageRecord

AT_ONCE = 8
REMEMBERED = 20_000
OFFLINE = "the node is offline"


@dataclass(frozen=True, slots=True)
class _Round:
    """The pages of other indexes that a command has `requested` since a time, and those `due`.

    With `confirms`, no page counts that is older than that time.
    """

    requested: dict[str, str]
    since: float
    confirms: bool
    due: list[list[str]] = field(default_factory=list)


class _Unchecked(Exception):
    """It is not known what has happened to a release. The message says why."""


class WatchService(Service):
    """Answers `dpip outdated`."""

    def __init__(self, core: NodeCore, guards: GuardsByIndex) -> None:
        self._core = core
        self._guards = guards
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._known: LRUCache[Hashable, list[LockFinding]] = LRUCache(REMEMBERED)
        """By the release and the version of its page, which then need not be decoded again."""
        self.admin_handlers = [
            CHECK_LOCKED.handled_by(self._check_all),
            RULES_VERSION.handled_by(self._rules_version),
        ]

    async def _rules_version(self) -> str:
        return f"{self._guards.main.policy.version} {self._core.changes.count}"

    async def _check_all(
        self, releases: list[Any], requested: dict[str, str], since: float, *, confirms: bool
    ) -> LockCheck:
        # Until then, a name may be a private one of the team.
        await self._core.rule_checks.require()
        await self._guards.main.policy.wait_for_feeds()
        this = _Round(requested, since, confirms)
        checks = (self._check(x, this) for x in msgspec.convert(releases, list[LockedRelease]))
        return {"findings": await asyncio.gather(*checks), "due": this.due}

    async def _check(self, locked: LockedRelease, this: _Round) -> list[LockFinding]:
        try:
            Version(locked.version)
        except InvalidVersion:
            return [finding("unchecked", locked, "that is no valid version")]
        async with self._turns:
            try:
                findings = [] if locked.is_local else await self._by_indexes(locked, this)
            except _Unchecked as doubt:
                findings = [finding("unchecked", locked, str(doubt))]
            except DpipError as error:
                findings = [finding("unchecked", locked, error.message)]
            # After the page, which may have brought a quarantine. It explains why a file is gone.
            for guard in map(self._guards.of, (*locked.indexes, OWN_INDEX)):
                if guard.rules(locked.name) and (
                    blocked := await asyncio.to_thread(_by_rules, guard, locked)
                ):
                    return [blocked, *(each for each in findings if each["kind"] == "released")]
            return findings

    async def _by_indexes(self, locked: LockedRelease, this: _Round) -> list[LockFinding]:
        """Ask one index after the other, so that none hears of a release that an earlier has."""
        index, name = self._core.index, locked.name
        routes = index.routes()
        is_routed = routes.source_of(name) != DEFAULT_SOURCE or any(
            fnmatchcase(name, pattern) for pattern in routes.patterns()
        )
        if is_routed or routes.extends(name):
            return await self._by_own_index(locked, this)
        is_on_default, found = locked.is_on_default_index, None
        others = list(locked.indexes)
        for key in others:
            await index.upstream.prepare()
            root = key.removesuffix(UNVERIFIED)
            if root == index.upstream.root or not await index.may_ask(name, root):
                is_on_default = True
                continue
            record = await self._answer_of(key, name, this)
            if record.absent and record.http_status in REDIRECTS:
                # As pypiserver does for the names that it lacks.
                target = index_root(record.location.rstrip("/").removesuffix(name))
                if target is None or len(others) > 2 * len(locked.indexes):
                    raise _Unchecked(f"{root} redirects to no other index")
                if self._core.defaults.is_public_index(target):
                    is_on_default = True
                else:
                    others.append(target)
            elif not record.absent:
                findings = await self._on_page(locked, await self._stored_page(key, name))
                is_deleted = any(each["kind"] == "deleted" for each in findings)
                if not (is_deleted and locked.searches_all):
                    return findings
                found = found or findings
            if await asyncio.to_thread(self._has_listed, key, locked):
                return found or [finding("deleted", locked)]
        if locked.unknown_place:
            # It may be a private name, of which upstream must not hear.
            raise _Unchecked(
                f"it may come from {locked.unknown_place};"
                " name its source with `dpip rules route set`"
            )
        if is_on_default:
            return await self._by_own_index(locked, this)
        return found or [finding("deleted", locked)]

    def _has_listed(self, key: str, locked: LockedRelease) -> bool:
        gone = self._core.stored.catalog.for_index(key).tombstones(locked.name)
        return bool(files_of(locked, (File(x.filename, "") for x in gone if x.was_listed)))

    def _is_fresh(self, key: str, record: PageRecord, this: _Round) -> bool:
        """Return whether a page is within `page_max_age`, or the longer time of its index."""
        if record.confirmed_at >= this.since:
            return True
        if this.confirms:
            return False
        age = time.time() - record.confirmed_at
        if age < self._core.settings.page_max_age:
            return age >= 0
        content = self._core.stored.catalog.for_index(key).content(record.name)
        head = content.head if content else None
        return head is not None and age < min(head.max_age, MAX_LIFETIME)

    async def _answer_of(self, key: str, name: str, this: _Round) -> PageRecord:
        """Return the current answer of another index. Without one, its page becomes due."""
        settings = self._core.settings
        if settings.offline:
            raise _Unchecked(OFFLINE)
        if not settings.cache_extra_indexes:
            raise _Unchecked("it has another index; run `dpip config unset cache_extra_indexes`")
        await self._core.pages.writes.finish(name)
        record = self._core.stored.catalog.for_index(key).page_record(name)
        if record and self._is_fresh(key, record, this):
            last = IndexResponse(name, page_url(key, name), record.http_status)
            if not record.absent or judge(last, Stored.NO_PAGE) is IndexAnswer.NO_PROJECT:
                return record
        if (url := page_url(key, name)) not in this.requested:
            this.due.append([key, name])
        raise _Unchecked(this.requested.get(url, NO_ANSWER))

    async def _stored_page(self, key: str, name: str) -> Page:
        pages, request = self._core.pages, PageRequest(name, is_for_explanation=True)

        async def stored() -> Page:
            # Only commands have credentials for this index, so its cache takes it for unreachable.
            return replace(await pages.of_index(key).get(request), is_stale=False, is_outage=False)

        return await pages.filter(stored(), key, request)

    async def _by_own_index(self, locked: LockedRelease, this: _Round) -> list[LockFinding]:
        core, request = self._core, PageRequest(locked.name, is_for_explanation=True)
        record = core.stored.catalog.page_record(locked.name)
        if record and record.source == DEFAULT_SOURCE and self._is_fresh(OWN_INDEX, record, this):
            request = replace(request, confirmed_since=record.confirmed_at)
        elif this.confirms:
            request = replace(request, freshness=Freshness.RELOADED)
        try:
            page = await ExtendedPages(core.pages, core.index.routes).get(request)
        except ProjectNotFound as error:
            if isinstance(error, ProjectExcluded) or core.settings.offline:
                raise
            return [project_finding("deleted", locked)]
        if core.settings.offline:
            raise _Unchecked(OFFLINE)
        if page.is_stale or page.is_outage:
            raise _Unchecked(NO_ANSWER)
        return await self._on_page(locked, page)

    async def _on_page(self, locked: LockedRelease, page: Page) -> list[LockFinding]:
        key = locked, page.index_url, page.content.version
        if (findings := self._known.get(key)) is None:
            listed = (await page.decode()).files
            files = await asyncio.to_thread(files_of, locked, listed)
            state = yank_of(locked, files) if files else await self._why_absent(locked, page)
            newer = await asyncio.to_thread(newer_release, locked, listed)
            findings = self._known[key] = [each for each in (state, newer) if each is not None]
        return findings

    async def _why_absent(self, locked: LockedRelease, page: Page) -> LockFinding | None:
        """Return a deletion, unless a step of the node has left it out, as a mirror's rules do."""
        doubt = None
        if page.index_url == OWN_INDEX:
            explained = await explain_page(self._core, locked.name, OWN_INDEX, asks_upstream=True)
            known, doubt = explained.files, None if explained.is_current else explained.remark
        else:
            known = await asyncio.to_thread(lambda: outcomes((), page.steps()))
        left_out = (x.file for x in known.values() if not (x.why and x.why.step == "deleted"))
        if files := files_of(locked, left_out):
            return yank_of(locked, files)
        if doubt is not None:
            raise _Unchecked(doubt or NO_ANSWER)
        return finding("deleted", locked)


def _by_rules(guard: Guard, locked: LockedRelease) -> LockFinding | None:
    rules, stored = guard.rules(locked.name), guard.catalog.project(locked.name)
    files = [(x.filename, x.sha256 or "") for x in files_of(locked, stored.files if stored else ())]
    files += [("", sha256) for sha256 in locked.hashes or [""]]
    for each in (replace(rules, quarantine=None), rules):
        for filename, sha256 in files:
            if notice := each.block(locked.version, filename, sha256):
                reason = notice.message.partition(" is blocked ")[2]
                if each is rules and rules.quarantine:
                    return project_finding(
                        "quarantined", locked, short_line(rules.quarantine.reason)
                    )
                if each.block():
                    return project_finding("blocked", locked, reason)
                if not each.block(locked.version):
                    reason = f"its file {filename or sha256}, {reason}"
                return finding("blocked", locked, reason)
    return None
