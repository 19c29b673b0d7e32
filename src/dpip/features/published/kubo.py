"""The setting `kubo`: an IPFS daemon (Kubo) holds what the home holds.

That is its archives, its pins, and its published and followed indexes. The daemon shares its
content with everybody, so it gets only what `cache/exits.py` lets the world have. Of an index with
anything else it gets the rest. Commands update it before they report, and a node whenever the home
changes.
"""

from __future__ import annotations

import contextlib
import re
import sys
import threading
import time
from typing import TYPE_CHECKING
from urllib.parse import unquote

from filelock import FileLock, Timeout

from dpip.base.errors import DpipError, UsageError
from dpip.base.http.urls import is_server_url
from dpip.base.system.clock import is_recent
from dpip.cache.exits import Recipient
from dpip.cache.sharing import UpstreamSharing
from dpip.features.published.exits import HomeExits, guard_of, withheld_names
from dpip.features.published.indexes import UNFINISHED, Subscription, ipns_names
from dpip.features.published.ipfs_content import keys, records
from dpip.features.published.own_names import names_behind
from dpip.features.published.publish import create_state
from dpip.home import Home
from dpip.ipc.process import read_record
from dpip.ipfs import (
    RAW,
    FailoverBlockstore,
    MemoryBlockstore,
    check_stopped,
    inline,
    stopping_when,
    unixfs,
)
from dpip.ipfs.disk import PARTIAL, ArchiveBlockstore
from dpip.ipfs.errors import InvalidArgument, InvalidRecord, IpfsError, NotFound
from dpip.ipfs.ipns import SELF, parse_name
from dpip.ipfs.kubo import Holdings, Kubo, KuboBlockstore, KuboEngine, NameFollower
from dpip.ipfs.remote import server_url
from dpip.store.archives.content_store import StoreDamaged, ipfs_errors, opened
from dpip.store.archives.pin_names import PUBLISHED, UNLISTED, WHOLE, is_foreign_pin
from dpip.store.databases import Databases
from dpip.store.state.restores import unchecked_indexes

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.guard.policy.policy import Guard
    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings

SYNC_INTERVAL = 1.0
"""Seconds between a node's checks whether the home or the daemon's repository has changed."""
FULL_INTERVAL = 3600.0
"""Seconds after which everything is compared anyway, and IPNS records are published again."""
REST = 5
"""After a sync, a node rests for this many times its duration, but at most `LONGEST_REST`."""
LONGEST_REST = 30.0
_CREDENTIALS = re.compile(r"(?<=://)([^/]*)@")


class KuboUnavailable(DpipError):
    """The IPFS daemon does not answer, or does not accept the node's content."""

    slug = "kubo-unavailable"
    side = "theirs"
    default_hint = (
        "start the IPFS daemon, or check the setting kubo; a running node then updates it"
    )


def client(settings: Settings) -> Kubo:
    """Return a client for the daemon. Raises UsageError for an invalid address."""
    # Not `split_credentials`: a token and a user with an empty password differ by the colon.
    match = _CREDENTIALS.search(settings.kubo)
    return Kubo(_api_url(settings), authorization=unquote(match[1]) if match else None)


def check_address(settings: Settings) -> None:
    """Raise UsageError if the setting `kubo` cannot be the address of a daemon."""
    if settings.kubo and not is_server_url(_api_url(settings)):
        raise UsageError("setting kubo: the host is not a name or an address")


def _api_url(settings: Settings) -> str:
    try:
        return server_url(_CREDENTIALS.sub("", settings.kubo)).removesuffix("/api/v0")
    except InvalidArgument as error:
        raise UsageError(f"setting kubo: {error}") from None


def update_daemon(settings: Settings, done: str) -> None:
    """Bring the daemon up to date after a command, if there is one. The home must not be open.

    `done` says what the command did in the home. Raises KuboUnavailable, unless a node is running
    and will catch up: then it is a warning.
    """
    if not settings.kubo:
        return
    with Databases(settings.home) as databases, opened(settings.home) as archives:
        try:
            with contextlib.closing(KuboConnection(settings, databases, archives)) as daemon:
                daemon.sync()
        except KuboUnavailable as error:
            error.message = f"{done}, but {error.message}"
            if read_record(settings.home) is None:
                raise
            # `dpip mirror sync` may have started this node, and stop it again in a moment.
            sys.stderr.write(
                f"warning: {error.message}\nhint: start the daemon. It is updated while a node"
                " runs (`dpip node start`), or when you repeat this command\n"
            )


def fetch_own_records(settings: Settings, *names: str) -> None:
    """Store the daemon's newer records of the home's indexes and of `names`, if it answers."""
    if settings.kubo:
        with contextlib.closing(client(settings)) as kubo, contextlib.suppress(IpfsError):
            _store_newer_records(settings, _engine(settings, kubo, MemoryBlockstore()), *names)


def require_own_records(settings: Settings) -> None:
    """Raise KuboUnavailable if a restored home has not learnt from its daemon what is published."""
    if settings.kubo and unchecked_indexes(Home(settings.home)).exists():
        raise KuboUnavailable(
            "nothing is published: this node was restored, and its IPFS daemon, which may have a"
            " newer index, does not answer",
            hint="start the daemon; to replace its index in any case, use `index publish --force`",
        )


def note_end(home: Home, name: str) -> None:
    """Record that a home has forgotten an index on purpose, so that the daemon may release it."""
    _end_mark(home, name).touch()


def _end_mark(home: Home, name: str) -> Path:
    return home.published_index(name).with_suffix(".ended")


def release_all(settings: Settings) -> None:
    """Take back all pins, before the key that names them is deleted. Raises KuboUnavailable."""
    if settings.kubo:
        with contextlib.closing(client(settings)) as kubo, FileLock(Home(settings.home).kubo_lock):
            try:
                _engine(settings, kubo, MemoryBlockstore()).sync(Holdings())
            except IpfsError as error:
                raise KuboUnavailable(f"cannot release the pins of this key: {error}") from None


def _store_newer_records(settings: Settings, engine: KuboEngine, *names: str) -> None:
    home = Home(settings.home)
    for name in engine.own_names():
        try:
            records(settings).get(parse_name(name))
        except NotFound:
            # The home was restored from a backup that is older than its first publication.
            if not _end_mark(home, name).exists():
                create_state(home.published_index(name))
    for name in {*home.published_names(), *names}:
        for raw in engine.records_of(name):
            with contextlib.suppress(InvalidRecord):
                records(settings).put(parse_name(name), raw, None)
    unchecked_indexes(home).unlink(missing_ok=True)


def _engine(settings: Settings, kubo: Kubo, store: Blockstore) -> KuboEngine:
    with ipfs_errors():
        return KuboEngine(kubo, store, owner=keys(settings).get(SELF).name.encode("k")[-12:])


class KuboConnection:
    """The connection of a home to the daemon. A node passes its `guard`."""

    def __init__(
        self,
        settings: Settings,
        databases: Databases,
        archives: Archives,
        guard: Guard | None = None,
    ) -> None:
        self._guard = guard or guard_of(settings, databases)
        self._settings = settings
        self._databases = databases
        self._archives = archives
        self._kubo = client(settings)
        self._sharing = UpstreamSharing(settings)
        self._engine = _engine(settings, self._kubo, ArchiveBlockstore(archives))
        self._follower = NameFollower(self._kubo, records(settings))
        self._syncing = threading.Lock()
        self._is_closed = False
        self._synced: object = None
        self._rest_until = self._full_at = 0.0

    def with_fallback(self, blocks: Blockstore) -> Blockstore:
        """Return a blockstore that also reads from the daemon."""
        return FailoverBlockstore([blocks, KuboBlockstore(self._kubo)])

    def follow(self, settings: Settings) -> None:
        """Take the followed indexes of these settings, and their new heads from PubSub."""
        self._settings = settings
        if names := ipns_names(settings.followed_indexes):
            self._follower.step(names)

    def sync(self, *, if_due: bool = False) -> None:
        """Make the daemon hold what the home holds. Raises KuboUnavailable.

        With `if_due`, only if something has changed and no command is at it.
        """
        lock = FileLock(Home(self._settings.home).kubo_lock, timeout=0 if if_due else -1)
        try:
            with self._syncing, contextlib.suppress(Timeout), lock:
                if not self._is_closed and (not if_due or self._is_due()):
                    with stopping_when(lambda: self._is_closed):
                        self._sync()
        except (IpfsError, StoreDamaged) as error:
            raise KuboUnavailable(f"the IPFS daemon is not up to date: {error}") from None

    def close(self) -> None:
        """Stop a running sync, and wait for its end."""
        self._is_closed = True
        self._engine.stop()
        with self._syncing:
            self._kubo.close()

    def _is_due(self) -> bool:
        if time.monotonic() < self._rest_until:
            return False
        if not self._engine.is_known() or not is_recent(self._full_at, FULL_INTERVAL):
            self._engine.forget()
            self._synced, self._full_at = None, time.time()
        return self._state() != self._synced

    def _sync(self) -> None:
        began = time.monotonic()
        _store_newer_records(self._settings, self._engine)
        state = self._state()
        self._engine.sync(self._holdings())
        self._synced, now = state, time.monotonic()
        self._rest_until = now + min(LONGEST_REST, REST * (now - began))

    def _state(self) -> object:
        """Return a value that is cheap to get, and changes whenever the holdings do."""
        rules = (
            self._databases.routes(),
            self._sharing.is_restricted(),
            self._guard.policy.version,
            self._guard.young_deletions.withheld(),
            self._settings.followed_indexes,
        )
        return self._archives.store.version(), self._records(), rules

    def _records(self) -> tuple[dict[str, bytes], dict[str, bytes]]:
        """Return the valid IPNS records of the home's keys, and of followed indexes."""

        def valid(names: Iterable[str]) -> dict[str, bytes]:
            by_name = {}
            for name in names:
                with contextlib.suppress(NotFound):
                    record = records(self._settings).get(parse_name(name))
                    if record.expires > time.time_ns():
                        by_name[name] = record.raw
            return by_name

        own = {key.name.encode("k") for _, key in keys(self._settings)}
        followed, withheld = set(ipns_names(self._settings.followed_indexes)), self._withheld()
        return valid(own - withheld), valid(followed - withheld)

    def _withheld(self) -> set[str]:
        names = Home(self._settings.home).published_names()
        return set(withheld_names(names, self._archives.pins, self._sharing))

    def _holdings(self) -> Holdings:
        exits = HomeExits(self._settings, self._databases, self._archives, self._guard)
        content = _PublicContent(exits, self._archives)
        withheld = {PUBLISHED + name for name in self._withheld()}
        pins: list[CID] = []
        indexes: dict[str, list[CID]] = {}
        for pin in self._archives.pins.except_automatic():
            if pin.name in withheld or pin.name.endswith((UNFINISHED, UNLISTED)):
                continue
            # An index that somebody else has made is passed on as the gateway would do it.
            recipient = Recipient.STRANGER if is_foreign_pin(pin.name) else Recipient.WORLD
            kind = next(filter(pin.name.startswith, (PARTIAL, PUBLISHED, WHOLE)), None)
            if kind != PARTIAL and content.is_shareable(pin.cid, recipient):
                pins.append(pin.cid)
            elif kind is None or not content.add_part(pin.cid, recipient):
                continue
            if kind is not None:
                roots = indexes.setdefault(pin.name.removeprefix(kind), [])
                roots.insert(0 if kind == PUBLISHED else len(roots), pin.cid)
        for followed in map(Subscription.parse, self._settings.followed_indexes):
            head = followed.path(self._settings.home)
            indexes.get(followed.label, []).sort(key=lambda root: f"/ipfs/{root}" != head)
        return Holdings(
            [*pins, *content.archives()],
            {name: list(dict.fromkeys(roots)) for name, roots in indexes.items()},
            content.parts,
            content.linked,
            *self._records(),
            ahead={*names_behind(self._settings)} - self._withheld(),
        )


class _PublicContent:
    """Selects the content of a home that the daemon may have."""

    def __init__(self, exits: HomeExits, archives: Archives) -> None:
        self._exits = exits
        self._archives = archives
        self._store = archives.store
        exits.private.scan_blocks()
        self.parts: list[CID] = []
        self.linked: set[CID] = set()
        self._named_by_parts: dict[str, list[CID]] = {}
        """The CIDs under which partial indexes have an archive that may leave, by its SHA-256."""

    def archives(self) -> list[CID]:
        """Return the CIDs of the public archives: the standard one, and those that parts name."""
        cids = []
        for archive in self._archives.listing():
            is_named = archive.sha256 in self._named_by_parts
            if is_named or not self._exits.refusal(Recipient.WORLD, archive.sha256):
                # In an older store, this reads each wheel once, which can take hours.
                check_stopped()
                cids.append(self._archives.standard_cid(archive))
                cids += self._named_by_parts.get(archive.sha256, ())
        return cids

    def add_part(self, root: CID, recipient: Recipient) -> bool:
        """Add the stored blocks below a root, down to the archives; return whether it is stored."""
        stack = [root]
        while stack:
            cid = stack.pop()
            if cid.to_v1() in self.linked:
                continue
            self.linked.add(cid.to_v1())
            if archive := self._archives.published_as(cid):
                if not self._exits.refusal(recipient, archive.sha256):
                    self._named_by_parts.setdefault(archive.sha256, []).append(cid)
            elif self._is_stored(cid):
                self.parts.append(cid)
                with contextlib.suppress(IpfsError):
                    stack += self._children(cid)
        return self._is_stored(root)

    def is_shareable(self, root: CID, recipient: Recipient) -> bool:
        """Return whether a DAG is complete, and all of it may leave."""
        stack, seen, leaves = [root], set(), ArchiveBlockstore(self._archives)
        while stack:
            cid = stack.pop()
            if cid in seen:
                continue
            seen.add(cid)
            if archive := self._archives.published_as(cid):
                if self._exits.refusal(recipient, archive.sha256):
                    return False
            elif self._is_hidden(cid) or not (inline(cid) or leaves.has(cid)):
                return False
            else:
                stack += self._children(cid)
        return True

    def _is_stored(self, cid: CID) -> bool:
        return self._store.has(cid) and not self._is_hidden(cid)

    def _is_hidden(self, cid: CID) -> bool:
        exits = self._exits
        return exits.private.is_private_block(cid) or exits.blocked.reason(cid) is not None

    def _children(self, cid: CID) -> list[CID]:
        return [] if cid.codec == RAW else unixfs.children(cid, unixfs.get(self._store, cid))
