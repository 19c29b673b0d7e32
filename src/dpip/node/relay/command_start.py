"""What the node does and says when a command is about to start its proxy."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.http.urls import origin_of
from dpip.ipc.certificates import keep_certificate
from dpip.node.index.default_indexes import SAMPLE, origins_of_files
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from dpip.cache.files.files import Files
    from dpip.ipc.answers import ProxyPlan
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules

MAX_FILE_HOSTS = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandStart:
    """Answers the request with `plan_headers` (`ipc/relay_protocol.py`)."""

    index: Index
    defaults: DefaultIndexes
    rules: ReleaseRules
    pages: Pages
    files: Files
    is_offline: bool
    certificates: Path
    """The folder in which commands look for the certificate of their proxy."""

    async def prepare(self, indexes: Sequence[str]) -> ProxyPlan:
        """Return what the proxy of a command with some extra indexes needs to know beforehand."""
        await self.pages.writes.finish_all()
        # As in `dpip run -- sh -c 'uv sync && dpip prefetch'`, whose outer command has not ended.
        await self.files.wait_for_storing()
        # With older credentials than the tool's, the node would not take its pages for upstream's.
        await self.index.upstream.read_credentials_again()
        hosts = await self.defaults.describe(self.pages.upstream)
        # Each uv.lock names upstream too, whose origins are in `hosts` already.
        extra = (url for url in indexes if url != self.index.upstream.root)
        origins = {url: await asyncio.to_thread(self._file_origins, url) for url in extra}
        # Most commands need a certificate for just these hosts. This process has the library for
        # that loaded, which a command would have to import first.
        keep_certificate({origin_of(url).host for url in hosts["origins"]}, self.certificates)
        return {
            **hosts,
            "file_origins": origins,
            "has_rules": self.index.rules_in_force(self.rules).changes_pages,
            "is_offline": self.is_offline,
            "replaced_origins": self.defaults.replaced_origins(),
            "sources_digest": self.index.sources_digest(),
            "has_snapshots": self.index.has_snapshots(),
        }

    def _file_origins(self, index_url: str) -> list[str]:
        """Return where some stored pages of an index have their files. Blocks."""
        origins: set[str] = set()
        for key in (index_url, index_url + UNVERIFIED):
            catalog = self.pages.upstream.catalog.for_index(key)
            names = [name for name, _, _ in catalog.page_names()[:SAMPLE]]
            origins |= origins_of_files(catalog, names)
        return sorted(origins)[:MAX_FILE_HOSTS]
