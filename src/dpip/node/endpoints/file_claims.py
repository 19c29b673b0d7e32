"""Whether what a stored page says about a file counts for the request of a tool. Pure.

A page claims that the file at some URL has some hash. The store is by hash, so whoever is believed
decides which bytes the tool gets for that URL. But any index can list any URL with the hash of its
own file, and anybody can answer for a host whose certificate is not checked. So:

1. What came without a check of the certificate never serves a request that wants one.
2. An index speaks for its own host. Upstream and the public index also speak for the hosts of
   their files, unless the command has a login or another index there.
3. Any other claim must be confirmed once, by a download from the URL. Only a command that uses the
   index tries that, because a wrong hash would fail it.
4. Without a hash, the file may be replaced at any time, so the host is asked if it can be.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from dpip.http.urls import origin


class FileDecision(enum.Enum):
    """What to do with a claim."""

    IGNORE = "it does not count for this request"
    USE = "send the stored copy; without one, download the file"
    CONFIRM = "download the file, whatever is stored"
    REVALIDATE = "download the file; the stored copy is the fallback in an outage"


@dataclass(frozen=True, slots=True, kw_only=True)
class PageClaim:
    """A file on a stored page of the index at `index_url`."""

    index_url: str
    is_verified: bool
    """Whether the page came with a check of the index's certificate."""
    is_default: bool
    """Whether the index is upstream or the public index."""
    has_hash: bool
    """Whether the index gives one, as opposed to the node knowing it from a download."""
    is_stored: bool
    """Whether the store has a file with this hash, from wherever."""
    was_downloaded: bool
    """Whether that file has come from the URL on the page."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedFile:
    """The request of a tool for the file at `url`."""

    url: str
    is_verified: bool
    """Whether the tool checks the certificate of the host."""
    has_login: bool
    indexes: tuple[str, ...]
    """The extra indexes that the command uses."""
    is_at_default_host: bool
    """Whether upstream or the public index is known to have its files on the host."""
    may_revalidate: bool
    """Whether the tool wants the content, and the host is not known to be down."""


def decide(claim: PageClaim, wanted: WantedFile) -> FileDecision:
    """Return what to do with a claim about the URL that is wanted."""
    if wanted.is_verified and not claim.is_verified:
        return FileDecision.IGNORE
    if claim.is_verified and not wanted.is_verified and not claim.has_hash:
        # Nothing would check this download, and verified requests would get it later.
        return FileDecision.IGNORE
    if not (claim.was_downloaded or _speaks_for_host(claim, wanted)):
        if claim.index_url not in wanted.indexes:
            return FileDecision.IGNORE
        return FileDecision.CONFIRM if claim.is_stored else FileDecision.USE
    if claim.is_stored and not claim.has_hash and wanted.may_revalidate:
        return FileDecision.REVALIDATE
    return FileDecision.USE


def _speaks_for_host(claim: PageClaim, wanted: WantedFile) -> bool:
    host = origin(wanted.url)
    if origin(claim.index_url) == host:
        return True
    is_someone_elses = wanted.has_login or host in map(origin, wanted.indexes)
    return claim.is_default and wanted.is_at_default_host and not is_someone_elses
