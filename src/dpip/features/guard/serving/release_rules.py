"""The guard's answers to what the core asks before a package leaves the node."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from dpip.features.guard.alarms import vanished
from dpip.features.guard.policy.catalogs import GuardsByIndex
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.rules import WITHHELD, NoticeKind, PackageBlocked
from dpip.features.guard.serving.files import GuardedFiles
from dpip.features.guard.serving.gateway import BlockedContent, GuardedBlockstore
from dpip.features.guard.serving.pages import WithheldFiles
from dpip.node.interfaces.rules import ReleaseRules

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.base.handlers.responses import Handler
    from dpip.ipfs import Blockstore
    from dpip.node.foundation import Foundation
    from dpip.node.index.index import Index
    from dpip.simple.server import FileHandler
    from dpip.store.catalog.file_records import FileRecord


class GuardRules(ReleaseRules):
    """Blocks and the cooldown."""

    def __init__(self, foundation: Foundation, index: Index) -> None:
        stored = foundation.stored
        self._policy = GuardPolicy(foundation.settings, stored.state, stored.quarantines)
        guard = Guard(
            self._policy,
            stored.catalog,
            lambda name: index.routes().source_of(name),
            lambda: index.upstream.url,
        )
        self.guards = GuardsByIndex(guard)
        self.page_filter = WithheldFiles(self.guards)
        self._content = BlockedContent(
            guard, stored.contents, index.private_files.is_private, index.routes
        )

    @property
    def has_any(self) -> bool:
        """Whether there is a cooldown, or anything that may block a release."""
        return self._policy.has_rules or bool(self.guards.main.catalog.young_deleted().hashes)

    @property
    def blocks_hashes(self) -> bool:
        """Whether any block names a hash."""
        return bool(self._policy.by_hash)

    async def wait_until_loaded(self) -> None:
        """Wait until a new node has tried to load its malware feeds."""
        await self._policy.wait_for_feeds()

    async def reload(self) -> None:
        """Apply changed rule entries and feeds."""
        await asyncio.to_thread(self._policy.reload)

    def concern(self, index_url: str, name: str) -> bool:
        """Return whether a cooldown, a block or a feed may withhold a file of a project."""
        return bool(self.guards.of(index_url).rules(name))

    def need_page(self, name: str) -> bool:
        """Return whether there is a cooldown. Its exceptions depend on the index of the page."""
        del name
        return bool(self._policy.longest_cooldown)

    async def withheld_files(self, name: str) -> list[str]:
        """Return the names of the withheld files; "" stands for all of a blocked project."""
        notices = await asyncio.to_thread(self.guards.main.decisions, name)
        return [notice.filename for notice in notices if notice.kind in WITHHELD]

    async def check_file(self, key: str, filename: str) -> None:
        """Raise PackageBlocked for a blocked file."""
        await self.guards.main.check(key, filename)

    def has_quarantine(self, name: str) -> bool:
        """Return whether any index has put files of a project in quarantine."""
        return bool(self._policy.quarantines.of_project(name))

    async def check_filename(
        self,
        filename: str,
        url: str = "",
        indexes: Collection[str] = (),
        sha256: str = "",
        *,
        is_for_stranger: bool = False,
    ) -> None:
        """Raise PackageBlocked if a file of this name is blocked."""
        await asyncio.to_thread(
            self.guards.check_filename,
            filename,
            url,
            indexes,
            sha256,
            is_for_stranger=is_for_stranger,
        )

    def refusal(self, file: FileRecord) -> PackageBlocked | None:
        """Return the error for a file that is blocked, malicious or in quarantine. Blocks."""
        notice = self.guards.of(file.index_url).about_file(file.key, file.filename)
        is_blocked = notice is not None and notice.kind is NoticeKind.BLOCKED
        return PackageBlocked(notice.message, hint=notice.hint) if notice and is_blocked else None

    def warn_after_serving(
        self, file: FileRecord, client: str, *, is_deleted: bool = False
    ) -> None:
        """Have a client told if a file that it has got is deleted or blocked after all.

        `is_deleted`: its host has said so, which the catalog does not know.
        """
        notice = self.guards.of(file.index_url).about_file(file.key, file.filename)
        if notice is None and is_deleted:
            notice = vanished(file.project, file.filename)
        if notice is not None:
            self.guards.main.warnings.append((time.monotonic(), client, notice))

    def guard_files(
        self, index_url: str, serve: FileHandler, *, by_url: bool = False
    ) -> FileHandler:
        """Return `serve` without the blocked files."""
        guard = self.guards.of(index_url)
        return GuardedFiles(serve, guard, self.guards.main, by_url=by_url).answer

    def guard_blocks(self, blocks: Blockstore) -> Blockstore:
        """Return a block store without the blocks of blocked files."""
        return GuardedBlockstore(blocks, self._content)

    def guard_gateway(self, serve: Handler) -> Handler:
        """Return a handler that says why a block is refused."""
        return self._content.wrap(serve)
