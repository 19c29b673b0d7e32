"""Search for new versions (heads) of followed indexes, in a background process.

Gateways may take long to answer, so neither requests nor commands wait for them. New heads are
verified and stored in the home, where a running node finds them.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.system.files import write_atomically
from dpip.base.system.processes import DETACHED
from dpip.features import DATABASE_DRIVER
from dpip.features.published.following.merged import SavedListings
from dpip.features.published.following.subscribed import RATE_LIMIT_HINT, NoHead
from dpip.features.published.indexes import LINK, Subscription
from dpip.features.published.ipfs_content import records
from dpip.features.published.own_names import record_of_newer_index
from dpip.features.published.remotes import open_remotes, rate_limits_of_command
from dpip.home import Home, disk_errors, prepare
from dpip.ipfs import CID, ipns
from dpip.ipfs.errors import IpfsError, RateLimited
from dpip.ipfs.ipns import DnsLinks, parse_name
from dpip.ipfs.remote import in_thread
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    from dpip.ipfs.remote import RateLimits, Remote
    from dpip.settings import Settings


class NoDnsLink(DpipError):
    """A domain has no DNSLink record that points to an index, or DNS does not answer."""

    slug = "no-dnslink"
    side = "theirs"
    default_hint = "check the name; it needs a TXT record `dnslink=/ipns/k51…` at _dnslink.DOMAIN"


class IndexExpired(NoHead):
    """The newest record of an index has expired, because its publisher no longer renews it."""

    slug = "index-expired"


def with_key(settings: Settings, wanted: Subscription) -> Subscription:
    """Add the IPNS name that a domain points to, so that DNS is trusted only this once.

    A domain that points to a CID has none. Raises NoDnsLink.
    """
    if wanted.name or wanted.root:
        return wanted
    kind, target = _read_link(settings, wanted.domain)
    return replace(wanted, name=target.encode("k")) if kind == "ipns" else wanted


def _read_link(settings: Settings, domain: str) -> tuple[str, CID]:
    """Return "ipns" and a name, or "ipfs" and a root."""
    try:
        _, kind, target = DnsLinks(settings.dnslink_servers).resolve(domain).value.split("/", 2)
        return kind, parse_name(target) if kind == "ipns" else CID.parse(target)
    except IpfsError as error:
        raise NoDnsLink(f"no index found at {domain}: {error}") from None


def start(settings: Settings) -> bool:
    """Start a refresh in the background; False if one is already running."""
    prepare(settings.home)
    try:
        with FileLock(Home(settings.home).refresh_lock, timeout=0):
            pass
    except Timeout:
        return False
    child = subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-m",
            "dpip.features.published.following.refresh_heads",
            str(settings.home),
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "DPIP_HOME": str(settings.home)},
        **DETACHED,
    )
    # Popen would warn about a child that outlives this process.
    child.returncode = 0
    return True


def refresh(
    settings: Settings, peers: Remote | None = None, rate_limits: RateLimits | None = None
) -> dict[str, DpipError]:
    """Request the head of each followed index once; return why some have none, by their labels.

    Heads come from the gateways of the index, from `peers` and from the IPFS daemon. A failure does
    not change the head that is known. A node passes its `rate_limits`.
    """
    limits = rate_limits or rate_limits_of_command(settings)
    followed = list(map(Subscription.parse, settings.followed_indexes))
    searches = [in_thread(partial(_search, settings, one, peers, limits)) for one in followed]
    failures: dict[str, DpipError] = {}
    for one, search in zip(followed, searches, strict=True):
        try:
            search.result()
        except (NoHead, NoDnsLink) as error:
            failures[one.label] = error
    return failures


def _search(
    settings: Settings, followed: Subscription, peers: Remote | None, limits: RateLimits
) -> None:
    if followed.name:
        _search_name(settings, followed, peers, limits)
    elif followed.domain and not settings.offline:
        kind, target = _read_link(settings, followed.domain)
        root = f"/ipfs/{target}"
        if kind == "ipns":
            named = replace(followed, name=target.encode("k"))
            root = _search_name(settings, named, peers, limits).value
        if root != followed.path(settings.home):
            with disk_errors(settings.home):
                write_atomically(followed.folder(settings.home) / LINK, root.encode())


def _search_name(
    settings: Settings, followed: Subscription, peers: Remote | None, limits: RateLimits
) -> ipns.Record:
    """Store the records of all sources, each as it arrives; return the best. Raises NoHead."""
    name, now = parse_name(followed.name), time.time_ns()
    known = followed.head(settings.home)

    def ask(remote: Remote) -> list[ipns.Record]:
        verified = [ipns.verify(raw, name) for raw in remote.records(followed.name)]
        for record in verified:
            # An expired record counts too, or a gateway could replay an older one that is valid for
            # longer. But only a home that already uses the index goes on to its state.
            is_usable = record.expires > now or known is not None
            with disk_errors(settings.home):
                store = records(settings) if is_usable else followed.refused_heads(settings.home)
                store.put(name, record.raw, None)
        return verified

    verified: list[ipns.Record] = []
    failures: list[IpfsError] = []
    # Peers announce each head, but only once: perhaps before this home followed the index.
    more = [peers] if peers is not None and (known is None or known.expires <= now) else []
    remotes = open_remotes(settings, [followed], limits)

    def ask_all() -> None:
        failures.clear()
        for answer in [in_thread(partial(ask, remote)) for remote in (*remotes, *more)]:
            try:
                verified.extend(answer.result())
            except IpfsError as error:
                failures.append(error)
        # A gateway's pause is waited for only if no other source has a record.
        for failure in failures:
            if isinstance(failure, RateLimited) and not verified:
                raise failure

    with contextlib.suppress(RateLimited):
        limits.retrying(ask_all)
    for remote in remotes:
        remote.close()
    stored = followed.head(settings.home), followed.refused_head(settings.home)
    best = ipns.best(filter(None, stored))
    if best is not None and best.expires <= now:
        raise _expired(followed, best, is_in_use=known is not None)
    if best is not None and (verified or not remotes):
        return best
    reasons = "; ".join(map(str, failures))
    why = reasons or ("dpip is offline" if settings.offline else "it has no gateway")
    hint = f"name a running gateway that has the index: `dpip index use {followed.label}@URL`"
    if any(isinstance(failure, RateLimited) for failure in failures):
        hint = RATE_LIMIT_HINT
    elif followed.domain and not followed.gateways:
        hint += ". A domain that serves only its own content has no signed record to give"
    elif settings.kubo:
        # The daemon does not hand out an expired record, so the last root is not known here.
        hint += (
            ". If the publisher is gone, ask a follower for the root's CID, which `dpip index list`"
            " shows, and run `dpip index use CID`"
        )
    raise NoHead(f"cannot get the record of the index {followed.label}: {why}", hint=hint)


def _expired(followed: Subscription, head: ipns.Record, *, is_in_use: bool) -> IndexExpired:
    ended = ipns.format_time(head.expires)[:16].replace("T", " ")
    message = f"the record of the index {followed.label} expired on {ended} UTC"
    hint = "ask its publisher to run `dpip index publish`"
    if is_in_use:
        return IndexExpired(message, hint=f"its last state is still in use; {hint}")
    with contextlib.suppress(IpfsError):
        root = str(CID.parse(head.value.removeprefix("/ipfs/")))
        gateways = tuple(map(bare_url, followed.urls))
        last = replace(followed, name="", domain="", root=root, gateways=gateways)
        commands = f"`dpip index remove {followed.label}` and `dpip index use {last}`"
        hint += f", or use its last state, which may be outdated: {commands}"
    return IndexExpired(message, hint=hint)


def heads(settings: Settings) -> list[dict[str, Any]]:
    """Return a row for each published or followed index."""
    own = Home(settings.home).published_names()
    rows = [_row(settings, "published", Subscription(name)) for name in own]
    for one in map(Subscription.parse, settings.followed_indexes):
        refused = {} if one.only else SavedListings(one.folder(settings.home)).refused()
        rows.append(_row(settings, "followed", one) | {"refused": refused})
    return rows


def _row(settings: Settings, kind: str, index: Subscription) -> dict[str, Any]:
    head = index.head(settings.home)
    return {
        "kind": kind,
        "name": index.label,
        "gateways": list(map(bare_url, index.urls)),
        "domain": index.domain or None,
        "only": index.only,
        "keep": index.keep,
        "root": index.path(settings.home),
        "sequence": head and head.sequence,
        "expires": head and ipns.format_time(head.expires),
        "behind": kind == "published" and record_of_newer_index(settings, index.name) is not None,
        "expired": head is not None and head.expires <= time.time_ns(),
    }


def main(home: Path) -> None:
    """Refresh, unless another process already does."""
    with contextlib.suppress(Timeout), FileLock(Home(home).refresh_lock, timeout=0):
        refresh(settings_in_force(settings.load({"home": home})))


if __name__ == "__main__":
    settings.register_driver(DATABASE_DRIVER)
    main(Path(sys.argv[1]))
