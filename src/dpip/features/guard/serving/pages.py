"""The filter for rules: a page without the files that are blocked or in cooldown.

Stored pages never change. Rules are applied on the way out, so they take effect at once, work
offline, and can be undone.
"""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from cachetools import LRUCache
from msgspec import structs

from dpip.features.guard.rules import NoticeKind, Subject, listed_files, short_line
from dpip.simple.names import version_in
from dpip.simple.page import StepReason, WithheldRelease
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.page_values import offered
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Sequence

    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import ListedFile, Notice, ProjectRules
    from dpip.simple.model import Project
    from dpip.simple.page import FileAction, Page, PageRequest

MAX_NOTICES = 100_000
"""Notices in the decisions that are kept in memory."""
DECISION_AGE = 60.0
"""Seconds after which rules are applied again, because the source of a project may change."""


class Withheld(NamedTuple):
    """What the rules remove from one page."""

    removed: tuple[Notice, ...]
    pinned_only: tuple[Notice, ...]
    """Files in cooldown that the lock file of a running command names."""
    whole: Notice | None
    """The block of the whole project, if there is one."""
    releases: tuple[WithheldRelease, ...]
    """The releases of which no file is left."""


class _Decision(NamedTuple):
    withheld: Withheld
    rules_version: int
    until: float


class WithheldFiles:
    """The PageFilter for blocks and the cooldown."""

    def __init__(self, guards: GuardsByIndex) -> None:
        self._guards = guards
        self._decisions: LRUCache[Hashable, _Decision] = LRUCache(MAX_NOTICES, _size)
        """By the version of a page, so that it need not be decoded for each request."""

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page under the rules. Raises UpstreamInvalid if it cannot be decoded."""
        guard = self._guards.of(page.index_url)
        await guard.policy.wait_for_feeds()
        if not request.is_for_explanation:
            guard.activity.requests[page.name] += 1
        rules_version = guard.policy.version
        feeds_due_in = guard.policy.overdue_feeds.due_in(guard.policy.settings.page_max_age)
        if feeds_due_in < page.fresh_for:
            page = replace(page, fresh_for=feeds_due_in)
        if not (rules := guard.rules(page.name)):
            return page
        if (known := self._decision(page, rules_version)) is None:
            async with request.turn(page) as run:
                # Another request may have decided while this one waited for its turn.
                if (known := self._decision(page, rules_version)) is None:
                    withheld, until = await run(partial(_decide, guard, rules, page))
                    until = min(until, time.time() + DECISION_AGE)
                    known = _Decision(withheld, rules_version, until)
                    self._decisions[page.content.version] = known
        withheld = known.withheld
        page = replace(
            page,
            withheld=_for_user(page.name, withheld),
            withheld_releases=withheld.releases,
            fresh_for=min(page.fresh_for, known.until - time.time()),
        )
        if not (withheld.removed or withheld.pinned_only):
            # A decoded page in quarantine has no files, but the index's response may list them.
            # pip ignores the status, and would take them from its own cache.
            return page.filtered(offered, QUARANTINED, _why(withheld)) if withheld.whole else page
        return page.filtered(
            lambda project: without_withheld(project, withheld), withheld, _why(withheld)
        )

    def _decision(self, page: Page, rules_version: int) -> _Decision | None:
        """Return an earlier decision about a page, if it still holds."""
        known = self._decisions.get(page.content.version)
        if known is None or known.rules_version != rules_version or time.time() >= known.until:
            return None
        return known


def _why(withheld: Withheld) -> Callable[[FileAction, str], StepReason]:
    """Return a function that names the rule which has removed or yanked a file."""
    by_file: dict[str, Notice] = {}

    def why(_action: FileAction, filename: str) -> StepReason:
        if not by_file:
            # Not beforehand, because few requests ask why.
            by_file.update((n.filename, n) for n in (*withheld.removed, *withheld.pinned_only))
        notice = by_file.get(filename, withheld.whole)
        assert notice is not None, "only a notice changes a file"
        return StepReason(notice.kind, notice.message, notice.hint)

    return why


def _decide(guard: Guard, rules: ProjectRules, page: Page) -> tuple[Withheld, float]:
    """Return what is withheld from a page, and until when that holds."""
    try:
        files = listed_files(page.content.project)
    except UpstreamInvalid as error:
        message = f"cannot apply the cooldown and blocks to {page.name}: {error.message}"
        raise UpstreamInvalid(message) from None
    notices = guard.decide(rules, files)
    locked = {file.filename for file in files if file.key in guard.policy.locked}
    removed, pinned_only = [], []
    for notice in notices:
        if notice.kind is NoticeKind.COOLDOWN and notice.filename in locked:
            pinned_only.append(notice)
        elif notice.kind is not NoticeKind.ALLOWED:
            removed.append(notice)
    until = min((notice.until or inf for notice in notices), default=inf)
    whole = rules.block()
    releases = _without_any_file(page.name, files, removed, whole)
    return Withheld(
        removed=tuple(removed), pinned_only=tuple(pinned_only), whole=whole, releases=releases
    ), until


def _without_any_file(
    name: str, files: Sequence[ListedFile], removed: Sequence[Notice], whole: Notice | None
) -> tuple[WithheldRelease, ...]:
    """Return the releases that lose all their files."""
    if not removed:
        return ()
    left = {file.filename: file for file in files}
    releases = {}
    for notice in removed:
        file = left.pop(notice.filename, None)
        # With one reason for all releases, uv says it once.
        reason = (whole or notice).message
        release = WithheldRelease(notice.version, reason, file.upload_time if file else None)
        releases[Subject("", notice.version).key] = release
    # A release stays if one of its files does: a late wheel may be in cooldown, and its sdist not.
    for version in {version_in(filename, name) for filename in left}:
        releases.pop(Subject("", version).key, None)
    return tuple(releases.values())


def without_withheld(project: Project, withheld: Withheld) -> Project:
    """Return a page without some files and their versions, whose status names blocks (PEP 792)."""
    removed = {notice.filename for notice in withheld.removed}
    # pip and poetry look up locked files on the page. Only pins choose yanked files.
    yanked = {notice.filename: notice.message for notice in withheld.pinned_only}
    files = tuple(
        structs.replace(file, yanked=yanked[file.filename]) if file.filename in yanked else file
        for file in project.files
        if file.filename not in removed
    )
    # The list may say "1.0.0" where the names of the files say "1.0".
    gone = {Subject("", release.version).key for release in withheld.releases}
    versions = [each for each in project.versions if Subject("", each).key not in gone]
    project = replace(project, files=files, versions=tuple(versions))
    if withheld.whole is not None:
        return replace(project, status=QUARANTINED, status_reason=withheld.whole.message)
    blocks = dict.fromkeys(n.message for n in withheld.removed if n.kind is NoticeKind.BLOCKED)
    return replace(project, status_reason=short_line("; ".join(blocks))) if blocks else project


def _for_user(name: str, withheld: Withheld) -> tuple[str, ...]:
    """Return the last release that each kind of rule withholds, such as "flask 3.1 (cooldown)"."""
    # A cooldown does not apply to the releases in the lock file of a command.
    locked = {notice.version for notice in withheld.pinned_only}
    notices = [
        n for n in withheld.removed if n.kind is NoticeKind.BLOCKED or n.version not in locked
    ]
    if withheld.whole is not None:
        notices = [withheld.whole]
    last = {notice.kind: f"{name} {notice.version}".strip()[:200] for notice in notices}
    return tuple(f"{release} ({kind})" for kind, release in last.items())


def _size(decision: _Decision) -> int:
    return min(MAX_NOTICES, 10 + len(decision.withheld.removed))
