"""The setting `followed_indexes`, and where a home keeps what it knows of indexes.

indexes/<k51…>.sqlite3      state of a published index, see `own_index.py`
indexes/followed/<name>/    last known pages and DNSLink of a followed index
ipns/, keys/                IPNS records and private keys, see `ipfs/ipns/`
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.home import Home
from dpip.ipfs import CID
from dpip.ipfs.errors import InvalidArgument, InvalidPath, IpfsError, NotFound
from dpip.ipfs.ipns import DiskRecords, is_domain, parse_name
from dpip.ipfs.remote import gateway_urls, parse_address
from dpip.settings import ONLY

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.ipfs import ipns
    from dpip.settings import Settings

KEEP = "keep:"
UNFINISHED = ", being published"
"""Suffix of the name of the pin of an unfinished publication."""
CLOSED_SINCE = "closed-since"
"""See `Subscription.marker`."""
LINK = "dnslink"
"""File with the last known root of an index that is followed by its domain alone."""


@dataclass(frozen=True, slots=True)
class Subscription:
    """A followed index: its IPNS name, its domain or both, or else its root; and gateways.

    Written as `k51…`, `example.org`, `example.org=k51…` or `bafy…`, optionally followed by
    `@http://host:4747+http://other`. DNS is used only if there is no IPNS name. An index that is
    followed by its root never changes. The prefix `only:` makes the index the only source of its
    projects; with `keep:` after it, all of the index is stored.
    """

    name: str
    gateways: tuple[str, ...] = ()
    domain: str = ""
    only: bool = False
    root: str = ""
    """A CIDv1."""
    keep: bool = False

    @classmethod
    def parse(cls, text: str) -> Subscription:
        """Parse the written form, in which the index may be any IPFS address. Raises UsageError."""
        text = text.strip()
        only, keep = text.startswith(ONLY), text.removeprefix(ONLY).startswith(KEEP)
        given, _, gateways = text.removeprefix(ONLY).removeprefix(KEEP).partition("@")
        try:
            address = parse_address(given)
            urls = (address.gateway, *gateway_urls(gateways))
            subscription = cls("", tuple(dict.fromkeys(filter(None, urls))), only=only, keep=keep)
            if address.path:
                raise InvalidPath("it has a path")
            if address.kind == "ipfs":
                return replace(subscription, root=str(CID.parse(address.target).to_v1()))
            domain, _, name = address.target.partition("=")
            if not is_domain(domain):
                domain, name = "", address.target
            if name or not domain:
                name = parse_name(name).encode("k")
            return replace(subscription, name=name, domain=domain.lower())
        except InvalidArgument as error:
            raise UsageError(f"invalid gateway: {error}", hint="use an http(s) URL") from None
        except IpfsError:
            raise UsageError(
                f"invalid index: {text[:200]!r}",
                hint="use an IPNS name (k51…), a CID or a domain name, "
                "optionally with @GATEWAY-URL",
            ) from None

    @property
    def label(self) -> str:
        """The IPNS name, or the domain or root of an index without one."""
        return self.name or self.domain or self.root

    @property
    def urls(self) -> tuple[str, ...]:
        """The gateways to ask. A domain is its own gateway unless others are given."""
        return self.gateways or ((f"https://{self.domain}",) if self.domain else ())

    def is_same(self, other: Subscription) -> bool:
        """Return whether both have the same IPNS name, domain or root."""
        return any({self.name, self.domain, self.root} & {other.name, other.domain, other.root})

    def head(self, home: Path) -> ipns.Record | None:
        """Return the record of the IPNS name that is in use, even if it has expired since."""
        head = self._record_in(DiskRecords(Home(home).ipns_records))
        refused = self.refused_head(home)
        return None if head and refused and head.sequence < refused.sequence else head

    def refused_head(self, home: Path) -> ipns.Record | None:
        """Return the newest record that had expired before any was in use. It outdates others."""
        return self._record_in(self.refused_heads(home))

    def refused_heads(self, home: Path) -> DiskRecords:
        """Return where that record is stored."""
        return DiskRecords(self.folder(home) / "expired")

    def _record_in(self, records: DiskRecords) -> ipns.Record | None:
        with contextlib.suppress(NotFound):
            if self.name:
                return records.get(parse_name(self.name))
        return None

    def path(self, home: Path) -> str | None:
        """Return the last known root of the index, as `/ipfs/…`, or None."""
        if self.root:
            return f"/ipfs/{self.root}"
        if self.name:
            return head.value if (head := self.head(home)) else None
        try:
            return (self.folder(home) / LINK).read_text("utf-8")
        except (OSError, ValueError):
            return None

    def marker(self, home: Path) -> Path:
        """Return the file with the time at which a node first used this index as a closed one."""
        return self.folder(home) / CLOSED_SINCE

    def closed_names(self, home: Path) -> Path:
        """Return the folder with a file for each project that it has supplied with --only."""
        return self.folder(home) / "closed"

    def folder(self, home: Path) -> Path:
        """Return the folder for what a home has read of the index."""
        return Home(home).followed_indexes / self.label

    def __str__(self) -> str:
        names = "=".join(filter(None, (self.domain, self.name, self.root)))
        gateways = f"@{'+'.join(self.gateways)}" if self.gateways else ""
        return ONLY * self.only + KEEP * self.keep + names + gateways


def ipns_names(subscriptions: Iterable[str]) -> list[str]:
    """Return the IPNS names in written subscriptions. Raises UsageError."""
    return [one.name for one in map(Subscription.parse, subscriptions) if one.name]


def check_followed_indexes(settings: Settings) -> None:
    """Raise UsageError if the setting `followed_indexes` is invalid."""
    for text in settings.followed_indexes:
        Subscription.parse(text)
