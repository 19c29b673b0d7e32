"""The node's side: it looks at the page of each locked release as an installer would get it.

A single check has the index confirm each page. With `--follow`, a page is requested only when it is
stale, so any number of watchers cost an index no more than one installer does. An outage leaves a
release unchecked, and is never taken for a deletion. Nor is the lack of a release that the node has
never seen listed: that one is "missing".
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
from dpip.base.http.urls import BY_REDIRECT, BY_UPSTREAM, REDIRECTS, index_root
from dpip.features.guard.rules import short_line
from dpip.features.watch.answers import (
    CHECK_LOCKED,
    NO_ANSWER,
    RULES_VERSION,
    LockedRelease,
    OtherIndex,
    page_url,
)
from dpip.features.watch.findings import (
    absence_of,
    files_of,
    finding,
    is_of_release,
    newer_release,
    project_finding,
    yank_of,
)
from dpip.node.for_commands.page_explanation import explain_page, outcomes
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.interfaces.service import Service
from dpip.node.relay.pages import is_anonymous
from dpip.simple.answers import LOGIN_HINT, IndexAnswer, IndexResponse, Stored, judge
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import ProjectExcluded, ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE, TEAM
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Hashable, Sequence

    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.watch.answers import LockCheck, LockFinding
    from dpip.node.core import NodeCore
    from dpip.simple.model import File
    from dpip.simple.page import Page
    from dpip.store.catalog.records import PageRecord

AT_ONCE = 8
REMEMBERED = 20_000
OFFLINE = "the node is offline"


@dataclass(frozen=True, slots=True)
class _Round:
    """The pages of other indexes that a command has `requested` since a time, and those `due`.

    With `confirms`, no page counts that is older than that time. The command also decides whether
    an index is believed that denies a name without a login: `doubts` has its answers so far.
    `due`, `denied` and `open_pages` are those of `LockCheck`.
    """

    requested: dict[str, str]
    since: float
    confirms: bool
    doubts: dict[str, str]
    due: list[list[str]] = field(default_factory=list)
    denied: dict[str, list[str]] = field(default_factory=dict)
    open_pages: dict[str, str] = field(default_factory=dict)

    def doubt_about(self, root: str, name: str) -> str:
        """Return why a denial without a login is not believed, or "". Raises _Unchecked."""
        if root not in self.doubts:
            self.denied.setdefault(root, []).append(name)
            raise _Unchecked(f"{root} does not show the project without a login")
        return self.doubts[root]


class _Unchecked(Exception):
    """It is not known what has happened to a release. The message says why."""


@dataclass(slots=True)
class _Search:
    """The search for one release on its indexes, and what those that lack it have said."""

    locked: LockedRelease
    indexes: list[OtherIndex]
    """The other indexes of the release, and then the targets of their redirects."""
    asks_own_index: bool
    on_first_page: list[LockFinding] | None = None
    """The findings on the first index that has the project without the release."""
    doubt: str | None = None
    """Why an index that has denied the name may have the release nevertheless."""

    def result(self, last: list[LockFinding]) -> list[LockFinding]:
        """Return the findings, given those on the last index that was asked. Raises _Unchecked."""
        if not any(found["kind"] == "missing" for found in last):
            return last
        if self.doubt:
            raise _Unchecked(self.doubt)
        return self.on_first_page or last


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
        self,
        releases: list[Any],
        requested: dict[str, str],
        since: float,
        doubts: dict[str, str],
        *,
        confirms: bool,
    ) -> LockCheck:
        # Until then, a name may be a private one of the team.
        await self._core.rule_checks.require()
        await self._guards.main.policy.wait_for_feeds()
        this = _Round(requested, since, confirms, doubts)
        all_locked = msgspec.convert(releases, list[LockedRelease])
        checks = (self._check(locked, this) for locked in all_locked)
        return {
            "findings": await asyncio.gather(*checks),
            "due": this.due,
            "denied": this.denied,
            "open_pages": this.open_pages,
        }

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
            keys = [*(index.key for index in locked.indexes), OWN_INDEX]
            for guard in map(self._guards.of, keys):
                if guard.rules(locked.name) and (
                    blocked := await asyncio.to_thread(_by_rules, guard, locked)
                ):
                    return [blocked, *(found for found in findings if found["kind"] == "released")]
            return findings

    async def _by_indexes(self, locked: LockedRelease, this: _Round) -> list[LockFinding]:
        """Ask one index after the other, so that none hears of a release that an earlier has."""
        own_index, name = self._core.index, locked.name
        routes = own_index.routes()
        is_routed = routes.source_of(name) != DEFAULT_SOURCE or any(
            fnmatchcase(name, pattern) for pattern in routes.patterns()
        )
        search = _Search(locked, list(locked.indexes), locked.is_on_default_index)
        if is_routed or routes.extends(name):
            return await self._by_own_index(search, this)
        for index in search.indexes:
            await own_index.upstream.prepare()
            root = index.key.removesuffix(UNVERIFIED)
            if root == own_index.upstream.root or not await own_index.may_ask(name, root):
                search.asks_own_index = True
                continue
            record = await self._answer_of(index, name, this)
            if record.absent:
                await self._go_past(search, index, record, this)
                findings = [await self._absence(locked, index.key, None)]
            else:
                page = await self._stored_page(index.key, name)
                findings = await self._on_page(locked, page)
                if is_anonymous(page.content) and not _is_absence(findings):
                    this.open_pages[root] = name
                if not (_is_absence(findings) and locked.searches_all):
                    return search.result(findings)
                search.on_first_page = search.on_first_page or findings
            if await asyncio.to_thread(self._has_listed, index.key, locked):
                return search.result(findings)
        if locked.unknown_place:
            # It may be a private name, of which upstream must not hear.
            raise _Unchecked(
                f"it may come from {locked.unknown_place};"
                " name its source with `dpip rules route set`"
            )
        if search.asks_own_index:
            return await self._by_own_index(search, this)
        return search.result([absence_of(locked, None, ())])

    async def _go_past(
        self, search: _Search, index: OtherIndex, denial: PageRecord, this: _Round
    ) -> None:
        """Let a search go on after an index has denied its name. Raises _Unchecked."""
        root = index.key.removesuffix(UNVERIFIED)
        if doubt := self._judge_denial(search, root, this, has_login=index.has_login):
            # Another index counts only if it has the files that are pinned by hash.
            was_listed = await asyncio.to_thread(self._has_listed, index.key, search.locked)
            if was_listed or not search.locked.hashes:
                raise _Unchecked(doubt)
            search.doubt = doubt
        if denial.http_status in REDIRECTS:
            self._follow_redirect(search, root, denial.location)

    def _judge_denial(self, search: _Search, root: str, this: _Round, *, has_login: bool) -> str:
        """Return why an index that has denied or redirected the name lacks a proof, or "".

        Each such answer comes here before the next index is asked. Raises _Unchecked.
        """
        if self._core.defaults.is_public_index(root):
            return ""
        if not has_login:
            return this.doubt_about(root, search.locked.name)
        # Nothing tells this answer from that to an expired login.
        search.doubt = search.doubt or f"{root} does not show the project; {LOGIN_HINT}"
        return ""

    def _follow_redirect(self, search: _Search, root: str, location: str) -> None:
        """Add the index to which another sends the names that it lacks, as pypiserver does."""
        target = index_root(location.rstrip("/").removesuffix(search.locked.name))
        if target is None or len(search.indexes) > 2 * len(search.locked.indexes):
            raise _Unchecked(f"{root} redirects to no other index")
        if self._core.defaults.is_public_index(target):
            search.asks_own_index = True
        else:
            search.indexes.append(OtherIndex(target))

    def _has_listed(self, key: str, locked: LockedRelease) -> bool:
        """Return whether an index has had the locked version, with whichever hashes. Blocks."""
        tombstones = self._core.stored.catalog.for_index(key).tombstones(locked.name)
        return any(gone.was_listed and is_of_release(locked, gone.filename) for gone in tombstones)

    async def _absence(
        self, locked: LockedRelease, key: str, listed: Sequence[File] | None
    ) -> LockFinding:
        """Return `absence_of` a release on the index with a key, by all that the node has seen."""
        await self._core.pages.writes.finish(locked.name)
        catalog = self._core.stored.catalog.for_index(key)
        found = absence_of(locked, listed, await asyncio.to_thread(catalog.tombstones, locked.name))
        is_teams = key == OWN_INDEX and self._core.index.routes().source_of(locked.name) == TEAM
        if is_teams and found["kind"] == "deleted":
            found["reason"] = "somebody did that on the team's server, or a restore has lost it"
            found["hint"] = "if it was lost, upload it again; otherwise use another release"
        return found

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

    async def _answer_of(self, index: OtherIndex, name: str, this: _Round) -> PageRecord:
        """Return the current answer of another index. Without one, its page becomes due."""
        settings, key = self._core.settings, index.key
        if index.why_not_asked:
            raise _Unchecked(index.why_not_asked)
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

    async def _by_own_index(self, search: _Search, this: _Round) -> list[LockFinding]:
        core, locked = self._core, search.locked
        request = PageRequest(locked.name, is_for_explanation=True)
        record = core.stored.catalog.page_record(locked.name)
        if record and record.source == DEFAULT_SOURCE and self._is_fresh(OWN_INDEX, record, this):
            request = replace(request, confirmed_since=record.confirmed_at)
        elif this.confirms:
            request = replace(request, freshness=Freshness.RELOADED)
        upstream = core.index.upstream
        has_login = upstream.sharing.has_needed_credentials
        try:
            page = await ExtendedPages(core.pages, core.index.routes).get(request)
        except ProjectNotFound as error:
            if isinstance(error, ProjectExcluded) or core.settings.offline:
                raise
            if core.index.routes().source_of(locked.name) == DEFAULT_SOURCE and (
                doubt := self._judge_denial(search, upstream.root, this, has_login=has_login)
            ):
                raise _Unchecked(search.doubt or doubt) from None
            return search.result([await self._absence(locked, OWN_INDEX, None)])
        if core.settings.offline:
            raise _Unchecked(OFFLINE)
        if page.is_stale or page.is_outage:
            raise _Unchecked(NO_ANSWER)
        if page.answered_by == BY_REDIRECT and (
            doubt := self._judge_denial(search, upstream.root, this, has_login=False)
        ):
            if not locked.hashes:
                raise _Unchecked(doubt)
            search.doubt = doubt
        findings = await self._on_page(locked, page)
        if page.answered_by == BY_UPSTREAM and not _is_absence(findings):
            this.open_pages[upstream.root] = locked.name
        return search.result(findings)

    async def _on_page(self, locked: LockedRelease, page: Page) -> list[LockFinding]:
        key = locked, page.index_url, page.content.version
        if (findings := self._known.get(key)) is None:
            listed = (await page.decode()).files
            files = await asyncio.to_thread(files_of, locked, listed)
            state = yank_of(locked, files) if files else await self._why_absent(locked, page)
            findings = [state] if state else []
            # An index that never had the release may have a stranger's project of the same name.
            is_same_project = state is None or state["kind"] != "missing"
            if is_same_project and (news := await asyncio.to_thread(newer_release, locked, listed)):
                findings.append(news)
            self._known[key] = findings
        return findings

    async def _why_absent(self, locked: LockedRelease, page: Page) -> LockFinding | None:
        """Return an absence, unless a step of the node has left it out, as a mirror's rules do."""
        is_current, remark = True, None
        if page.index_url == OWN_INDEX:
            explained = await explain_page(self._core, locked.name, OWN_INDEX, asks_upstream=True)
            known, is_current, remark = explained.files, explained.is_current, explained.remark
        else:
            served = (await page.decode()).files
            known = await asyncio.to_thread(lambda: outcomes(served, page.steps()))
        on_index = [
            outcome.file
            for outcome in known.values()
            if not (outcome.why and outcome.why.step == "deleted")
        ]
        if files := files_of(locked, on_index):
            return yank_of(locked, files)
        if not is_current:
            raise _Unchecked(remark or NO_ANSWER)
        return await self._absence(locked, page.index_url, on_index)


def _is_absence(findings: Sequence[LockFinding]) -> bool:
    return any(found["kind"] in {"deleted", "missing"} for found in findings)


def _by_rules(guard: Guard, locked: LockedRelease) -> LockFinding | None:
    """Return the block or the quarantine that covers a locked release. Blocks."""
    all_rules, stored = guard.rules(locked.name), guard.catalog.project(locked.name)
    listed = files_of(locked, stored.files if stored else ())
    files = [(file.filename, file.sha256 or "") for file in listed]
    files += [("", sha256) for sha256 in locked.hashes or [""]]
    for rules in (replace(all_rules, quarantine=None), all_rules):
        for filename, sha256 in files:
            reason = rules.why_blocked(locked.version, filename, sha256)
            if reason is None:
                continue
            if rules.quarantine:
                return project_finding("quarantined", locked, short_line(rules.quarantine.reason))
            reason = short_line(reason)
            if rules.block():
                return project_finding("blocked", locked, reason)
            if not rules.block(locked.version):
                reason = f"its file {filename or sha256}, {reason}"
            return finding("blocked", locked, reason)
    return None
