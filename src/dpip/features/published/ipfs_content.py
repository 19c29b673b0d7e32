"""IPFS content of a home.

blocks/, archives/   content
ipns/                IPNS records, a file for each name
keys/                private keys
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.ipfs import car
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.ipns import DiskRecords, Keystore
from dpip.store.archives import content_store

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.settings import Settings


@contextmanager
def opened(settings: Settings) -> Iterator[ArchiveBlockstore]:
    """Open all blocks of a home, also those inside archives. Errors are raised as DpipError."""
    with content_store.opened(settings.home) as archives:
        yield ArchiveBlockstore(archives)


def is_car(path: Path) -> bool:
    """Return whether a file begins like a CAR file. Raises OSError."""
    with path.open("rb") as file, suppress(IpfsError):
        return bool(car.read(file).roots)
    return False


def records(settings: Settings) -> DiskRecords:
    """Return the IPNS records of a home."""
    return DiskRecords(Home(settings.home).ipns_records)


def keys(settings: Settings) -> Keystore:
    """Return the keys of a home."""
    return Keystore(Home(settings.home).keys)
