"""Archives as files: stores of whole archives by SHA-256, and strict readers of zip and tar.

An `ArchiveStore`, such as the folder of `LocalArchives`, returns each file as a `StoredArchive`. A
store in another place is written with `check_names` and `RangeReader`.

`read_tar` and the module `zips` read files inside an archive that may be hostile. The block store
of `dpip.ipfs` reads its leaves from these stores, and takes archives apart with the other modules.
"""

from dpip.archives.errors import InvalidArchive, MemberTooLarge
from dpip.archives.range_reader import MIN_READ, RangeReader
from dpip.archives.store import (
    ArchiveStore,
    LocalArchives,
    RemoteStoreError,
    StoredArchive,
    check_names,
)
from dpip.archives.tar_reader import read_tar

__all__ = [
    "MIN_READ",
    "ArchiveStore",
    "InvalidArchive",
    "LocalArchives",
    "MemberTooLarge",
    "RangeReader",
    "RemoteStoreError",
    "StoredArchive",
    "check_names",
    "read_tar",
]
