"""Which projects a mirror must update, and whether to accept a page. Pure.

Pages of real indexes are not always consistent. A page can be older than the serial in the project
list, because both are cached: it is used if it is newer than the stored one, and requested again. A
page without a serial has an unknown one, not zero. An empty page only replaces a page with files
after several identical responses, or with a newer serial.

Each project has its own failures and retry delay, so none stops the whole sync.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.simple.model import ProjectEntry

MAX_RETRY_DELAY = 3600.0
MIN_CONFIRMATIONS = 3
"""Number of identical responses before a contradictory one is accepted."""
MAX_OLDER_ANSWERS = 12
"""These take over an hour, which no cache explains. Then the stored serial is the wrong one."""
DISTRUST_AFTER = 7 * 86400.0
"""Seconds after which a page is requested although its serial has not changed."""
MAX_DISTRUSTED = 1000
"""Such pages in one sync, so that they hold up no new release."""


@dataclass(frozen=True, slots=True)
class FollowedProject:
    """State of a mirrored project. Times are seconds since the epoch.

    `serial` is the newest one in upstream's project list; `listed` is whether the last list had the
    project. `due_at` is None if there is nothing to do. `failures` counts consecutive failures, the
    last one with the error `problem`. `checked_at` is the time of the last successful update.
    """

    name: str
    serial: int | None = None
    checked_at: float = 0.0
    listed: bool = True
    due_at: float | None = None
    failures: int = 0
    problem: str = ""


@dataclass(frozen=True, slots=True)
class SyncItem:
    """A project to update, with its serial in the project list if that has one."""

    name: str
    serial: int | None = None
    listed: bool = True


@dataclass(frozen=True, slots=True)
class PageSummary:
    """Serial of a page, and whether it lists no files."""

    serial: int | None
    empty: bool


def compare(
    known: Iterable[FollowedProject],
    listed: Iterable[ProjectEntry],
    *,
    recheck_before: float,
    now: float = 0.0,
) -> Iterator[SyncItem]:
    """Yield the projects that upstream's project list makes due; both inputs are sorted.

    If the list has no serials, projects last checked at `recheck_before` or earlier are due. A
    project that is not on the list is due each time, because only its page can say what has
    happened to it. Memory use is constant.
    """
    # Of several spellings of one name, the first counts.
    ours, theirs = iter(known), (next(same) for _, same in groupby(listed, attrgetter("key")))
    have, entry = next(ours, None), next(theirs, None)
    distrusted = 0
    while have is not None or entry is not None:
        if entry is not None and (have is None or entry.key < have.name):
            yield SyncItem(entry.key, entry.last_serial)
            entry = next(theirs, None)
        elif have is not None and (entry is None or have.name < entry.key):
            # One that is due already keeps the count of its failures.
            if have.listed or have.due_at is None:
                yield SyncItem(have.name, have.serial, listed=False)
            have = next(ours, None)
        elif have is not None and entry is not None:
            if is_due(have, entry.last_serial, recheck_before=recheck_before):
                yield SyncItem(entry.key, entry.last_serial)
            elif distrusted < MAX_DISTRUSTED and _is_unconfirmed(have, now):
                distrusted += 1
                yield SyncItem(entry.key, entry.last_serial)
            have, entry = next(ours, None), next(theirs, None)


def is_due(have: FollowedProject, serial: int | None, *, recheck_before: float) -> bool:
    """Return whether a listed project must be updated."""
    if not have.listed:
        return True
    if serial is None:
        return have.due_at is None and have.checked_at <= recheck_before
    # A serial that was too high has made the project fail, and would hide all later ones.
    return (
        have.serial is None or serial > have.serial or (have.failures > 0 and serial < have.serial)
    )


def _is_unconfirmed(have: FollowedProject, now: float) -> bool:
    return have.due_at is None and have.checked_at <= now - DISTRUST_AFTER


@dataclass(frozen=True, slots=True)
class PageDecision:
    """Whether to `accept` a page; `problem` is the reason to request it again, if any."""

    accept: bool
    problem: str = ""


def judge_page(
    before: PageSummary | None, answer: PageSummary, target: int | None, failures: int
) -> PageDecision:
    """Compare a page with the stored one and with the serial in the project list."""
    is_older = before is not None and _is_older(before.serial, answer.serial)
    is_doubtful = failures < MAX_OLDER_ANSWERS or answer.empty or _is_older(target, answer.serial)
    if is_older and is_doubtful:
        return PageDecision(accept=False, problem="upstream's page is older than the stored one")
    blank = answer.empty and before is not None and not before.empty
    if blank and answer.serial is None and failures + 1 < MIN_CONFIRMATIONS:
        return PageDecision(
            accept=False, problem="upstream's page lists no files, and has no serial"
        )
    if _is_older(target, answer.serial):
        return PageDecision(accept=not blank, problem="upstream's page is older than its list says")
    return PageDecision(accept=True)


def retry_delay(failures: int) -> float:
    """Return the seconds to wait after so many consecutive failures: one, then doubling."""
    return backoff(failures, first=1.0, longest=MAX_RETRY_DELAY)


def is_absence_confirmed(*, listed: bool, existed: bool, failures: int) -> bool:
    """Return whether a 404 means that a project was deleted, or contradicts the list for now."""
    return not listed or not existed or failures + 1 >= MIN_CONFIRMATIONS


def _is_older(wanted: int | None, serial: int | None) -> bool:
    return wanted is not None and serial is not None and serial < wanted
