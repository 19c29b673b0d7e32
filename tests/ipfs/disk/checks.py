"""The check of a store that has no catalog."""

from __future__ import annotations

from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.findings import FileFinding
from dpip.ipfs.disk.fsck import check_archive, check_blocks


def check(archives: Archives, *, repair: bool = False) -> list[FileFinding]:
    """Return what is wrong with the blocks and the archives."""
    found = list(check_blocks(archives, repair=repair))
    each = (
        check_archive(archives, one.sha256, one.filename, one.size, repair=repair)
        for one in archives.listing()
    )
    return found + list(filter(None, each))
