"""Renewal of IPNS records before they expire.

Once a record expires, its name cannot be resolved any more. So a node renews the records of all of
its keys: the heads of its own indexes, and those that another home has signed with the same key.
"""

from __future__ import annotations

import logging
import sqlite3
from typing import TYPE_CHECKING

from dpip.base.errors import AlreadyRunning, DpipError
from dpip.features.published import ipfs_content
from dpip.features.published.indexes import renew_head
from dpip.ipfs import ipns
from dpip.ipfs.errors import NotFound
from dpip.store.content_store import ipfs_errors

if TYPE_CHECKING:
    from dpip.ipfs import WritableBlockstore
    from dpip.ipfs.ipns import PrivateKey
    from dpip.settings import Settings

log = logging.getLogger(__name__)
RENEWAL_INTERVAL = 600.0
"""Seconds between calls of `renew`; records are renewed when half of their lifetime is left."""


def renew(settings: Settings, blocks: WritableBlockstore, now: int) -> list[ipns.Record]:
    """Renew and return the records that are due at `now`; keys with a password are skipped."""
    renewed = []
    for _, key in ipfs_content.keys(settings):
        try:
            with ipfs_errors():
                record = _renewed(settings, blocks, key, now)
        except AlreadyRunning:
            # The running publication signs a new head anyway.
            continue
        except (DpipError, sqlite3.Error) as error:
            log.warning("renewing the IPNS record of %s: %s", key.name.encode("k"), error)
            continue
        if record is not None:
            renewed.append(record)
    return renewed


def _renewed(
    settings: Settings, blocks: WritableBlockstore, key: PrivateKey, now: int
) -> ipns.Record | None:
    records = ipfs_content.records(settings)
    try:
        kept = records.get(key.name)
    except NotFound:
        return None
    if head := renew_head(settings.home, blocks, key, kept, now, timeouts=settings.timeouts):
        record = head.record
    else:
        record = ipns.renew(key, kept, now) if ipns.republish_due(kept, now) else kept
    return None if ipns.best([kept, record]) is kept else records.put(key.name, record.raw, now)
