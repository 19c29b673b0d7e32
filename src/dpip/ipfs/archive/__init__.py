"""Archives as files: stores of whole archives by SHA-256, and strict readers of zip and tar.

An `ArchiveStore` is a local folder (`LocalArchives`) or a bucket (`open_bucket`), and returns each
file as a `StoredArchive`. `read_tar` and the module `zips` read files inside an archive that may be
hostile. Nothing here reads or stores blocks, so it is quick to import; `recipes` does that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .store import (
    ArchiveStore,
    LocalArchives,
    RemoteStoreError,
    SharedArchiveStore,
    StoredArchive,
    is_sha256,
)
from .tar_reader import read_tar

if TYPE_CHECKING:
    from pathlib import Path

__all__ = [
    "ArchiveStore",
    "LocalArchives",
    "RemoteStoreError",
    "SharedArchiveStore",
    "StoredArchive",
    "is_sha256",
    "open_bucket",
    "read_tar",
]


def open_bucket(root: Path, url: str, timeout: float) -> SharedArchiveStore:
    """Return a store of archives in an object store. Does not use the network.

    Args:
        root: The local folder of the store.
        url: The bucket and a prefix, such as "s3://bucket/prefix".
        timeout: Seconds for which the bucket may send nothing while it is read.

    Raises:
        InvalidArgument: The URL is invalid.
        ImportError: The package obstore is not installed.
    """
    from .bucket import BucketArchives  # noqa: PLC0415 - obstore is optional

    return BucketArchives(root, url, timeout)
