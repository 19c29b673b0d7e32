"""The parts of a node that features are built on: stores, index, pages and downloads."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.files.downloads import Downloader
from dpip.cache.files.files import Files
from dpip.cache.files.provenance import ProvenanceStore
from dpip.cache.files.sources import BucketSource, OriginSource
from dpip.ipc.owner import Owner
from dpip.ipfs.disk import SharedArchiveStore, packs_size
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.rule_checks import RuleChecks
from dpip.node.admin.operations import StateChanges
from dpip.node.health.losses import LossWatch
from dpip.node.health.problems import KnownProblems
from dpip.node.health.supervisor import Supervisor
from dpip.node.http.certificate import ServerCertificate
from dpip.node.http.stranger_budget import StrangerBudget
from dpip.node.index.pages import Pages
from dpip.node.maintenance.schedule import StoreMaintenance
from dpip.simple.routing import TEAM
from dpip.store.archives.content_store import ipfs_errors

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.cache.files.sources import BlobSource
    from dpip.node.extensions import CacheExtensions
    from dpip.node.foundation import Foundation
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index


class NodeCore:
    """Each part is built from those before it. Raises UsageError for an invalid setting.

    `supervisor` decides when the background tasks run; by default, each on its own schedule.
    """

    def __init__(
        self,
        foundation: Foundation,
        index: Index,
        defaults: DefaultIndexes,
        extensions: CacheExtensions,
        supervisor: Supervisor | None = None,
    ) -> None:
        self.settings = settings = foundation.settings
        self.stored = stored = foundation.stored
        self.traffic = foundation.traffic
        self.supervisor = supervisor or Supervisor()
        self.stop = asyncio.Event()
        """Once it is set, the servers end, and so must responses that would go on for ever."""
        self.restarts = False
        """Whether the node is to be built again once it has stopped."""
        self._reload_listeners: list[Callable[[], Awaitable[None]]] = []
        self.rule_checks = RuleChecks()
        self.owner = extensions.owner or Owner(settings.home)
        self.certificate = ServerCertificate(*settings.tls_files) if settings.tls_files else None
        self.serves_https = False
        """Whether the port for HTTPS listens."""

        # Where packages come from, and who may have them
        self.index = index
        self.defaults = defaults
        self.rules = extensions.rules
        self.access = PackageAccess(
            settings, stored, index, owner=self.owner, tokens=extensions.tokens
        )
        self.stranger_budget = StrangerBudget(self.access.has_valid_token)
        """For all ports of the node together."""
        self.changes = StateChanges(stored, index, self.rules)
        self.pages = Pages(
            settings,
            stored,
            index,
            rules=self.rules,
            copies=extensions.page_copies,
            in_outage=extensions.page_in_outage,
            filters=extensions.page_filters,
            peers=extensions.peers,
            remote_files=extensions.remote_files,
            file_names=extensions.file_names,
        )

        # Files
        catalog = stored.catalog
        archives = stored.contents.files
        self.origin = OriginSource(index.files_of, settings.offline, settings.timeouts.index_retry)
        # The sources are asked in this order, so the host of a file is the last resort.
        sources: list[BlobSource] = [*extensions.file_sources, self.origin]
        if isinstance(archives, SharedArchiveStore):
            sources.insert(0, BucketSource(archives, index.is_private))
        self.downloader = Downloader(
            sources=sources,
            traffic=self.traffic,
            private_files=index.private_files,
            archives=archives,
            catalog=catalog,
            now=time.time,
            max_size=settings.max_file_size,
            timeouts=settings.timeouts,
            is_of_team=lambda project: index.routes().source_of(project) == TEAM,
        )
        self.files = Files(
            stored.contents,
            self.downloader,
            index.files_of,
            offline=settings.offline,
            metadata_peers=extensions.metadata_peers,
            locate_upload=self._locate_upload if stored.state.is_in_postgres else None,
            copies=extensions.file_copies,
        )
        self.provenances = ProvenanceStore(
            catalog, self.files.nearest_host, offline=settings.offline
        )
        for follow_up in (self.files.metadata_files.check_metadata, self.provenances.prefetch):
            self.downloader.after_storing(follow_up)

        # Upkeep
        self.losses: LossWatch = LossWatch(stored, self.files.damaged, self.stop)
        self.problems = KnownProblems(settings, stored, index, self.supervisor, self.losses)
        self.maintenance = StoreMaintenance(settings, catalog, self._uncatalogued_size)

    def _uncatalogued_size(self) -> int:
        with ipfs_errors():
            return packs_size(self.stored.blocks) + self.stored.contents.rebuilt_size

    async def _locate_upload(self, sha256: str) -> None:
        if self.index.private_files.is_private(sha256):
            await self.losses.require_intact(sha256)

    def after_reload(self, listener: Callable[[], Awaitable[None]]) -> None:
        """Have a function awaited at the end of each `reload`."""
        self._reload_listeners.append(listener)

    async def reload(self) -> None:
        """Apply what another process has changed in `state.db`, the database with the rules."""
        await asyncio.to_thread(self.defaults.reload_public_hosts)
        await self.changes.reload_rules()
        for listener in self._reload_listeners:
            await listener()

    async def end_command(self, since: float) -> list[str]:
        """Store the files that a command has got; return what was not stored since its start.

        `since` is in seconds since the epoch.
        """
        seconds, began = self.settings.timeouts.storing_for_command, time.monotonic()
        await self.downloader.store_now()
        try:
            # The command must get its answer before it gives up on the node.
            async with asyncio.timeout(max(1, began + seconds - time.monotonic())):
                # All postponed pages would take longer than the install.
                await self.pages.writes.finish_for_command()
        except TimeoutError:
            late = DpipError(f"the disk has not taken it within {seconds:g} seconds")
            self.stored.catalog.failures.note("page", late)
        return sorted(map(str, self.stored.catalog.failures.since(since)))
