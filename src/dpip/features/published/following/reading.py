"""IPFS content for commands: from the home, else from followed gateways and the IPFS daemon.

Anybody's index can link to the hash of a private file. So commands follow links in the same view of
the store as the node does, which lacks those files.
"""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace
from itertools import filterfalse
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.features.published import confidential, ipfs_content
from dpip.features.published.exits import HomeExits, NotPublic
from dpip.features.published.fetch_dag import fetch_dag
from dpip.features.published.following.refresh_heads import refresh, with_key
from dpip.features.published.following.subscribed import IndexUnavailable
from dpip.features.published.indexes import Subscription
from dpip.features.published.keep import Replicator
from dpip.features.published.remotes import open_remotes, rate_limits_of_command
from dpip.ipfs import unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.errors import ContentMismatch, IpfsError, NotFound, Unavailable
from dpip.ipfs.gateway import ContentPath, ContentSource, resolve_names
from dpip.ipfs.ipns import DnsLinks
from dpip.ipfs.remote import FetchingBlockstore, GatewayBlockstore, gateway_urls, parse_address
from dpip.store.archives import content_store
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings


def split_gateways(text: str) -> tuple[str, tuple[str, ...]]:
    """Return an IPFS address as `/ipfs/…` or `/ipns/…`, and the gateways that it names.

    These follow an `@`, as in `dpip index use`. Raises InvalidPath and InvalidArgument.
    """
    given, _, gateways = text.partition("@")
    if not gateways.startswith(("http://", "https://", "/ip4/", "/ip6/", "/dns")):
        given, gateways = text, ""
    address = parse_address(given)
    path = f"/{address.kind}/{address.target}/{address.path}".rstrip("/")
    return path, tuple(filter(None, (address.gateway, *gateway_urls(gateways))))


@contextlib.contextmanager
def _with_network(
    settings: Settings, local: Blockstore, address: str
) -> Iterator[FetchingBlockstore]:
    """Yield local blocks, and behind them the sources of the content at an address, if any."""
    indexes = list(map(Subscription.parse, settings.followed_indexes))
    path, gateways = split_gateways(address)
    if gateways:
        named = Subscription("")
        with contextlib.suppress(UsageError):  # the caller says what is wrong with the address
            named = Subscription.parse("/".join(path.split("/")[:3]))
        indexes.insert(0, replace(named, gateways=gateways))
    limits = rate_limits_of_command(settings)
    if not (remotes := open_remotes(settings, indexes, limits, local=local)):
        yield FetchingBlockstore(local)
        return
    with contextlib.closing(GatewayBlockstore(remotes, rate_limits=limits)) as network:
        yield FetchingBlockstore(local, network)


@contextlib.contextmanager
def _for_links(
    settings: Settings, archives: Archives, address: str
) -> Iterator[FetchingBlockstore]:
    with Databases(settings.home) as databases:
        local = PrivateFiles.of(databases, archives).blocks_for_indexes(archives)
        with _with_network(settings, local, address) as store:
            yield store


@contextlib.contextmanager
def _outages(store: FetchingBlockstore) -> Iterator[None]:
    try:
        yield
    except Unavailable as error:
        if store.network is None:
            raise
        raise IndexUnavailable.because(error, str(error), hint="") from None


@contextlib.contextmanager
def opened(settings: Settings, address: str) -> Iterator[FetchingBlockstore]:
    """Open the content of a home for reading an address. What it lacks is fetched, not stored."""
    with (
        content_store.opened(settings.home) as archives,
        _for_links(settings, archives, address) as store,
        _outages(store),
    ):
        yield store


@contextlib.contextmanager
def opened_to_carry(
    settings: Settings, address: str
) -> Iterator[tuple[FetchingBlockstore, HomeExits]]:
    """Like `opened`, for a command that writes the content out. Raises NotPublic."""
    with content_store.opened(settings.home) as archives, Databases(settings.home) as databases:
        exits = HomeExits(settings, databases, archives)
        local = _NotingMisses(exits.blocks_to_carry())
        with _with_network(settings, local, address) as store, _outages(store):
            try:
                yield store, exits
            except (NotFound, Unavailable):
                if local.missed is None or not ArchiveBlockstore(archives).has(local.missed):
                    raise
                raise NotPublic(
                    f"{address.partition('@')[0]} leads to a package that is private or blocked",
                    hint="if it is your index, run `dpip index publish`, which leaves that out; to"
                    " carry private packages, use `dpip snapshot create --include-private`",
                ) from None


class _NotingMisses:
    """A Blockstore that remembers the last block that it could not give."""

    def __init__(self, blocks: Blockstore) -> None:
        self._blocks = blocks
        self.has, self.size = blocks.has, blocks.size
        self.missed: CID | None = None

    def get(self, cid: CID) -> bytes:
        try:
            return self._blocks.get(cid)
        except NotFound:
            self.missed = cid
            raise


def fetch(
    settings: Settings, archives: Archives, address: str, progress: Callable[[int, int], object]
) -> CID:
    """Store all content at an address, and return its CID. Raises IndexUnavailable and NoHead."""
    with fetch_errors(address.partition("@")[0]), _for_links(settings, archives, address) as store:
        root = resolve(settings, store, address)
        # Stored as they are read, so that no block is fetched twice.
        confidential.accept(settings, Replicator("", archives, store).blocks, root)
        fetch_dag(archives, store.network, root, progress=progress)
    return root


def resolve(settings: Settings, store: Blockstore, address: str) -> CID:
    """Return the CID at an IPFS address. Raises IpfsError and NoHead."""
    text, gateways = split_gateways(address)
    path = ContentPath.parse(text)
    if path.mutable:
        _look_up(settings, path.root, gateways)
    dns = None if settings.offline else DnsLinks(settings.dnslink_servers)
    source = ContentSource(store, ipfs_content.records(settings), dns=dns)
    root, segments, _ = resolve_names(source, path)
    return unixfs.resolve(store, root, segments).cid


def _look_up(settings: Settings, name: str, gateways: tuple[str, ...]) -> None:
    """Store the newest record of an IPNS name or domain, if anybody can be asked for it.

    Raises NoHead, unless a valid record is known.
    """
    try:
        wanted = Subscription.parse(f"/ipns/{name}")
    except UsageError:
        return  # the caller says what is wrong with the name
    followed = [
        one for one in map(Subscription.parse, settings.followed_indexes) if one.is_same(wanted)
    ]
    gateways += tuple(url for one in followed for url in one.urls)
    is_own = any(key.name.encode("k") == wanted.name for _, key in ipfs_content.keys(settings))
    if settings.offline or is_own or not (gateways or settings.kubo):
        return
    wanted = replace(with_key(settings, wanted), gateways=gateways)
    failure = refresh(settings._replace(followed_indexes=(str(wanted),))).get(wanted.label)
    head = wanted.head(settings.home)
    if failure is not None and (head is None or head.expires <= time.time_ns()):
        raise failure


@contextlib.contextmanager
def fetch_errors(what: str) -> Iterator[None]:
    """Convert the errors of fetching content that is to be stored."""
    with ipfs_errors():
        try:
            yield
        except (NotFound, Unavailable, ContentMismatch) as error:
            raise IndexUnavailable.because(
                error,
                f"cannot store all of {what}: {error}",
                hint="name a gateway that has all of it: ADDRESS@URL",
            ) from None


def check_root(settings: Settings, followed: Subscription) -> None:
    """Raise IndexUnavailable if neither the home nor a gateway has the known root of an index.

    A gateway may serve the root alone, so one block below it is read too.
    """
    path = followed.path(settings.home)
    if path is None or not (followed.urls or settings.kubo):
        return
    with opened(settings._replace(followed_indexes=(str(followed),)), path) as store:
        try:
            root = unixfs.split(path)[0]
            below = unixfs.children(root, unixfs.get(store, root))
            # A follower that serves as a gateway has only the projects that it uses.
            with contextlib.suppress(NotFound):
                unixfs.get(store, next(filterfalse(store.local.has, below), root))
        except IpfsError as error:
            message = f"cannot read the index {followed.label}: {error}"
            raise IndexUnavailable.because(error, message) from None


def keep_index(
    settings: Settings, followed: Subscription, progress: Callable[[int, int], object]
) -> None:
    """Store all of an index at its known root. Raises the errors of `keep_whole`."""
    path = followed.path(settings.home) or ""
    root = unixfs.split(path)[0]
    with (
        content_store.opened(settings.home) as archives,
        _for_links(settings, archives, path) as store,
    ):
        replicator = Replicator(followed.label, archives, store)
        with fetch_errors(f"the index at {root}"):
            replicator.hold(root)
            confidential.accept(settings, replicator.blocks, root)
        keep_whole(replicator, root, progress=progress)


def keep_whole(
    replicator: Replicator,
    root: CID,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[int, int], object] = lambda _, __: None,
) -> None:
    """Store all of an index. Raises IndexUnavailable, and the errors of the content store."""
    with fetch_errors(f"the index at {root}"):
        replicator.keep_all(root, stop, progress)
