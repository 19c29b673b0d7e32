"""Publish this home's index under IPNS names, and parse subscriptions to other indexes.

    indexes/<k51…>.sqlite3      state of a published index
    indexes/followed/<name>/    last known pages and DNSLink of a followed index
    ipns/, keys/                IPNS records and private keys, see `ipfs/ipns/`

`publish_changes` reads the catalog's changes since the last publication, writes the tree, signs and
pins the new root, and then stores the record where gateways find it. Partial results of a long
publication are pinned as well.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from filelock import FileLock, Timeout

from dpip.base.errors import AlreadyRunning, UsageError
from dpip.features.published.publish import Publisher, project_changes
from dpip.home import Home
from dpip.ipfs import CID
from dpip.ipfs.disk import Pins
from dpip.ipfs.errors import InvalidArgument, InvalidPath, IpfsError, NotFound
from dpip.ipfs.ipns import DiskRecords, is_domain, parse_name
from dpip.ipfs.remote import gateway_url, parse_address

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from dpip.base.timeouts import Timeouts
    from dpip.features.published.publish import ProjectChange, PublishedHead
    from dpip.ipfs import WritableBlockstore, ipns
    from dpip.ipfs.disk import Archives
    from dpip.ipfs.ipns import PrivateKey, RecordStore
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

ONLY = "only:"
KEEP = "keep:"
PUBLISHED = "index "
"""Prefix of the names of the pins of published indexes."""
UNFINISHED = ", being published"
"""Suffix of those of an unfinished publication."""
LINK = "dnslink"
"""File with the last known root of an index that is followed by its domain alone."""
CHANGES_AT_ONCE = 500
"""Number of changes read from the catalog per query."""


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
            urls = (address.gateway, *map(gateway_url, filter(None, gateways.split("+"))))
            found = cls("", tuple(dict.fromkeys(filter(None, urls))), only=only, keep=keep)
            if address.path:
                raise InvalidPath("it has a path")
            if address.kind == "ipfs":
                return replace(found, root=str(CID.parse(address.target).to_v1()))
            domain, _, name = address.target.partition("=")
            if not is_domain(domain):
                domain, name = "", address.target
            if name or not domain:
                name = parse_name(name).encode("k")
            return replace(found, name=name, domain=domain.lower())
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
        """Return the newest known record of the IPNS name, even if it has expired."""
        with contextlib.suppress(NotFound):
            if self.name:
                return DiskRecords(Home(home).ipns_records).get(parse_name(self.name))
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
        return self.folder(home) / "closed-since"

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


def has_closed_index(settings: Settings) -> bool:
    """Return whether a home follows an index that is the only source of its projects.

    A tool that bypassed the node would ask upstream for them. An open index is no such rule: it
    only adds to upstream, and a release of dpip may follow one by default.
    """
    return any(text.startswith(ONLY) for text in settings.followed_indexes)


@dataclass(frozen=True, slots=True)
class Publication:
    """The result of a publication: the head, and the number of projects checked."""

    head: PublishedHead
    projects: int


def state_path(home: Path, key: PrivateKey) -> Path:
    """Return the path of the state of a key's index, and create its directory."""
    folder = Home(home).published_indexes
    folder.mkdir(parents=True, exist_ok=True)
    return Home(home).published_index(key.name.encode("k"))


def publish_changes(
    *,
    home: Path,
    catalog: Catalog,
    archives: Archives,
    records: RecordStore,
    key: PrivateKey,
    now: int,
    is_private: Callable[[str], bool],
    timeouts: Timeouts,
    only_changed: bool = False,
    lifetime: int | None = None,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> Publication:
    """Publish the changes since the last head of this key; `now` in nanoseconds since 1970.

    Archives whose hash `is_private` are left out. `lifetime`, in nanoseconds, is remembered.
    `progress` gets the number of changed projects, of those done, and the name of the next.
    Raises AlreadyRunning if another publication of this index is running.
    """
    name, pins, state = key.name.encode("k"), Pins(archives.store), state_path(home, key)
    with (
        _lock(state, timeouts),
        contextlib.closing(
            Publisher(
                state, archives.store, key, pin=lambda root: pins.add(root, _temporary_pin(name))
            )
        ) as publisher,
    ):
        if lifetime is not None:
            publisher.lifetime = lifetime
        reading = _ChangeReader(catalog, publisher.cursor())
        head = publisher.publish(
            reading.changes(archives, is_private, progress),
            now,
            cursor=lambda: reading.cursor,
            above=_known_sequence(records, key),
            only_changed=only_changed,
        )
        pins.replace(PUBLISHED + name, head.root)
        pins.clear(_temporary_pin(name))
        records.put(key.name, head.record.raw, now)
    return Publication(head, reading.projects)


@contextlib.contextmanager
def _lock(state: Path, timeouts: Timeouts) -> Iterator[None]:
    """Lock a published index. Raises AlreadyRunning."""
    try:
        with FileLock(state.with_suffix(".lock"), timeout=timeouts.publishing_lock):
            yield
    except Timeout:
        raise AlreadyRunning(
            f"the index {state.stem} is already being published", hint="wait until it is done"
        ) from None


def _known_sequence(records: RecordStore, key: PrivateKey) -> int:
    """Return the sequence of the newest known record of a key, 0 if there is none."""
    try:
        return records.get(key.name).sequence
    except NotFound:
        return 0


def _temporary_pin(name: str) -> str:
    """Return the name of the pins of an unfinished publication."""
    return PUBLISHED + name + UNFINISHED


def renew_head(
    home: Path,
    store: WritableBlockstore,
    key: PrivateKey,
    record: ipns.Record,
    now: int,
    *,
    timeouts: Timeouts,
) -> PublishedHead | None:
    """Renew the head of this key's index if it is due, and `record` points at it; return it.

    Returns None if the key publishes no index, or points elsewhere by now. Raises AlreadyRunning.
    """
    state = Home(home).published_index(key.name.encode("k"))
    if not state.is_file():
        return None
    with _lock(state, timeouts), contextlib.closing(Publisher(state, store, key)) as publisher:
        head = publisher.head()
        if head is None or head.record.value != record.value:
            return None
        # Also if it is not due: a renewal may have been killed before it stored its record.
        return publisher.renew(now, above=record.sequence) or head


class _ChangeReader:
    """Reads the catalog's changes after a cursor, which contains the catalog's epoch."""

    def __init__(self, catalog: Catalog, cursor: str) -> None:
        epoch, _, seq = cursor.partition(":")
        self._catalog = catalog
        self._epoch = catalog.epoch
        self._seq = int(seq) if seq and int(epoch) == self._epoch else 0
        self.projects = 0

    @property
    def cursor(self) -> str:
        """Position after the last change that was read."""
        return f"{self._epoch}:{self._seq}"

    def changes(
        self,
        archives: Archives,
        is_private: Callable[[str], bool],
        progress: Callable[[int, int, str], object],
    ) -> Iterator[ProjectChange]:
        """Yield all changes after the cursor."""
        total = self._catalog.count_changes(self._seq)
        while rows := self._catalog.changed_since(self._seq, CHANGES_AT_ONCE):
            for _, name in rows:
                progress(max(total, self.projects), self.projects, name)
                yield from project_changes(self._catalog, archives, [name], is_private)
                self.projects += 1
            self._seq = rows[-1][0]
