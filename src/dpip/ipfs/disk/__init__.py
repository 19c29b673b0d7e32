"""The block store on disk: packs of compressed blocks, an index, and complete archives.

`DiskBlockstore` has the blocks, `Archives` adds archives to it, and `ArchiveBlockstore` serves both
as blocks. `Pins` say what has to stay.

To free space: `collect` removes what no pin reaches, and `compact` gives its space back. `trim`
deletes complete files that can be rebuilt, and `enforce_limit` the least recently used archives.
After damage: `check_blocks` and `check_archive` find it, and `reindex` makes a lost index again.
"""

from .archives import PIN, Archive, Archives
from .compaction import compact
from .findings import FileFinding
from .fsck import LOST, check_archive, check_blocks
from .garbage import GRACE, CollectionResult, ReachableBlocks, collect
from .leaves import ArchiveBlockstore, RestrictedBlockstore
from .lost_index import reindex
from .packs import packs_in_use
from .pins import PARTIAL, ContentPin, Pins
from .shared_store import SharedArchiveStore
from .size_limit import (
    KEEP,
    SETTLED,
    enforce_limit,
    packs_size,
    plan_removal,
    remove_lost,
    store_size,
    trim,
)
from .store import INDEX, Batch, DiskBlockstore

__all__ = [
    "GRACE",
    "INDEX",
    "KEEP",
    "LOST",
    "PARTIAL",
    "PIN",
    "SETTLED",
    "Archive",
    "ArchiveBlockstore",
    "Archives",
    "Batch",
    "CollectionResult",
    "ContentPin",
    "DiskBlockstore",
    "FileFinding",
    "Pins",
    "ReachableBlocks",
    "RestrictedBlockstore",
    "SharedArchiveStore",
    "check_archive",
    "check_blocks",
    "collect",
    "compact",
    "enforce_limit",
    "packs_in_use",
    "packs_size",
    "plan_removal",
    "reindex",
    "remove_lost",
    "store_size",
    "trim",
]
