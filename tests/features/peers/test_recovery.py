"""Recovery of damaged files in `koi/`; a valid key is never replaced."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.recovery import recover_events, recover_identity, recover_state
from koinode import Bundle, Cache, KoiNetNode
from koinode.identity import NodeIdentity
from koinode.protocol.node import NodeProfile, NodeType


@contextmanager
def cache_of(directory: Path) -> Iterator[Cache]:
    cache = Cache(directory)
    try:
        yield cache
    finally:
        cache.store.close()


def rid_of(directory: Path, name: str = "dpip", password: str | None = None) -> KoiNetNode:
    """Return the identity with which a node would start."""
    profile = NodeProfile(node_type=NodeType.PARTIAL)
    with cache_of(directory) as cache:
        recover_identity(directory, cache)
        made = NodeIdentity(
            name, profile, cache, directory / "identity.json", key_password=password
        )
        cache.write(made.bundle)
        return made.rid


@pytest.mark.parametrize("left", [b"", b"{", b'{"rid": 7}', b"\xff"])
def test_identity_is_restored_from_the_key(tmp_path: Path, left: bytes) -> None:
    before = rid_of(tmp_path, "first-name")
    (tmp_path / "identity.json").write_bytes(left)
    assert rid_of(tmp_path, "second-name") == before


def test_interrupted_first_start(tmp_path: Path) -> None:
    for name in ("identity.json", "identity.pem"):
        (tmp_path / name).touch()
    assert rid_of(tmp_path) == rid_of(tmp_path)


@pytest.mark.parametrize("left", [None, b"", b"-----BEGIN PRIVATE KEY-----\nMIGH"])
def test_lost_key_causes_a_new_identity(tmp_path: Path, left: bytes | None) -> None:
    before = rid_of(tmp_path)
    if left is None:
        (tmp_path / "identity.pem").unlink()
    else:
        (tmp_path / "identity.pem").write_bytes(left)
    after = rid_of(tmp_path)
    assert after != before
    assert rid_of(tmp_path) == after
    with cache_of(tmp_path) as cache:
        assert cache.list_rids([KoiNetNode]) == [after], (
            "otherwise the old identity would be a peer"
        )


def test_encrypted_key_is_never_replaced(tmp_path: Path) -> None:
    before = rid_of(tmp_path, password="first")
    key = (tmp_path / "identity.pem").read_bytes()
    with cache_of(tmp_path) as cache:
        recover_identity(tmp_path, cache)
    assert (tmp_path / "identity.pem").read_bytes() == key
    assert json.loads((tmp_path / "identity.json").read_bytes())["rid"] == str(before)


def test_events_are_published_again_after_losing_its_database(tmp_path: Path) -> None:
    with closing(PeerDatabase(tmp_path / "ledger.sqlite3")) as database:
        database.set_cursor(7, 40)
        with cache_of(tmp_path) as cache:
            cache.write(Bundle.generate(KoiNetNode("office", "a" * 64), {}))
            recover_events(database, cache, 7)
        assert database.cursor(7) == 40
        for name in ("koi.sqlite3", "koi.spool"):
            (tmp_path / name).write_bytes(b"rubbish, more of it than a header has" * 100)
        recover_state(tmp_path)
        with cache_of(tmp_path) as cache:
            recover_events(database, cache, 7)
        assert database.cursor(7) == 0
        assert (tmp_path / "koi.damaged-1.sqlite3").exists()
