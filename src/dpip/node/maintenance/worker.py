"""One round of content store maintenance, in a process of its own.

`python -m dpip.node.maintenance.worker HOME HOT_SIZE STORE_SIZE [whole]`

With `whole`, new archives are not split into chunks.

This runs in a separate process with the lowest priority: splitting archives into chunks keeps all
cores busy for seconds, and the node must go on answering. It may be killed at any time (see
`ipfs/disk/store.py`); the next round continues.
"""

from __future__ import annotations

import json
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path

from dpip.base.errors import DpipError
from dpip.base.system.processes import lower_priority
from dpip.ipfs import disk
from dpip.store import disk_reserve
from dpip.store.archives import partial_and_metadata
from dpip.store.archives.content_store import Limit, left_for_archives, maintain, opened
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.partial_files import delete_partial_files
from dpip.store.catalog.absences import MAX_ABSENCES
from dpip.store.databases import Databases


def main(
    home: Path, hot_size: int, store_size: int, *, split: bool = True, split_cold: bool = False
) -> int:
    """Maintain the store of a home, and print the result as JSON; returns the exit code."""
    lower_priority()
    stopping: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stopping.append(number))
    # First, because on a full disk the databases may not open.
    delete_partial_files(home, time.time(), needs_room=False)
    try:
        with Databases(home) as databases, opened(home) as archives:
            partial_and_metadata.trim_absences(databases, MAX_ABSENCES)
            of_archives, install_cache = disk.store_size(archives), InstallCache(home)
            partial_and_metadata.trim(
                databases, store_size, of_archives + sum(install_cache.size()), time.time()
            )
            # Running downloads take no room from archives yet. One that is larger than the limit
            # would push all of them out, and be removed itself a minute later.
            metadata = partial_and_metadata.measure(databases).metadata
            bytecode, _ = install_cache.trim(store_size, of_archives + metadata)
            limit = Limit(databases, left_for_archives(store_size, bytecode, metadata))
            limit.forget_lost(archives)
            done = maintain(
                archives,
                hot_size,
                limit=limit,
                split=split,
                split_cold=split_cold,
                stop=lambda: bool(stopping),
            )
    except DpipError as error:
        sys.stdout.write(json.dumps(error.as_dict()) + "\n")
        return error.exit_code
    disk_reserve.refill(home)
    sys.stdout.write(json.dumps(asdict(done)) + "\n")
    return 0


if __name__ == "__main__":
    _, folder, *sizes = sys.argv[:4]
    at_once, if_cold = "whole" not in sys.argv[4:], "split-cold" in sys.argv[4:]
    sys.exit(main(Path(folder), *map(int, sizes), split=at_once, split_cold=if_cold))
