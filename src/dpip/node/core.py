"""The parts of a node that features are built on: stores, index, pages and downloads."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from dpip.base.http.public_hosts import PublicHosts
from dpip.cache.files.downloads import Downloader
from dpip.cache.files.files import Files
from dpip.cache.files.provenance import ProvenanceStore
from dpip.cache.files.sources import BucketSource, OriginSource
from dpip.cache.files.traffic import Traffic
from dpip.ipc.owner import Owner
from dpip.ipfs.archive import SharedArchiveStore
from dpip.node.access.private_packages import PackageAccess
from dpip.node.admin.operations import StateChanges
from dpip.node.default_indexes import DefaultIndexes
from dpip.node.index import Index
from dpip.node.losses import LossWatch
from dpip.node.maintenance.schedule import StoreMaintenance
from dpip.node.pages import Pages
from dpip.node.readiness import Readiness
from dpip.node.rules import ReleaseRules
from dpip.node.supervisor import Supervisor
from dpip.store.stores import save_index_url

if TYPE_CHECKING:
    from dpip.cache.files.sources import BlobSource
    from dpip.settings import Settings
    from dpip.store.stores import Stores

TRAFFIC_MARK = "traffic"


class NodeCore:
    """Each part is built from those before it. Raises UsageError for an invalid setting.

    `supervisor` decides when the background tasks run; by default, each on its own schedule.
    """

    def __init__(
        self, settings: Settings, stored: Stores, supervisor: Supervisor | None = None
    ) -> None:
        catalog, archives = stored.catalog, stored.contents.files
        save_index_url(settings, catalog)
        self.settings = settings
        self.stored = stored
        self.supervisor = supervisor or Supervisor()
        self.stop = asyncio.Event()
        """Once it is set, the servers end, and so must responses that would go on for ever."""
        self.restarts = False
        """Whether the node is to be built again once it has stopped."""
        self.owner = Owner(settings.home)

        # Where packages come from, and who may have them
        self.index = index = Index(settings, stored)
        of_team = stored.state.team_hosts() if settings.team else []
        hosts = PublicHosts([*settings.public_hosts, *of_team])
        self.defaults = DefaultIndexes(index, catalog, hosts, is_chosen=bool(settings.index_url))
        index.private_files.is_public_index = self.defaults.is_public_index
        self.access = PackageAccess(settings, stored, index, owner=self.owner)
        self.rules = ReleaseRules()
        """What is withheld. `Node` puts those of its features here before it builds handlers."""
        self.changes = StateChanges(stored, index)
        self.pages = Pages(settings, stored, index)

        # Files
        # A guest's catalog is a copy. A team would count the keeper's savings once for each guest.
        counted = None if stored.home.is_guest else catalog.get_mark(TRAFFIC_MARK)
        self.traffic = Traffic.decode(counted or "")
        self.origin = OriginSource(index.files_of, settings.offline, settings.timeouts.index_retry)
        self.file_sources: list[BlobSource] = [self.origin]
        """In the order in which they are asked. Those of features come just before the origin."""
        if isinstance(archives, SharedArchiveStore):
            self.file_sources.insert(0, BucketSource(archives, index.is_private))
        self.downloader = Downloader(
            sources=self.file_sources,
            traffic=self.traffic,
            private_files=index.private_files,
            archives=archives,
            catalog=catalog,
            now=time.time,
            max_size=settings.max_file_size,
            timeouts=settings.timeouts,
        )
        self.files = Files(
            stored.contents, self.downloader, index.files_of, offline=settings.offline
        )
        self.provenances = ProvenanceStore(catalog, index.files_of, offline=settings.offline)
        for follow_up in (self.files.check_metadata, self.provenances.prefetch):
            self.downloader.after_storing(follow_up)

        # Upkeep
        self.losses = LossWatch(stored, self.stop)
        self.readiness = Readiness(settings, index, self.supervisor)
        self.maintenance = StoreMaintenance(settings, catalog)
