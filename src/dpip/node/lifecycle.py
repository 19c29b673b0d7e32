"""A node: the core with what features add to it, its background tasks, and its shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.home import renew_times
from dpip.node.admin.settings import Launch
from dpip.node.application import NodeApplication
from dpip.node.foundation import TRAFFIC_MARK
from dpip.node.health.losses import HOME_CHECK_INTERVAL
from dpip.node.health.network_settings import NetworkMark
from dpip.node.health.problems import BUCKET_INTERVAL, CHECK_INTERVAL
from dpip.node.http import server
from dpip.node.http.connection import MAX_TLS_STRANGERS
from dpip.node.maintenance.schedule import MAINTENANCE_INTERVAL
from dpip.node.monitoring.logs import write_repeats
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.checks.rebuild import compute_missing_cids
from dpip.store.kept_pages import KeptPages
from dpip.store.state.rules_in_force import mark_for_shells

if TYPE_CHECKING:
    from dpip.node.core import NodeCore
    from dpip.node.extensions import ServerExtensions

log = logging.getLogger(__name__)
RELOAD_INTERVAL = 2.0
"""Seconds between checks for changes by other processes."""
SAVE_INTERVAL = 3.0
"""Seconds between writes of statistics to disk."""


class Node:
    """An ASGI application with its background tasks and stores. Close it with `aclose`.

    `launch` says how its process was started.
    """

    def __init__(
        self, core: NodeCore, extensions: ServerExtensions, launch: Launch | None = None
    ) -> None:
        self.core = core
        self.settings, self.stored, self.stop = core.settings, core.stored, core.stop
        self.index, self.pages, self.supervisor = core.index, core.pages, core.supervisor
        self._services = extensions.services
        self._kept_pages = KeptPages(self.stored.state, self.stored.catalog)
        self._kept_at_commit = -1
        self._network_mark = NetworkMark(self.settings, self.index.upstream)
        self._serving_https = asyncio.Lock()
        self.https_tried = asyncio.Event()
        """Set when the port for HTTPS listens, or when the first attempt at that has failed."""
        core.changes.after_reloading(self._remove_no_rules_mark)
        self._http = NodeApplication(core, extensions, launch or Launch())
        self.routes, self.application = self._http.routes, self._http.asgi

    def prepare(self, url: str) -> None:
        """Tell the features at which `url` the node listens, before anybody else learns that."""
        self._network_mark.prepare()
        for service in self._services:
            service.prepare(url)

    def start_background(self, url: str) -> None:
        """Start all background tasks; `url` is the node's address."""
        start, stored = self.supervisor.start, self.stored
        if self.core.certificate is not None:
            start("HTTPS", self._serve_https)
            start("certificate", self._renew_certificate, every=RELOAD_INTERVAL)
        for service in self._services:
            service.start(url)
        start("catalog repair", lambda: compute_missing_cids(stored.catalog, stored.contents.files))
        start("changes of other processes", self._find_private_blocks, every=RELOAD_INTERVAL)
        start("changes of other machines", self._http.shared_home.follow, every=RELOAD_INTERVAL)
        start("deleted folders", partial(asyncio.to_thread, self._restore), every=RELOAD_INTERVAL)
        start(
            "store maintenance",
            self.core.maintenance.run_if_due,
            every=MAINTENANCE_INTERVAL,
            longest_backoff=60.0,
        )
        start("mark for shells", self._remove_no_rules_mark, every=RELOAD_INTERVAL)
        start("check of the home", self.core.losses.run_round, every=HOME_CHECK_INTERVAL)
        # Plain pip and uv may use a node for months without any command of dpip.
        mark_used = partial(asyncio.to_thread, renew_times, self.core.settings.home)
        start("times of files", mark_used, every=HOME_CHECK_INTERVAL)
        start("usage records", self._save_uses, every=SAVE_INTERVAL)
        start("traffic statistics", self._save_traffic, every=SAVE_INTERVAL)
        start("kept pages", self._keep_pages, every=SAVE_INTERVAL)
        start("self-check", self._check_self, every=CHECK_INTERVAL)
        if self.settings.archive_url:
            start("check of the bucket", self.core.problems.check_bucket, every=BUCKET_INTERVAL)
        if not self.settings.offline:
            start("upstream", self.index.upstream.watch)
            start("refusals of upstream", self.core.pages.cross_check.watch)
            start("check of the proxy", self._network_mark.watch)

    async def aclose(self) -> None:
        """Stop all tasks and transfers, then close connections and stores."""
        if self.stop.is_set():
            # Downloads over HTTPS get their time too, however soon those over HTTP have ended.
            async with self._serving_https:
                pass
        await self.supervisor.stop()
        await self.pages.aclose()
        await self.core.downloader.close()
        await self._keep_pages()
        await self._save_traffic()
        with contextlib.suppress(DpipError):
            await self._save_uses()
        for service in reversed(self._services):
            await service.aclose()
        await self.index.aclose()
        await self._http.relay.aclose()
        await asyncio.to_thread(self.stored.close)

    async def _serve_https(self) -> None:
        def ready(url: str) -> None:
            log.info("ready at %s", url)
            self.core.serves_https = True
            self.https_tried.set()

        access = self.core.access
        try:
            async with self._serving_https:
                await server.serve(
                    self.application,
                    host=self.settings.host,
                    port=self.settings.tls_port,
                    ready=ready,
                    stop=self.stop,
                    budget=self.core.stranger_budget,
                    grace=self.settings.stop_timeout,
                    tls=self.core.certificate,
                    max_strangers=lambda: inf if access.serves_strangers else MAX_TLS_STRANGERS,
                )
        finally:
            self.core.serves_https = False
            self.https_tried.set()

    async def _renew_certificate(self) -> None:
        certificate = self.core.certificate
        assert certificate is not None
        await asyncio.to_thread(certificate.renew)
        self.core.problems.note("certificate", certificate.problem(time.time()))

    async def _find_private_blocks(self) -> None:
        """Find those that another process has added to the store, such as its maintenance."""
        with ipfs_errors():
            await asyncio.to_thread(self.index.private_files.scan_blocks)

    async def _remove_no_rules_mark(self) -> None:
        """Tell new shells of rules that no command has made, such as a trusted peer's blocks."""

        def remove() -> None:
            if self.stored.home.no_rules_mark.exists():
                mark_for_shells(self.stored.home, self.index.rules_in_force(self.core.rules))

        await asyncio.to_thread(remove)

    async def _check_self(self) -> None:
        write_repeats(time.time())
        await self.core.losses.check_findings()
        await self.core.problems.log_changes()

    def _restore(self) -> None:
        """Go on after somebody has emptied the store by hand."""
        self.index.upstream.sharing.restore()
        self.index.private_files.restore_marks()
        with ipfs_errors():
            self.stored.blocks.reopen_if_deleted()

    async def _save_uses(self) -> None:
        """Save which archives were used: the size limit deletes the others first."""
        if self.core.files.used:
            now = sorted(self.core.files.used)
            with ipfs_errors():
                await asyncio.to_thread(self.stored.contents.touch, now)
            self.core.files.used.difference_update(now)

    async def _keep_pages(self) -> None:
        """Update what `state.db` has of the pages of pinned and prefetched files."""

        def save() -> None:
            with ipfs_errors():
                self._kept_pages.save(self.stored.contents.pinned_names())

        if (commits := self.stored.catalog.commits) != self._kept_at_commit:
            self._kept_at_commit = commits
            try:
                await asyncio.to_thread(save)
            except DpipError as error:
                # The earlier copy stays, and the next write to the catalog leads here again.
                log.warning("cannot save the pages of pinned files: %s", error.message)

    async def _save_traffic(self) -> None:
        if self.core.traffic.has_changed:
            self.stored.catalog.set_mark(TRAFFIC_MARK, self.core.traffic.encode())
