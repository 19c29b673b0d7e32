"""Search for new versions (heads) of followed indexes, in a background process.

Gateways may take long to answer, so neither requests nor commands wait for them. New heads are
verified and stored in the home, where a running node finds them.
"""

from __future__ import annotations

import contextlib
import logging
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip import settings
from dpip.errors import DpipError
from dpip.home import Home, disk_errors, prepare
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import IpfsError, NotFound
from dpip.ipfs.gateway.client import GatewayBlockstore, GatewayClient
from dpip.ipfs.names.dnslink import DnsLinks
from dpip.ipfs.names.keys import parse_name
from dpip.ipfs.names.records import write_atomically
from dpip.published.indexes import Subscription
from dpip.published.ipfs_content import records
from dpip.published.kubo import finder
from dpip.published.merged import SavedListings
from dpip.published.subscribed import store_newest_head
from dpip.store.content_store import ipfs_errors

if TYPE_CHECKING:
    from dpip.published.subscribed import HeadFinder
    from dpip.settings import Settings

log = logging.getLogger(__name__)
LINK = "dnslink"
"""File with the last known root of an index that is followed by its domain alone."""


class NoDnsLink(DpipError):
    """A domain has no DNSLink record that points to an index, or DNS does not answer."""

    slug = "no-dnslink"
    side = "theirs"
    default_hint = "check the name; it needs a TXT record `dnslink=/ipns/k51…` at _dnslink.DOMAIN"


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


def linked_root(settings: Settings, followed: Subscription) -> str | None:
    """Return the path of an index without an IPNS name, or None.

    That is its root, or what its domain pointed to at the last refresh.
    """
    if followed.root:
        return f"/ipfs/{followed.root}"
    try:
        return (followed.folder(settings.home) / LINK).read_text("utf-8")
    except (OSError, ValueError):
        return None


def start(settings: Settings) -> bool:
    """Start a refresh in the background; False if one is already running."""
    prepare(settings.home)
    try:
        with FileLock(Home(settings.home).refresh_lock, timeout=0):
            pass
    except Timeout:
        return False
    subprocess.Popen(
        [sys.executable, "-P", "-m", "dpip.published.refresh_heads", str(settings.home)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        env={**os.environ, "DPIP_HOME": str(settings.home)},
    )
    return True


def refresh(settings: Settings) -> list[dict[str, Any]]:
    """Request the head of each followed index once; return all known heads.

    They come from the gateways of the index and, if configured, from the IPFS daemon.
    """
    with ipfs_errors(), finder(settings) as daemon:
        for followed in map(Subscription.parse, settings.index):
            if followed.root:
                continue
            if followed.name:
                _refresh_name(settings, parse_name(followed.name), followed.urls, daemon)
                continue
            try:
                _refresh_domain(settings, followed, daemon)
            except (NoDnsLink, NotFound) as error:
                log.warning("%s", error)
    return [_row(settings, "followed", Subscription.parse(text)) for text in settings.index]


def _refresh_name(
    settings: Settings, name: CID, urls: tuple[str, ...], daemon: HeadFinder | None
) -> None:
    if daemon is not None:
        store_newest_head(records(settings), name, daemon)
    if urls:
        gateways = GatewayBlockstore([GatewayClient(url) for url in urls])
        with contextlib.closing(gateways):
            store_newest_head(records(settings), name, gateways)


def _refresh_domain(settings: Settings, followed: Subscription, daemon: HeadFinder | None) -> None:
    kind, target = _read_link(settings, followed.domain)
    root = f"/ipfs/{target}"
    if kind == "ipns":
        _refresh_name(settings, target, followed.urls, daemon)
        root = records(settings).get(target).value
    if root != linked_root(settings, followed):
        with disk_errors(settings.home):
            write_atomically(followed.folder(settings.home) / LINK, root.encode())


def heads(settings: Settings) -> list[dict[str, Any]]:
    """Return a row for each published or followed index."""
    own = Home(settings.home).published_names()
    rows = [_row(settings, "published", Subscription(name)) for name in own]
    for one in map(Subscription.parse, settings.index):
        refused = {} if one.only else SavedListings(one.folder(settings.home)).refused()
        rows.append(_row(settings, "followed", one) | {"refused": refused})
    return rows


def _row(settings: Settings, kind: str, index: Subscription) -> dict[str, Any]:
    row: dict[str, Any] = {"kind": kind, "name": index.label, "gateways": list(index.urls)}
    row |= {"domain": index.domain or None, "only": index.only, "root": None, "sequence": None}
    if not index.name:
        return row | {"root": linked_root(settings, index)}
    with ipfs_errors(), contextlib.suppress(NotFound):
        head = records(settings).get(parse_name(index.name))
        row |= {"root": head.value, "sequence": head.sequence}
    return row


def main(home: Path) -> int:
    """Refresh, unless another process already does."""

    try:
        with FileLock(Home(home).refresh_lock, timeout=0):
            refresh(settings.load({"home": home}))
    except Timeout:
        return 0
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
