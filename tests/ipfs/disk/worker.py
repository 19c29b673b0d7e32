"""Process that works on a store until it is killed, and prints what must survive."""

from __future__ import annotations

import random
import sys
from pathlib import Path

from tests.archives import made
from tests.ipfs.conformance.archive_store import put

from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.compaction import compact
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.disk.store import DiskBlockstore


def main(folder: str, seed: str) -> None:
    """Import, unpin, collect, trim and compact in random order until killed."""
    choice = random.Random(int(seed))
    store = DiskBlockstore(Path(folder), pack_size=200_000)
    archives = Archives(store)
    print("ready", flush=True)
    while True:
        what = choice.choice(("add", "add", "add", "unpin", "collect", "trim", "compact", "limit"))
        if what == "add":
            data = archive(choice.randrange(10**9))
            added = archives.add(put(archives.files, data, "demo.whl").sha256)
            print("kept", added.sha256, flush=True)
        elif what == "unpin":
            known = list(archives.listing())
            if known:
                gone = choice.choice(known)
                print("gone", gone.sha256, flush=True)
                Pins(store).remove(gone.root)
        elif what == "collect":
            collect(archives, grace=-60)
        elif what == "trim":
            size_limit.trim(archives, 0, keep=-60)
        elif what == "limit":
            room = size_limit.store_size(archives) * 3 // 4
            for one in size_limit.plan_removal(archives, room, keep=-60).archives:
                print("gone", one.sha256, flush=True)
            size_limit.enforce_limit(archives, room, keep=-60, settled=-60, grace=-60)
        else:
            compact(store, dead=0.05)


def archive(seed: int) -> bytes:
    """Return a wheel or an sdist, much of it the same for every seed."""
    files = {**made.PACKAGE, "demo/version.py": b"%d" % seed, "demo/own.txt": made.text(seed, 9000)}
    return made.wheel(files) if seed % 2 else made.sdist(files)


if __name__ == "__main__":
    main(*sys.argv[1:])
