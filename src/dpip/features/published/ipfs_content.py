"""IPFS content of a home.

blocks/, archives/   content
ipns/                IPNS records, a file for each name
keys/                private keys
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.ipfs.disk import ArchiveBlockstore, Pins
from dpip.ipfs.ipns import DiskRecords, Keystore
from dpip.store import content_store

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings


class Content(ArchiveBlockstore):
    """All blocks of a home, including those inside archives, and its pins."""

    def __init__(self, archives: Archives) -> None:
        super().__init__(archives)
        self.pins = Pins(archives.store)


@contextmanager
def opened(settings: Settings) -> Iterator[Content]:
    """Open the content of a home. Errors of the store are raised as DpipError."""
    with content_store.opened(settings.home) as archives:
        yield Content(archives)


def records(settings: Settings) -> DiskRecords:
    """Return the IPNS records of a home."""
    return DiskRecords(Home(settings.home).ipns_records)


def keys(settings: Settings) -> Keystore:
    """Return the keys of a home."""
    return Keystore(Home(settings.home).keys)
