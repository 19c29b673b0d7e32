"""IPFS addresses as arguments of `dpip store pin` and `unpin`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.cli.output import Progress
from dpip.features.published.following import reading

if TYPE_CHECKING:
    from dpip.ipfs import CID
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings


def root_at(settings: Settings, archives: Archives, address: str, *, fetch: bool) -> CID:
    """Return the CID at an IPFS address. With `fetch`, all that it links to is stored."""
    if not fetch:
        with reading.opened(settings, address) as store:
            return reading.resolve(settings, store, address)
    with Progress("fetching", unit="B") as progress:
        return reading.fetch(settings, archives, address, progress.show)
