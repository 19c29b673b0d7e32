"""Whether what a stored page says about a file counts for the request of a tool. Pure.

The store is by hash, so whoever says which hash a URL has decides which bytes the tool gets for it.
But any index can list any URL with the hash of its own file, even on its own host: registries and
buckets have many tenants. And anybody can answer for a host whose certificate is not checked. So:

1. What came without a check of the certificate never serves a request that wants one.
2. If the command has read the page, the hash on it is enough. The tool has chosen the file from
   that page, so its index could have sent it anything anyway.
3. Otherwise a stored file is sent for a URL that it has come from. For others, the host is asked.
4. During an outage no host can be asked. Then a command trusts the indexes that it uses about their
   own hosts. It also trusts upstream and the public index about the hosts of their files, unless it
   has credentials or another index there.
5. Without a hash, the file may be replaced at any time, so the host is asked if it can be.

A hash that the command itself gives, as in a lock file, needs no page at all: see `decision.py`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from dpip.base.http.urls import origin_of


class ClaimDecision(enum.Enum):
    """What to do with a claim."""

    IGNORE = "it does not count for this request"
    USE = "send the stored copy; without one, download the file"
    CONFIRM = "download the file, whatever is stored"
    REVALIDATE = "download the file; the stored copy is the fallback in an outage"


@dataclass(frozen=True, slots=True, kw_only=True)
class PageClaim:
    """A file at `url`, on a stored page of the index at `index_url`."""

    url: str
    index_url: str
    was_tls_verified: bool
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
    verify_tls: bool
    """Whether the tool checks the certificate of the host."""
    has_credentials: bool
    indexes: tuple[str, ...]
    """The extra indexes that the command is configured with."""
    read_from: tuple[str, ...]
    """The indexes from which the command has got the page of the file's project."""
    is_at_default_host: bool
    """Whether upstream or the public index is known to have its files on the host."""
    may_revalidate: bool
    """Whether the host is not known to be down."""


def decide(claim: PageClaim, wanted: WantedFile) -> ClaimDecision:
    """Return what to do with a claim about the URL that is wanted."""
    if wanted.verify_tls and not claim.was_tls_verified:
        return ClaimDecision.IGNORE
    if claim.was_tls_verified and not wanted.verify_tls and not claim.has_hash:
        # Nothing would check this download, and verified requests would get it later.
        return ClaimDecision.IGNORE
    is_read = claim.index_url in wanted.read_from
    if is_read and claim.has_hash:
        return ClaimDecision.USE
    is_used = claim.is_default or is_read or claim.index_url in wanted.indexes
    # For the users of an index, a query is a signature that changes. But it may also select a file.
    if not is_used and not (claim.was_downloaded and _query(claim.url) == _query(wanted.url)):
        return ClaimDecision.IGNORE
    if not (claim.was_downloaded or _has_files_at_host(claim, wanted)):
        if claim.index_url not in wanted.indexes:
            return ClaimDecision.IGNORE
        return ClaimDecision.CONFIRM if claim.is_stored else ClaimDecision.USE
    is_certain = claim.was_downloaded and claim.has_hash
    if claim.is_stored and not is_certain and wanted.may_revalidate:
        return ClaimDecision.REVALIDATE
    return ClaimDecision.USE


def _query(url: str) -> str:
    return url.partition("?")[2]


def _has_files_at_host(claim: PageClaim, wanted: WantedFile) -> bool:
    host = origin_of(wanted.url)
    if origin_of(claim.index_url) == host:
        return True
    is_someone_elses = wanted.has_credentials or host in map(origin_of, wanted.indexes)
    return claim.is_default and wanted.is_at_default_host and not is_someone_elses
