"""Renewal of IPNS records before they expire.

Once a record expires, its name cannot be resolved any more. So a node renews the records of all of
its keys: heads of published indexes, and those of `dpip ipfs name publish`. See `ipns.renew`.
"""

from __future__ import annotations

import logging
import sqlite3
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.home import Home
from dpip.ipfs.errors import NotFound
from dpip.ipfs.names import ipns
from dpip.published import ipfs_content, kubo
from dpip.published.indexes import renew_head
from dpip.store.content_store import ipfs_errors

if TYPE_CHECKING:
    from dpip.ipfs.blockstore import Blockstore
    from dpip.ipfs.names.keys import PrivateKey
    from dpip.settings import Settings

log = logging.getLogger(__name__)
RENEWAL_INTERVAL = 3600.0
"""Seconds between calls of `renew`; records are renewed a day before they expire."""


def renew(settings: Settings, blocks: Blockstore, now: int) -> list[ipns.Record]:
    """Renew and return the records that are due at `now`; keys with a password are skipped."""
    renewed = []
    for _, key in ipfs_content.keys(settings):
        try:
            with ipfs_errors():
                record = _renewed(settings, blocks, key, now)
        except (DpipError, sqlite3.Error) as error:
            log.warning("renewing the IPNS record of %s: %s", key.name.encode("k"), error)
            continue
        if record is not None:
            _queue_for_kubo(settings, key.name.encode("k"), record)
            renewed.append(record)
    return renewed


def _renewed(
    settings: Settings, blocks: Blockstore, key: PrivateKey, now: int
) -> ipns.Record | None:
    records = ipfs_content.records(settings)
    try:
        kept = records.get(key.name)
    except NotFound:
        return None
    if not ipns.republish_due(kept, now):
        return None
    if Home(settings.home).published_indexes.is_dir():
        head = renew_head(settings.home, blocks, key, kept, now)
        if head is not None:
            return records.put(key.name, head.record.raw, now)
    record = ipns.renew(key, kept, now)
    return records.put(key.name, record.raw, now)


def _queue_for_kubo(settings: Settings, name: str, record: ipns.Record) -> None:
    """Queue the record for the IPFS daemon if one is configured."""
    if kubo.is_chosen(settings):
        with kubo.jobs(settings) as queue:
            queue.put("record", name, record.raw)
