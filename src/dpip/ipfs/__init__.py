"""IPFS for Python: CIDs, UnixFS, CAR files, IPNS and gateways. It knows nothing of packages.

Content is cut into blocks, each named by a hash of its data (a CID), and kept in a `Blockstore`.
Add a file, and read a part of it again:

    >>> from dpip.ipfs import MemoryBlockstore, unixfs
    >>> store = MemoryBlockstore()
    >>> hasher = unixfs.FileHasher(sink=lambda block: store.put([block]))
    >>> hasher.update(b"hello world")
    >>> cid = hasher.finish().cid
    >>> print(cid)
    bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e
    >>> b"".join(unixfs.read(store, cid, start=6))
    b'world'

Send it elsewhere as a CAR file. The reader checks each block against its CID:

    >>> import io
    >>> from dpip.ipfs import car
    >>> sent = b"".join(car.write([cid], unixfs.walk(store, cid)))
    >>> received = MemoryBlockstore(car.read(io.BytesIO(sent)))
    >>> received.has(cid)
    True

This module has CIDs, blocks, wrappers that add a feature to a block store, and the budget that
limits each walk over blocks (`budget.py`). The rest of the interface is in nine modules. All
others are private, which an import contract enforces.

    errors        the exceptions, all derived from `IpfsError`
    unixfs        files and directories: making them of blocks, and reading them
    car           CAR files
    ipns          names that can point to new content: keys, signed records, DNSLink
    disk          the block store on disk, with pins, garbage collection and size limits
    recipes       archives in blocks: shared content, and how to make the archive of it again
    gateway       the HTTP servers: a gateway, and delegated routing
    remote        the client for other gateways
    kubo          the client for Kubo, the IPFS daemon

Of dpip, the library imports only `base.system`, `base.backoff`, `base.debug_log`,
`base.packages.hashes`, `base.handlers.turns`, and of `base.http` the modules `errors`, `pauses` and
`pool`; and through these `base.errors`.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = [
    "CID",
    "DAG_PB",
    "RAW",
    "Block",
    "Blockstore",
    "BudgetedBlockstore",
    "BufferedBlockstore",
    "CachedBlockstore",
    "FailoverBlockstore",
    "MemoryBlockstore",
    "ObservedBlockstore",
    "WalkBudget",
    "WritableBlockstore",
    "check_stopped",
    "inline",
    "stopping_when",
    "verify",
]

if TYPE_CHECKING:
    from .blockstore import Block, Blockstore, MemoryBlockstore, WritableBlockstore
    from .budget import BudgetedBlockstore, WalkBudget, check_stopped, stopping_when
    from .cid import CID, DAG_PB, RAW, inline, verify
    from .wrappers import (
        BufferedBlockstore,
        CachedBlockstore,
        FailoverBlockstore,
        ObservedBlockstore,
    )
else:
    # The names are imported on first use. A resolver that only reads zip files with `archive`
    # runs this module too, and should not wait for them.
    def __getattr__(name: str) -> object:
        if name in __all__:
            for module in (".cid", ".blockstore", ".budget", ".wrappers"):
                names = vars(import_module(module, __name__))
                if name in names:
                    return names[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
