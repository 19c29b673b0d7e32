"""Several mirrors in one process and thread: real components without sockets."""

from __future__ import annotations

import contextlib
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.cache.fakes import FakeIndex
from tests.features.peers.own_index import PrivateNames
from tests.ipfs.in_memory import MemoryRecords
from tests.lib.timeouts import patient

from dpip.cache.outages import HostHealth
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import NodeClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.pages.writes import PageWrites
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.importer import EventImporter
from dpip.features.peers.events.index_heads import IndexHeads
from dpip.features.peers.events.publisher import EventPublisher
from dpip.features.peers.events.rids import KINDS, IpnsName
from dpip.features.peers.events.trust import Trust, TrustPolicy, key_hashes
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.store.catalog.catalog import Catalog
from koinode import Cache, KnowledgeObject, KnowledgeSource
from koinode.processor.default_handlers import coordinator_handlers
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

    from koinode import NodeInterface

SOURCE = 0
"""The number of the mirror that all others believe; it alone has the honest index."""
RELAY = 2
"""The number of the mirror whose word counts for those that come after it."""
LIAR = 1
"""The number of the mirror that follows a forged index, and that nobody believes."""


@dataclass
class Parts:
    """The components of a mirror besides its KOI node."""

    catalog: Catalog
    ledger: PeerDatabase
    pages: PageCache
    adopter: EventImporter
    announcer: EventPublisher

    def close(self) -> None:
        self.catalog.close()
        self.ledger.close()


class Mirrors(Ring):
    """A network in which all nodes trust SOURCE; create it in a running event loop."""

    def __init__(self, count: int, directory: Path, *, seed: int = 0) -> None:
        self.index, self.forged = FakeIndex(), FakeIndex()
        self.parts: dict[int, Parts] = {}
        self.trusted: list[str] = []
        self._joining = True
        super().__init__(count, directory, rid_types=KINDS, seed=seed)
        self._joining = False
        self.settle()

    def settle(self, *, rounds: int = 200) -> None:
        """Exchange events until nothing changes; while nodes join, until they know each other."""
        super().settle(rounds=2 if self._joining else rounds)

    def _make(self, number: int) -> NodeInterface:
        home = self._directory / f"node{number}"
        home.mkdir(parents=True, exist_ok=True)
        cache = Cache(home / "rid_cache")
        ledger = PeerDatabase(home / "ledger.sqlite3")
        catalog = Catalog(home / "cache.db")
        trust = Trust(key_hashes([] if number == SOURCE else self.trusted), PrivateNames())
        pages = self._pages(number, catalog)
        adopter = EventImporter(
            catalog=catalog, database=ledger, cache=cache, pages=pages, trust=trust
        )
        heads = IndexHeads(MemoryRecords(), lambda: (), lambda: 0)
        listener = EventHandlers(trust, heads, on_event=adopter.add_event, on_hint=adopter.recheck)
        self._options = {
            "cache": cache,
            "handlers": [*coordinator_handlers, *listener.handlers],
            "policy": TrustPolicy(trust),
        }
        node = super()._make(number)
        node.network.undated = frozenset({IpnsName})
        announcer = EventPublisher(
            catalog,
            ledger,
            node.processor,
            cache,
            is_secret=lambda *_: False,
            is_private=lambda _: False,
        )
        self.parts[number] = Parts(catalog, ledger, pages, adopter, announcer)
        if number in {SOURCE, RELAY}:
            self.trusted.append(str(node.identity.rid))
        return node

    def _pages(self, number: int, catalog: Catalog) -> PageCache:
        index = self.forged if number == LIAR else self.index
        policy = FreshnessPolicy(max_age=0, max_absent_age=0, offline=number not in {SOURCE, LIAR})
        client = NodeClient(index, policy, HostHealth(patient()))
        return PageCache(
            catalog, client, PageWrites(patient()), patient(), now=lambda: self.clock().timestamp()
        )

    def kill(self, number: int) -> None:
        """Stop a mirror without cleanup."""
        super().kill(number)
        self.parts[number].close()

    async def look(self, number: int, name: str) -> None:
        """Request a page from a mirror with an index."""
        with contextlib.suppress(ProjectNotFound, UpstreamUnavailable):
            await self.parts[number].pages.refresh(name)
        # Events are made from what the catalog has stored.

    def hears(self, number: int, sender: int, kobj: KnowledgeObject) -> None:
        """Send a single event from one mirror to another."""
        told = KnowledgeObject(
            kobj.rid,
            kobj.manifest,
            kobj.contents,
            event_type=kobj.event_type,
            source=KnowledgeSource.External,
            sender=self[sender].identity.rid,
        )
        self[number].processor.accept([told])
        self[number].processor.flush_kobj_queue()

    async def turn(self, number: int) -> int:
        """Publish and import events about a mirror; return the number of changes."""
        parts = self.parts[number]
        pending = len(parts.ledger.pending())
        await parts.adopter.step()
        return pending + parts.announcer.step()

    async def converge(self, *, rounds: int = 60, steps: int = 20) -> None:
        """Exchange events until no node has any left."""
        for _ in range(rounds):
            before = self.network.requests
            self.settle(rounds=steps)
            done = [await self.turn(n) for n in range(len(self)) if n not in self.down]
            if not any(done) and before == self.network.requests:
                return

    def shown(self, number: int, name: str) -> set[str] | None:
        """Return the listed files of a project on a mirror, None if it has no page."""
        record = self.parts[number].catalog.page_record(name)
        page = self.parts[number].catalog.page(name)
        if record is None or record.absent or page is None:
            return None
        return {
            f"{file['filename']} {file['hashes']['sha256']}"
            for file in json.loads(page.json)["files"]
        }

    def truth(self, name: str) -> set[str] | None:
        """Return the files of a project on the real index."""
        project = self.index.pages.get(name)
        if project is None:
            return None
        if project.status == "quarantined":
            return set()
        return {f"{file.filename} {file.sha256}" for file in project.files}
