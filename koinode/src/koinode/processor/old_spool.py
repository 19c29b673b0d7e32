"""Migration of the spool file of version 0.1, which contained accepted messages.

The file `koi.spool` has a header (magic, generation), then records of length, CRC-32 and bytes.
The row `spool` of the table `meta` contains the position and number up to which they were
processed.
"""

from __future__ import annotations

import logging
import struct
import time
import zlib
from pathlib import Path
from typing import TYPE_CHECKING

from ..errors import KoiError, MalformedMessage, UnreadableState
from ..protocol import wire
from ..protocol.api_models import EventsPayload
from ..signing import replay_token
from .inbox import Numbered, encode
from .knowledge_object import received

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator

    from ..store import Store

logger = logging.getLogger(__name__)

_MAGIC = b"koi-spl\x01"
_HEADER = struct.Struct(">8sQ")  # magic, generation
_RECORD = struct.Struct(">II")  # length, CRC-32
_BODY = struct.Struct(">cQIIH")  # kind, first number, count, skipped, length of the sequence


def import_spool(store: Store) -> int:
    """Queue the remaining events of the file, and delete it; return how many there were."""
    path = Path(store.path).with_suffix(".spool")
    if not path.exists():
        return 0
    place = store.row("SELECT value FROM meta WHERE key='spool'")
    count = 0
    try:
        if place is None:
            raise UnreadableState("it belongs to a database that no longer exists")
        generation, offset, number = map(int, place[0].split())
        with store.change() as connection:
            for record in _records(path.read_bytes(), generation, offset):
                count += _queue(connection, record, number)
            connection.execute("DELETE FROM meta WHERE key='spool'")
        path.unlink()
    except (KoiError, OSError, ValueError, struct.error) as error:
        aside = path.with_suffix(".spool-damaged")
        logger.warning("%s cannot be imported and was renamed to %s: %s", path, aside, error)
        path.replace(aside)
    if count:
        logger.info("imported %d queued events from %s", count, path)
    return count


def _records(written: bytes, generation: int, offset: int) -> Iterator[bytes]:
    """Yield the records after an offset; an incomplete one was never acknowledged."""
    magic, current = _HEADER.unpack_from(written)
    if magic != _MAGIC:
        raise MalformedMessage("it was written by another program")
    if generation != current:  # records of an older generation were all processed
        offset = _HEADER.size
    while offset + _RECORD.size <= len(written):
        length, check = _RECORD.unpack_from(written, offset)
        offset += _RECORD.size + length
        record = written[offset - length : offset]
        if len(record) != length or zlib.crc32(record) != check:
            return
        yield record


def _queue(connection: sqlite3.Connection, record: bytes, processed: int) -> int:
    """Queue the events of a record with numbers above `processed`; return how many."""
    now = int(time.time())
    if record[:1] != b"B":  # the signature of a poll
        connection.execute("INSERT OR IGNORE INTO seen VALUES (?, ?)", (record[1:], now))
        return 0
    _, first, _, skipped, length = _BODY.unpack_from(record)
    start = _BODY.size + length
    payload, envelope = wire.read(record[start:], EventsPayload)
    sender = None
    if envelope is not None:
        sender, token = envelope.source, replay_token(envelope.signature)
        connection.execute("INSERT OR IGNORE INTO seen VALUES (?, ?)", (token, now))
    elif batch := Numbered.parse(record[_BODY.size : start].decode()):
        row = (batch.queue, batch.last)
        connection.execute("INSERT OR REPLACE INTO mark VALUES (?, ?)", row)
    kobjs = received(payload.events, sender)[skipped:]
    rows = [(number, encode(kobj)) for number, kobj in enumerate(kobjs, first)]
    rows = [row for row in rows if row[0] > processed]
    connection.executemany("INSERT OR IGNORE INTO inbox VALUES (?, ?)", rows)
    return len(rows)
