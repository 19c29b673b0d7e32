"""What a node tells and gives its peers."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from tests.features.guard.guarded_home import EXTRA, OLD, GuardedHome, entry

from dpip.base.errors import DpipError
from dpip.features.peers.access import PeerAccess
from dpip.features.peers.events.publisher import EventPublisher
from dpip.store.catalog.file_records import PREFIX_LENGTH, PUBLIC_URLS, FileRecord
from dpip.store.catalog.records import PageRecord


@pytest.mark.parametrize(
    "obstacle", ["", "private name", "private file", "restricted index", "block", "guessed hash"]
)
def test_peers_learn_only_of_public_files_whose_hash_they_know(
    tmp_path: Path, obstacle: str
) -> None:
    index = Mock(
        is_private=lambda _: obstacle == "private name",
        is_restricted=lambda: obstacle == "restricted index",
    )
    index.private_files.is_private = lambda _: obstacle == "private file"
    question = (OLD.sha256[:PREFIX_LENGTH], lambda _: obstacle != "guessed hash")
    with GuardedHome(tmp_path) as home:
        home.note_download(OLD)
        home.catalog.put_archive_metadata(OLD.sha256, b"Name: lamp").result()
        if obstacle == "block":
            home.policy.add(entry("lamp"))
        access = PeerAccess(
            Mock(catalog=home.catalog), index, Mock(), Mock(check_file=home.guard.check)
        )
        for ask in (access.find, access.metadata, access.siblings):
            assert bool(asyncio.run(ask(*question))) == (not obstacle)
        assert bool(asyncio.run(access.name_on("", OLD.sha256))) == ("private" not in obstacle)


@pytest.mark.parametrize(
    ("change", "is_shared"),
    [
        ({}, True),
        ({"url": "https://unlisted.example/"}, False),
        ({"key": "url-1", "sha256": None}, False),
    ],
)
def test_a_file_at_a_url_is_shared_while_its_host_is_public(
    change: dict[str, Any], is_shared: bool
) -> None:
    index = Mock(is_private=lambda _: False, private_files=Mock(is_private=lambda _: False))
    defaults = Mock(load=AsyncMock(), is_public_url=lambda url: url == EXTRA)
    record = FileRecord(OLD.sha256, OLD.filename, "lamp", EXTRA, OLD.sha256, index_url=PUBLIC_URLS)
    assert (
        asyncio.run(
            PeerAccess(Mock(), index, defaults, AsyncMock()).shares(record._replace(**change))
        )
        == is_shared
    )


def test_nothing_is_shared_while_the_catalog_cannot_be_read() -> None:
    stored = Mock(catalog=Mock(for_index=Mock(side_effect=DpipError("damaged"))))
    assert not asyncio.run(
        PeerAccess(stored, Mock(), Mock(), Mock()).shares_file(OLD.sha256, OLD.filename)
    )


@pytest.mark.parametrize(
    "change", [{"source": EXTRA}, {"source": "team"}, {"sender": "bucket"}, {"confirmed_at": 0}]
)
def test_only_confirmed_pages_of_upstream_are_announced(change: dict[str, Any]) -> None:
    catalog = Mock(page_record=lambda name: PageRecord(name, 1.0)._replace(**change))
    publisher = EventPublisher(
        catalog, Mock(), Mock(), Mock(), is_secret=lambda *_: False, is_private=lambda _: False
    )
    assert publisher.events("acme") == []
    catalog.page.assert_not_called()
