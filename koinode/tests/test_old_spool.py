"""What waited in the file of version 0.1 when the program was updated is processed."""

from __future__ import annotations

import struct
import zlib
from typing import TYPE_CHECKING

import pytest
from tests import raw
from tests.nodes import make

from koinode import RID
from koinode.signing import replay_token

if TYPE_CHECKING:
    from pathlib import Path

HEADER = b"koi-spl\x01" + struct.pack(">Q", 3)


def record(content: bytes) -> bytes:
    return struct.pack(">II", len(content), zlib.crc32(content)) + content


def body(first: int, names: str, *, skipped: int = 0, sequence: str = "") -> bytes:
    """Return the record of a body whose events have the numbers `first` and on."""
    events = [raw.event("NEW", f"orn:test.a:{name}", {"name": name}) for name in names]
    head = struct.pack(">cQIIH", b"B", first, len(names) - skipped, skipped, len(sequence))
    return record(head + sequence.encode() + raw.compact({"events": events}))


def home(path: Path, place: str | None, spool: bytes) -> None:
    """Make a home of version 0.1, with `place` in its database."""
    node = make(path)
    if place is not None:
        with node.store.change() as connection:
            connection.execute("INSERT INTO meta VALUES ('spool', ?)", (place,))
    node.close()
    (path / "rid_cache" / "koi.spool").write_bytes(spool)


@pytest.mark.parametrize(
    ("place", "names"),
    [
        ("3 16 0", "abcd"),
        ("3 16 1", "bcd"),  # the first event of a body was processed
        ("2 999 0", "abcd"),  # the place is in an older generation of the file
    ],
)
def test_events_after_the_place_are_processed(tmp_path: Path, place: str, names: str) -> None:
    spool = HEADER + body(1, "ab") + record(b"T" + b"t" * 16) + body(3, "xcd", skipped=1)
    home(tmp_path, place, spool + b"cut off")
    node = make(tmp_path)
    node.start()
    held = {rid.reference for rid in node.cache.list_rids() if str(rid).startswith("orn:test.a")}
    assert held == set(names)
    assert node.inbox.has_seen(b"t" * 16) == bool(names)
    assert not list(tmp_path.rglob("*.spool*"))
    node.close()


def test_a_message_that_waited_counts_only_once(tmp_path: Path) -> None:
    peer = raw.Peer()
    signed = peer.envelope(
        {"type": "events_payload", "events": peer.introduction()}, "orn:koi-net.node:a+b"
    )
    head = struct.pack(">cQIIH", b"B", 1, 2, 0, 0)
    home(
        tmp_path,
        "3 16 0",
        HEADER + record(head + raw.compact(signed)) + body(3, "ab", sequence="queue:1-2"),
    )
    node = make(tmp_path)
    assert node.inbox.has_seen(replay_token(signed["signature"]))
    node.start()
    assert node.cache.exists(RID.from_string(peer.rid))
    node.close()


@pytest.mark.parametrize(
    ("place", "spool"),
    [("3 16 0", b"rubbish" * 100), (None, HEADER + body(1, "ab"))],
    ids=["damaged", "of a database that no longer exists"],
)
def test_a_file_that_cannot_be_used_is_named_and_kept(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, place: str | None, spool: bytes
) -> None:
    home(tmp_path, place, spool)
    make(tmp_path).close()
    (aside,) = tmp_path.rglob("*.spool-damaged")
    assert str(aside) in caplog.text
