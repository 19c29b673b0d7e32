"""What a node tells and gives its peers."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.guarded_home import EXTRA, OLD, GuardedHome, entry
from tests.lib.stand_ins import raising, returning
from tests.node.built import built_node
from tests.store.homes import add_to_cache

from dpip.base.errors import DpipError
from dpip.compose import CompleteNode
from dpip.features.peers.access import PeerAccess
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.publisher import EventPublisher
from dpip.simple.model import Project
from dpip.store.catalog.file_records import PREFIX_LENGTH, PUBLIC_URLS, FileRecord
from dpip.store.catalog.records import PageRecord
from koinode.cache import Cache
from koinode.testing import Ring

pytestmark = pytest.mark.promise(name="private-files")


def access_to(node: CompleteNode) -> PeerAccess:
    return PeerAccess(node.stored, node.index, node.core.defaults, node.core.rules)


@pytest.mark.parametrize(
    "obstacle", ["", "private name", "private file", "restricted index", "block", "guessed hash"]
)
def test_peers_learn_only_of_public_files_whose_hash_they_know(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    question = (OLD.sha256[:PREFIX_LENGTH], lambda _: obstacle != "guessed hash")
    add_to_cache(tmp_path, OLD)
    with GuardedHome(tmp_path) as home:
        home.note_download(OLD)
        if obstacle == "block":
            home.policy.add(entry("lamp"))
    with built_node(tmp_path, share_upstream=obstacle != "restricted index") as node:
        # A route would also make the file private, and so hide whether the name is checked.
        monkeypatch.setattr(node.index, "is_private", lambda _: obstacle == "private name")
        if obstacle == "private file":
            node.index.private_files.add([OLD.sha256])
        access = access_to(node)
        # The wheel is stored, but no peer can have the node open it.
        assert not asyncio.run(access.metadata(*question))
        node.stored.catalog.put_archive_metadata(OLD.sha256, OLD.metadata or b"").result()
        for ask in (access.find, access.metadata, access.siblings):
            assert bool(asyncio.run(ask(*question))) == (not obstacle)
        assert bool(asyncio.run(access.name_on("", OLD.sha256))) == ("private" not in obstacle)


def test_a_file_at_a_url_is_shared_while_its_host_is_public(tmp_path: Path) -> None:
    record = FileRecord(OLD.sha256, OLD.filename, "lamp", EXTRA, OLD.sha256, index_url=PUBLIC_URLS)
    with built_node(tmp_path, public_hosts=("https://extra.example",)) as node:
        shares = access_to(node).shares
        assert asyncio.run(shares(record))
        assert not asyncio.run(shares(record._replace(url="https://unlisted.example/")))
        assert not asyncio.run(shares(record._replace(key="url-1", sha256=None)))


def test_nothing_is_shared_while_the_catalog_cannot_be_read(tmp_path: Path) -> None:
    with built_node(tmp_path) as node, pytest.MonkeyPatch.context() as damage:
        damage.setattr(node.stored.catalog, "for_index", raising(DpipError("damaged")))
        assert not asyncio.run(access_to(node).shares_file(OLD.sha256, OLD.filename))


def test_only_confirmed_pages_of_upstream_are_announced(tmp_path: Path) -> None:
    changes: list[dict[str, Any]] = [
        {},
        {"source": EXTRA},
        {"source": "team"},
        {"sender": "bucket"},
        {"confirmed_at": 0},
    ]
    with GuardedHome(tmp_path) as home, Ring(1, tmp_path / "ring") as ring:
        database = home.enter_context(closing(PeerDatabase(tmp_path / "peers.db")))
        koi, never = (ring[0].processor, Cache(tmp_path, store=ring[0].store)), returning(False)
        publisher = EventPublisher(home.catalog, database, *koi, is_secret=never, is_private=never)
        for number, change in enumerate(changes):
            record = PageRecord(f"oil-{number}", 1.0)._replace(**change)
            home.catalog.put_page(record, Project(record.name)).result()
            assert bool(publisher.events(record.name)) == (not change), change
