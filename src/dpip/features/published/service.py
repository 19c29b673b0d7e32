"""IPFS in a running node: the gateway, followed indexes, IPNS records and an IPFS daemon."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.system.clock import is_recent
from dpip.features.peers.events.index_heads import IndexHeads
from dpip.features.published import ipfs_content
from dpip.features.published.content_routing import own_provider
from dpip.features.published.exits import withheld_names
from dpip.features.published.following.keep_tasks import KEEP_INTERVAL, ReplicatorTasks
from dpip.features.published.indexes import ipns_names
from dpip.features.published.keep import release_ended
from dpip.features.published.kubo import SYNC_INTERVAL, KuboConnection
from dpip.features.published.own_index import RENEWAL_INTERVAL, renew
from dpip.features.published.own_names import IndexBehind, describe_behind, names_behind
from dpip.home import Home
from dpip.ipc.admin import RETRY_SKIPPED, WAITS
from dpip.ipfs.errors import IpfsError, NotFound
from dpip.ipfs.gateway import ContentSource, DelegatedRouter, GatewayWorkers, RoutingPeer, serve
from dpip.ipfs.ipns import DiskRecords, DnsLinks, parse_name
from dpip.ipfs.kubo import POLL_INTERVAL
from dpip.ipfs.remote import in_thread
from dpip.node.access.policy import Access, Route
from dpip.node.access.public_services import PublicService
from dpip.node.interfaces.service import Service
from dpip.node.lifecycle import RELOAD_INTERVAL
from dpip.node.routing import AND_BELOW
from dpip.store.archives.pin_names import PUBLISHED, UNLISTED
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from collections.abc import Awaitable, Collection, Iterator, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.published.following.layer import FollowedLayer
    from dpip.ipfs import CID, Blockstore
    from dpip.node.access.policy import View
    from dpip.node.core import NodeCore
    from dpip.settings import Settings

log = logging.getLogger(__name__)
REFRESH_INTERVAL = 60.0
"""Seconds between searches for new heads."""
HEAD_INTERVAL = 0.25
"""Seconds between checks for heads that a refresh or a peer has stored."""
FOLLOWED_HINT = "Run `dpip index refresh --wait`, or name another gateway with `dpip index use`."
_FOLLOWED = "followed indexes"
"""The mark of the catalog with the indexes whose files may be on its pages."""


class PublishedService(Service):
    """The IPFS gateway of a node, and the tasks for the indexes that it publishes and follows."""

    def __init__(self, core: NodeCore, followed: FollowedLayer, guard: Guard) -> None:
        settings, stored = core.settings, core.stored
        self._core = core
        self.kubo = (
            KuboConnection(settings, stored, stored.contents, guard) if settings.kubo else None
        )
        self.blockstore_wrappers = [self.kubo.with_fallback] if self.kubo else []
        self.followed = followed
        self._own_settings = settings
        if (removed := self._expire_after_removal()) and stored.state.is_in_postgres:
            # As `_follow_team` would have done if this server had been running.
            with contextlib.suppress(IpfsError):
                release_ended(stored.contents, removed, (), keeps_imports=True)
        core.changes.after_reloading(self._follow_team)
        self._keeping = ReplicatorTasks(self.followed, stored.catalog)
        self.heads = IndexHeads(
            ipfs_content.records(settings),
            lambda: head_names(self.followed.settings, self._withheld_names()),
            time.time_ns,
        )
        """The heads that this node tells its peers about, and takes from them."""
        self._renewed_at = 0.0
        self._provider: RoutingPeer | None = None
        # Readers have threads and turns of their own, so that they never wait behind strangers.
        self._reader_workers = GatewayWorkers()
        self._stranger_workers = GatewayWorkers()
        self.admin_handlers = [
            WAITS.handled_by(followed.waits),
            RETRY_SKIPPED.handled_by(followed.retry_skipped),
        ]
        self.routes = [
            Route(f"/ipfs{AND_BELOW}", None, Access.BLOCKS, self._gateway, service=_service_of),
            Route(f"/ipns{AND_BELOW}", None, Access.BLOCKS, self._gateway, service=_service_of),
            Route(f"/routing{AND_BELOW}", None, Access.BLOCKS, self._router, service=_service_of),
        ]

    def _withheld_names(self) -> list[str]:
        stored, sharing = self._core.stored, self._core.index.upstream.sharing
        return withheld_names(stored.home.published_names(), stored.contents.pins, sharing)

    def publishes_to_strangers(self) -> bool:
        """Return whether the home has a publication that strangers may follow."""
        stored = self._core.stored
        names = {*stored.home.published_names()} - {*self._withheld_names()}
        # Only a finished one has the pin, and is known not to be withheld.
        return any(stored.contents.pins.named(PUBLISHED + name) for name in names)

    def _content_for(self, request: Request, blocks: Blockstore) -> tuple[Blockstore, DiskRecords]:
        """Return the blocks and records, for a stranger without the withheld publications."""
        stored, readers = self._core.stored, self._core.access.readers
        names = self._withheld_names() if readers.is_stranger(request) else []
        pins = stored.contents.pins
        roots = [root for name in names for root in pins.named(PUBLISHED + name + UNLISTED)]
        records = DiskRecords(stored.home.ipns_records, hidden=[*map(parse_name, names)])
        return _WithoutRoots(blocks, roots) if roots else blocks, records

    def follow(self, settings: Settings) -> None:
        """Apply a changed setting `followed_indexes`. Raises UsageError for an invalid one."""
        self._follow(with_team_settings(settings, self._core.stored.state), self.followed.of_team)
        self._own_settings = settings

    async def _follow_team(self) -> None:
        """Use the snapshots that the rules of the team name now, or the indexes in its database."""
        of_team = await asyncio.to_thread(self.followed.read_team_snapshots)
        state = self._core.stored.state
        settings = await asyncio.to_thread(with_team_settings, self._own_settings, state)
        before = self.followed.settings.followed_indexes
        if (of_team, settings.followed_indexes) == (self.followed.of_team, before):
            return
        self._follow(settings, of_team)
        if state.is_in_postgres:
            # The command has done this only on the server where it ran. The pin of an import is
            # the team's, and must outlast a restore that has lost the setting.
            release = partial(release_ended, self._core.stored.contents, keeps_imports=True)
            with contextlib.suppress(IpfsError):
                await asyncio.to_thread(release, before, settings.followed_indexes)

    def _follow(self, settings: Settings, of_team: Sequence[str]) -> None:
        self.followed.follow(settings, of_team)
        self._core.index.apply_layers()
        self._core.pages.apply_layers()
        self._core.pages.upstream.expire_all()
        self._expire_after_removal()
        self.followed.start_search()

    def _expire_after_removal(self) -> set[str]:
        """Have all pages fetched whole if an index has been removed, even while the node was down.

        The command does that only in its own home, and not on other servers or on members.
        Returns the labels of the removed indexes.
        """
        catalog = self._core.stored.catalog
        before = set((catalog.get_mark(_FOLLOWED) or "").split())
        now = {index.label for index in self.followed.indexes}
        if before - now:
            self._core.pages.upstream.expire_all()
            catalog.expire_all_pages()
        if before != now:
            catalog.set_mark(_FOLLOWED, " ".join(sorted(now)))
        return before - now

    def prepare(self, url: str) -> None:
        """Tell IPFS clients that this node is at `url`."""
        settings = self._core.settings
        self._provider = own_provider(settings, urlsplit(url).port or settings.port)
        if self._provider is None:
            log.warning("peers cannot find the address of this node: set public_url")

    def start(self, url: str) -> None:
        """Start the background tasks."""
        supervisor = self._core.supervisor
        supervisor.start("IPNS renewal", self._renew_records, every=RELOAD_INTERVAL)
        supervisor.start("changes of followed indexes", self._apply_changes, every=RELOAD_INTERVAL)
        self.followed.start_search()
        supervisor.include(lambda: {"followed indexes": self.followed.problem()}, FOLLOWED_HINT)
        supervisor.include(self._publishing_problems, IndexBehind.default_hint)
        self._watch_followed_indexes()
        if (kubo := self.kubo) is not None:
            sync = partial(asyncio.to_thread, kubo.sync, if_due=True)
            supervisor.start("IPFS daemon", sync, every=SYNC_INTERVAL)

            def follow() -> None:
                kubo.follow(self.followed.settings)

            # The daemon may search the network for long, which must not delay the node's end.
            supervisor.start(
                "IPNS over PubSub",
                lambda: asyncio.wrap_future(in_thread(follow)),
                every=POLL_INTERVAL,
            )

    def _publishing_problems(self) -> dict[str, str]:
        behind = names_behind(self._core.settings)
        return {"published indexes": "; ".join(map(describe_behind, behind))}

    async def aclose(self) -> None:
        """Stop keeping indexes, and close all connections."""
        self._reader_workers.close()
        self._stranger_workers.close()
        await asyncio.to_thread(self._keeping.close)
        await self.followed.aclose()
        if self.kubo is not None:
            await asyncio.to_thread(self.kubo.close)

    async def _apply_changes(self) -> None:
        """Catch up with `dpip index use`, which changes the setting while the node runs."""
        self._watch_followed_indexes()

    def _watch_followed_indexes(self) -> None:
        """Start the tasks for followed indexes once there are any."""
        start, followed = self._core.supervisor.start, self.followed
        if not followed.is_active or "index heads" in self._core.supervisor.tasks:
            return
        expire = partial(followed.expire_changed, self._core.pages.upstream)
        start("changes of indexes", expire, every=HEAD_INTERVAL)
        start("index heads", self._refresh_heads, every=REFRESH_INTERVAL)
        for name, keep, every in (
            ("used projects of indexes", self._keeping.keep_used, KEEP_INTERVAL),
            ("whole indexes", self._keeping.keep_whole, RELOAD_INTERVAL),
        ):
            start(name, keep, every=every, longest_backoff=REFRESH_INTERVAL)

    async def _refresh_heads(self) -> None:
        if not self._core.settings.offline:
            await self.followed.refresh()

    async def _renew_records(self) -> None:
        # By the wall clock, because records expire while the machine sleeps.
        if not is_recent(self._renewed_at, RENEWAL_INTERVAL):
            began, core = time.time(), self._core
            await asyncio.to_thread(renew, core.settings, core.stored.blocks, time.time_ns())
            self._renewed_at = began

    def _workers_for(self, request: Request) -> GatewayWorkers:
        # The view does not tell: without private files, strangers get that of readers.
        if self._core.access.readers.is_allowed(request):
            return self._reader_workers
        return self._stranger_workers

    def _router(self, view: View) -> Handler:
        access, records = self._core.access, ipfs_content.records(self._core.settings)

        def keep(name: CID, raw: bytes, now: int) -> None:
            # Anybody may publish records here, so few are kept of names that are not followed.
            records.put(name, raw, now, guest=not self.heads.is_followed(name.encode("k")))

        blocks = access.reader_blocks if view.is_reader else access.public_blocks

        def answer(request: Request) -> Awaitable[Response]:
            content, workers = self._content_for(request, blocks), self._workers_for(request)
            router = DelegatedRouter(*content, lambda: self._provider, keep, workers=workers)
            return router.answer(request)

        return answer

    def _gateway(self, view: View) -> Handler:
        settings = self._core.settings

        def file_url(root: CID) -> str | None:
            archive = self._core.stored.contents.published_as(root)
            return None if archive is None else f"/files/{archive.sha256}/{archive.filename}"

        source = partial(
            ContentSource,
            dns=None if settings.offline else DnsLinks(settings.dnslink_servers),
            other_url=file_url,
        )

        def answer(request: Request) -> Awaitable[Response]:
            content = self._content_for(request, view.blocks)
            return serve(source(*content, workers=self._workers_for(request)), request)

        return answer


class _WithoutRoots:
    """A Blockstore that lacks some blocks."""

    def __init__(self, blocks: Blockstore, roots: Sequence[CID]) -> None:
        self._blocks = blocks
        self._roots = {root.multihash for root in roots}

    def get(self, cid: CID) -> bytes:
        return self._blocks.get(self._checked(cid))

    def has(self, cid: CID) -> bool:
        return cid.multihash not in self._roots and self._blocks.has(cid)

    def size(self, cid: CID) -> int:
        return self._blocks.size(self._checked(cid))

    def _checked(self, cid: CID) -> CID:
        if cid.multihash in self._roots:
            raise NotFound(f"no block {cid}")
        return cid


def _service_of(request: Request) -> PublicService:
    """Return the service that a request to the gateway or its router needs."""
    if request.method == "PUT" and request["path"].startswith("/routing/"):
        return PublicService.IPNS_PUBLISHING
    return PublicService.IPFS_GATEWAY


def head_names(settings: Settings, withheld: Collection[str] = ()) -> Iterator[CID]:
    """Yield the IPNS names of the indexes that a home publishes or follows, unless `withheld`."""
    names = Home(settings.home).published_names() + ipns_names(settings.followed_indexes)
    for name in dict.fromkeys(names):
        if name not in withheld:
            yield parse_name(name)
