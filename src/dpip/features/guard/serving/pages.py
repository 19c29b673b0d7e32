"""The filter for rules: a page without the files that are blocked or in cooldown.

Stored pages never change. Rules are applied on the way out, so they take effect at once, work
offline, and can be undone. A decision about a page is kept with all that it was made from, so a
change of the rules has only those pages decoded again that it concerns.
"""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from cachetools import LRUCache
from msgspec import structs

from dpip.base.errors import DpipError
from dpip.features.guard.rules import NoticeKind, ProjectRules, Subject, listed_files, short_line
from dpip.simple.names import version_in
from dpip.simple.page import StepReason, WithheldRelease
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.page_values import offered
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Mapping, Sequence

    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import ListedFile, Notice, RuleEntry
    from dpip.simple.model import Project
    from dpip.simple.page import FileAction, Page, PageRequest

MAX_NOTICES = 100_000
"""Notices in the decisions that are kept in memory."""
MAX_CHANGED_HASHES = 100
"""If the blocks of more hashes have changed, decoding a page is faster than looking them up."""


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
    """What some rules withhold from a page. The defaults are what no rules do."""

    rules: ProjectRules
    withheld: Withheld = Withheld((), (), None, ())
    since: float = -inf
    until: float = inf
    young: frozenset[str] = frozenset()
    """The keys of the files in cooldown."""
    locked: frozenset[str] = frozenset()
    """Those of them that the lock file of a running command has named."""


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
        feeds_due_in = guard.policy.overdue_feeds.due_in(guard.policy.settings.page_max_age)
        if feeds_due_in < page.fresh_for:
            page = replace(page, fresh_for=feeds_due_in)
        if not (rules := guard.rules(page.name)):
            return page
        if (known := self._decision(guard, rules, page)) is None:
            async with request.turn(page) as run:
                # While this request waited, the rules may have changed, or another have decided.
                rules = guard.rules(page.name)
                if (known := self._decision(guard, rules, page)) is None:
                    known = await run(partial(_decide, guard, rules, page))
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

    def _decision(self, guard: Guard, rules: ProjectRules, page: Page) -> _Decision | None:
        """Return a decision about a page that needs no decoding: an earlier one that holds."""
        known = self._decisions.get(page.content.version) or _Decision(ProjectRules(rules.name))
        if not known.since <= time.time() < known.until:
            return None
        if known.young & guard.policy.locked != known.locked:
            return None
        if replace(known.rules, hashes={}) != replace(rules, hashes={}):
            return None
        if known.rules.hashes is not rules.hashes:
            if _may_list_changed_hash(guard, page, known.rules.hashes, rules.hashes):
                return None
            known = self._decisions[page.content.version] = known._replace(rules=rules)
        return known


def _may_list_changed_hash(
    guard: Guard, page: Page, before: Mapping[str, RuleEntry], now: Mapping[str, RuleEntry]
) -> bool:
    """Return whether a page may have a file whose hash was blocked or unblocked."""
    changed = {sha256 for sha256, _ in before.items() ^ now.items()}
    if not changed:
        return False
    if len(changed) > MAX_CHANGED_HASHES:
        return True
    try:
        is_listed = any(guard.catalog.lists(page.name, sha256) for sha256 in changed)
        # The catalog knows only the page that it has now, without the files that filters add.
        return is_listed or guard.catalog.revision(page.name) != page.content.version
    except DpipError:
        return True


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


def _decide(guard: Guard, rules: ProjectRules, page: Page) -> _Decision:
    """Return what is withheld from a page, and for how long that holds."""
    try:
        files = listed_files(page.content.project)
    except UpstreamInvalid as error:
        message = f"cannot apply the cooldown and blocks to {page.name}: {error.message}"
        raise UpstreamInvalid(message) from None
    notices = guard.decide(rules, files)
    in_cooldown = {notice.filename for notice in notices if notice.kind is NoticeKind.COOLDOWN}
    young = frozenset(file.key for file in files if file.filename in in_cooldown)
    locked_keys = young & guard.policy.locked
    locked = {file.filename for file in files if file.key in locked_keys}
    removed, pinned_only = [], []
    for notice in notices:
        if notice.kind is NoticeKind.COOLDOWN and notice.filename in locked:
            pinned_only.append(notice)
        elif notice.kind is not NoticeKind.ALLOWED:
            removed.append(notice)
    until = min((notice.until or inf for notice in notices), default=inf)
    whole = rules.block()
    releases = _without_any_file(page.name, files, removed, whole)
    withheld = Withheld(tuple(removed), tuple(pinned_only), whole, releases)
    # If the clock is put back, a file may be in cooldown again.
    return _Decision(rules, withheld, time.time(), until, young, locked_keys)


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
