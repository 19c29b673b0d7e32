from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from tests.features.peers.own_index import PrivateNames
from tests.lib.stand_ins import recorded_calls
from tests.lib.waiting import until_async

from dpip.features.peers.events import publisher
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.publisher import EventPublisher
from dpip.features.peers.events.rids import PypiProject
from dpip.features.peers.events.trust import Trust
from dpip.simple.model import File, Project
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import Reason
from koinode import Bundle, Cache, KnowledgeObject

pytestmark = pytest.mark.process


class Heard:
    """Fake KOI node that records the published projects in order."""

    def __init__(self) -> None:
        self.projects: list[str] = []
        self.queue_size_without_strangers = 0

    def accept(self, kobjs: Iterable[KnowledgeObject]) -> None:
        self.projects += [each.rid.reference for each in kobjs]


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    catalog = Catalog(tmp_path / "cache.db")
    yield catalog
    catalog.close()


@pytest.fixture
def database(tmp_path: Path) -> Iterator[PeerDatabase]:
    database = PeerDatabase(tmp_path / "ledger.sqlite3")
    yield database
    database.close()


def never(*_: str) -> bool:
    return False


def change(catalog: Catalog, *names: str) -> None:
    for name in names:
        catalog.put_page(PageRecord(name, 1.0), Project(name)).result()


def telling(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path
) -> tuple[EventPublisher, Heard]:
    heard = Heard()
    cache = Cache(tmp_path / "cache")
    made = EventPublisher(catalog, database, heard, cache, is_secret=never, is_private=never)  # type: ignore[arg-type]
    return made, heard


def test_new_changes_are_published_before_the_backlog(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "BACKLOG_BATCH", 2)
    change(catalog, "a", "b", "c", "d", "e")
    teller, heard = telling(catalog, database, tmp_path)
    assert teller.step()
    assert heard.projects == ["a", "b"]
    assert teller.has_backlog
    change(catalog, "new", "c")
    assert teller.step()
    assert heard.projects[2:4] == ["new", "c"]
    for _ in range(10):
        teller.step()
    assert set(heard.projects) == {"a", "b", "c", "d", "e", "new"}
    assert teller.step() == 0
    assert database.cursor(catalog.epoch) == catalog.last_change()


def test_the_publisher_waits_for_a_long_queue_and_skips_nothing(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path
) -> None:
    change(catalog, "a", "b")
    teller, heard = telling(catalog, database, tmp_path)
    heard.queue_size_without_strangers = publisher.SHORT_QUEUE
    assert teller.step() == 0
    heard.queue_size_without_strangers = 0
    teller.step()
    assert heard.projects == ["a", "b"]


def test_interrupted_publisher_loses_nothing(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "BACKLOG_BATCH", 1)
    change(catalog, "a", "b", "c")
    first, before = telling(catalog, database, tmp_path / "1")
    first.step()
    change(catalog, "d")
    first.step()
    again, after = telling(catalog, database, tmp_path / "2")
    while again.step():
        pass
    assert {*before.projects, *after.projects} == {"a", "b", "c", "d"}
    assert "c" in after.projects


def test_nothing_is_published_without_peers(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path
) -> None:
    change(catalog, "a")
    teller, heard = telling(catalog, database, tmp_path)
    has_peers, contacted = asyncio.Event(), asyncio.Event()
    contacted.set()

    async def life() -> None:
        with recorded_calls(has_peers, "is_set") as looks:
            running = asyncio.create_task(teller.run(has_peers.is_set, contacted))
            await until_async(lambda: len(looks) >= 2)  # so a whole round has passed
        assert heard.projects == []
        has_peers.set()
        await until_async(lambda: heard.projects)
        running.cancel()

    asyncio.run(life())
    assert heard.projects == ["a"]
    assert database.cursor(catalog.epoch) == catalog.last_change()


@pytest.mark.parametrize("was_published", [False, True])
def test_404_of_upstream_removes_a_published_project(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path, was_published: bool
) -> None:
    cache = Cache(tmp_path / "cache")
    if was_published:
        cache.write(Bundle.generate(PypiProject("acme"), {}))
    catalog.put_absence(PageRecord("acme", 1.0, absent=True)).result()
    made = EventPublisher(catalog, database, Heard(), cache, is_secret=never, is_private=never)  # type: ignore[arg-type]
    events = made.events("acme")
    assert bool(events) is was_published


@pytest.mark.parametrize(
    ("reason", "is_removed"), [(Reason.DELETED, True), (Reason.FILTERED, False), (None, False)]
)
def test_what_a_mirror_leaves_out_is_not_removed_for_others(
    catalog: Catalog,
    database: PeerDatabase,
    tmp_path: Path,
    reason: Reason | None,
    is_removed: bool,
) -> None:
    cache = Cache(tmp_path / "cache")
    cache.write(Bundle.generate(PypiProject("acme"), {}))
    database.set_sender("acme", "peer")
    if reason is not None:
        file = File("acme-1.0.tar.gz", "https://example.org/acme-1.0.tar.gz", {"sha256": "a" * 64})
        catalog.put_page(PageRecord("acme", 1.0), Project("acme", (file,))).result()
    absent = PageRecord("acme", 2.0, absent=True)
    catalog.put_absence(absent, reason=reason or Reason.DELETED).result()
    made = EventPublisher(catalog, database, Heard(), cache, is_secret=never, is_private=never)  # type: ignore[arg-type]
    assert bool(made.events("acme")) is is_removed


@pytest.mark.parametrize(("trusted", "serial"), [({"peer"}, 10**12), (set(), 7)])
def test_a_forged_serial_counts_only_while_its_sender_does(
    catalog: Catalog, database: PeerDatabase, tmp_path: Path, trusted: set[str], serial: int
) -> None:
    cache = Cache(tmp_path / "cache")
    cache.write(Bundle.generate(PypiProject("acme"), {"name": "acme", "serial": 10**12}))
    database.set_sender("acme", "peer")
    catalog.put_page(PageRecord("acme", 1.0, serial=7), Project("acme", last_serial=7)).result()
    trust = Trust(frozenset(trusted), PrivateNames(), sender_of=database.sender)
    EventPublisher(
        catalog,
        database,
        Heard(),  # type: ignore[arg-type]
        cache,
        is_secret=never,
        is_private=never,
        is_disowned=trust.is_disowned,
    ).events("acme")
    stored = cache.read(PypiProject("acme"))
    assert stored is not None
    assert stored.contents["serial"] == serial
    assert not trust.is_disowned("acme")
