"""When to ask an index for a page again. Pure.

A page is fresh for `max_age` seconds after the index confirmed it, and is revalidated afterwards. A
client may ask for a confirmed page, to see a release made a minute ago; then it is fresh for
`confirmed_for` seconds, so that one request to the index answers all clients of that moment. If
the index fails, the stored page is served stale, and the delay before the next request doubles with
each failure: an outage slows down one request, not all. Without a stored page the delay stays
short. A 404 is cached for a shorter time, because new releases are often installed at once.

A tool behind the proxy believes that it talks to the index itself. The same rule applies to it,
with the numbers of `FreshnessPolicy.for_tool`: it gets nothing that its own HTTP cache could not
have given it.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff
from dpip.simple.page import Freshness

if TYPE_CHECKING:
    from dpip.simple.page import PageRequest


class FreshnessDecision(enum.Enum):
    """How to answer a request for a page."""

    FRESH = "serve the stored page"
    ABSENT = "not found: the index returned 404 a moment ago"
    ASK = "ask the index; the stored page, if any, is the fallback"
    BACK_OFF = "do as after the last request, which failed a moment ago"
    OFFLINE = "the index must not be asked"


@dataclass(frozen=True, slots=True)
class FreshnessPolicy:
    """Durations in seconds: `max_age` for pages, `max_absent_age` for a 404."""

    max_age: float = 300.0
    max_absent_age: float = 20.0
    confirmed_for: float = 2.0
    first_delay: float = 2.0
    max_delay: float = 120.0
    obeys_index: bool = False
    """Whether a page is fresh no longer than the index allows by Cache-Control."""
    offline: bool = False
    is_local: bool = False
    """Whether the source is in the home, so that reading it asks nobody."""

    @classmethod
    def for_tool(cls, max_age: float, *, has_credentials: bool, offline: bool) -> FreshnessPolicy:
        """Return the policy for a tool that takes the node for the index."""
        return cls(
            # The credentials may have changed since last time, or may have been revoked.
            max_age=0.0 if has_credentials else max_age,
            max_absent_age=0.0,
            confirmed_for=0.0,
            # A tool backs off between its retries itself, and each of them must reach the index.
            max_delay=0.0,
            obeys_index=True,
            offline=offline,
        )


@dataclass(frozen=True, slots=True)
class PageState:
    """What is known about a page and its index; times are seconds on one clock."""

    confirmed_at: float | None = None
    """When the index last confirmed the page; None if that does not count for this client."""
    stored: bool = False
    absent: bool = False
    failures: int = 0
    """Requests for the page that have failed since then."""
    failed_at: float = 0.0
    index_max_age: float = 0.0
    """Seconds for which the index allows caches to use the page."""
    is_index_answering: bool = False
    is_index_failing: bool = False


def decide(
    request: PageRequest, known: PageState, now: float, policy: FreshnessPolicy
) -> FreshnessDecision:
    """Return how to answer a request for a page at time `now`."""
    if policy.offline or (request.freshness is Freshness.STORED and not policy.is_local):
        return FreshnessDecision.OFFLINE
    if _age(known, now) < _max_age(request, known, policy):
        return FreshnessDecision.ABSENT if known.absent else FreshnessDecision.FRESH
    if retry_after(request, known, now, policy) > 0:
        return FreshnessDecision.BACK_OFF
    return FreshnessDecision.ASK


def _max_age(request: PageRequest, known: PageState, policy: FreshnessPolicy) -> float:
    if request.freshness is Freshness.RELOADED:
        return 0.0
    since = request.confirmed_since
    is_from_this_install = since is not None and (known.confirmed_at or 0.0) >= since
    if known.stored and is_from_this_install:
        # pip asks for a confirmed page each time, also for the same page within one install.
        return inf
    max_age = policy.max_absent_age if known.absent else policy.max_age
    if _needs_confirmation(request, known):
        max_age = min(max_age, policy.confirmed_for)
    if policy.obeys_index:
        # Just after the network is gone, a page would offer files that cannot be downloaded.
        return min(max_age, known.index_max_age) if known.is_index_answering else 0.0
    return max_age


def _needs_confirmation(request: PageRequest, known: PageState) -> bool:
    # If another request has failed, this page may offer files that cannot be downloaded.
    return request.freshness in {Freshness.CONFIRMED, Freshness.RELOADED} or known.is_index_failing


def retry_after(
    request: PageRequest, known: PageState, now: float, policy: FreshnessPolicy
) -> float:
    """Return the seconds until the index may be asked again."""
    if not known.failures or known.failed_at > now:
        return 0.0
    # Without a stored page, clients retry within seconds: let them through.
    delay = retry_delay(known.failures if known.stored else 1, policy)
    if _needs_confirmation(request, known):
        delay = min(delay, policy.confirmed_for)
    return known.failed_at + delay - now


def retry_delay(failures: int, policy: FreshnessPolicy) -> float:
    """Return the delay in seconds after that many consecutive failures."""
    return backoff(failures, first=policy.first_delay, longest=policy.max_delay)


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
        return inf
    return now - known.confirmed_at
