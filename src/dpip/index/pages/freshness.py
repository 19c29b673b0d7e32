"""When to ask upstream for a page again. Pure.

A page is fresh for `max_age` seconds after upstream confirmed it, and is revalidated afterwards. A
client may ask for a confirmed page, to see a release made a minute ago; then it is fresh for
`CONFIRMED_FOR` seconds, so that one request to upstream answers all clients of that moment. If
upstream fails, the stored page is served stale, and the delay before the next request to upstream
doubles with each failure: an outage slows down one request, not all. Without a stored page the
delay stays short. A 404 is cached for a shorter time, because new releases are often installed at
once.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

CONFIRMED_FOR = 2.0
"""Seconds for which upstream's response is shared by clients that ask for a confirmed page."""


class FreshnessDecision(enum.Enum):
    """How to answer a request for a page."""

    FRESH = "serve the stored page"
    ABSENT = "not found: upstream returned 404 a moment ago"
    ASK = "ask upstream; the stored page, if any, is the fallback"
    STALE = "serve the stored page as stale, without asking upstream"
    REFUSE = "fail: no page is stored, and upstream is not asked"


@dataclass(frozen=True, slots=True)
class FreshnessPolicy:
    """Durations in seconds: `max_age` for pages, `max_absent_age` for a 404."""

    max_age: float = 300.0
    max_absent_age: float = 20.0
    first_delay: float = 2.0
    max_delay: float = 120.0
    offline: bool = False

    def for_confirmed_pages(self) -> FreshnessPolicy:
        """Return the policy for clients that ask for a page which upstream has just confirmed."""
        return replace(
            self,
            max_age=min(self.max_age, CONFIRMED_FOR),
            max_absent_age=min(self.max_absent_age, CONFIRMED_FOR),
            max_delay=min(self.max_delay, CONFIRMED_FOR),
        )


@dataclass(frozen=True, slots=True)
class PageState:
    """What is known about a page; times are seconds on one clock.

    `confirmed_at` is the time of upstream's last successful response, None if there was none.
    `failures` counts failed requests since then, the last one at `failed_at`. `outage`: it was not
    answered, or with a temporary error.
    """

    confirmed_at: float | None = None
    stored: bool = False
    absent: bool = False
    failed_at: float = 0.0
    failures: int = 0
    outage: bool = False


def decide(known: PageState, now: float, policy: FreshnessPolicy) -> FreshnessDecision:
    """Return how to answer a request for a page at time `now`."""
    if policy.offline:
        return FreshnessDecision.STALE if known.stored else FreshnessDecision.REFUSE
    if _age(known, now) < (policy.max_absent_age if known.absent else policy.max_age):
        return FreshnessDecision.ABSENT if known.absent else FreshnessDecision.FRESH
    if retry_after(known, now, policy) > 0:
        return FreshnessDecision.STALE if known.stored else FreshnessDecision.REFUSE
    return FreshnessDecision.ASK


def retry_after(known: PageState, now: float, policy: FreshnessPolicy) -> float:
    """Return the seconds until upstream may be asked again."""
    if not known.failures or known.failed_at > now:
        return 0.0
    # Without a stored page, clients retry within seconds: let them through.
    return known.failed_at + retry_delay(known.failures if known.stored else 1, policy) - now


def retry_delay(failures: int, policy: FreshnessPolicy) -> float:
    """Return the delay in seconds after that many consecutive failures."""
    return min(policy.max_delay, policy.first_delay * 2.0 ** min(failures - 1, 16))


def is_older(before: int | None, serial: int | None, *, empty: bool) -> bool:
    """Return whether a page with this serial is older than the stored one with serial `before`.

    Caches in front of an index may return old pages, some without a serial, or empty. A page
    without a serial is only refused if it lists no files.
    """
    if before is None:
        return False
    return empty if serial is None else serial < before


def _age(known: PageState, now: float) -> float:
    if known.confirmed_at is None or known.confirmed_at > now:
        # If the clock was set back, the page must not stay fresh for ever.
        return float("inf")
    return now - known.confirmed_at
