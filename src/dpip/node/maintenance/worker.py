"""One round of content store maintenance, in a process of its own.

`python -m dpip.node.maintenance.worker NODE_PID HOME HOT_SIZE STORE_SIZE [FLAG ...]`

With the flag `whole`, new archives are not split into chunks; with `split-cold`, those beyond the
hot size are. With `only-new`, the round adds the archives that the catalog names, and no others.
A further argument `driver=MODULE` passes on what the node has given `settings.register_driver`.

This runs in a separate process with the lowest priority: splitting archives into chunks keeps all
cores busy for seconds, and the node must go on answering. It may be killed at any time (see
`ipfs/disk/store.py`); the next round continues.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import threading
import time
from dataclasses import asdict
from pathlib import Path

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.system.processes import lower_priority
from dpip.ipfs import disk
from dpip.store import disk_reserve
from dpip.store.archives import partial_and_metadata
from dpip.store.archives.content_store import (
    Limit,
    add_recorded,
    forget_recorded,
    left_for_archives,
    maintain,
    opened,
)
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.partial_files import delete_partial_files
from dpip.store.catalog.absences import MAX_ABSENCES
from dpip.store.databases import Databases

_LOOK_INTERVAL = 0.05


def main(
    home: Path,
    hot_size: int,
    store_size: int,
    *,
    split: bool = True,
    split_cold: bool = False,
    only_new: bool = False,
) -> int:
    """Maintain the store of a home, and print the result as JSON; returns the exit code."""
    lower_priority()
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    stop = stopping.is_set
    # First, because on a full disk the databases may not open.
    delete_partial_files(home, time.time(), needs_room=False)
    try:
        with Databases(home) as databases, opened(home) as archives:
            if only_new:
                result = {"taken": add_recorded(databases.catalog, archives, stop, split=split)}
            else:
                forget_recorded(databases.catalog)
                size = disk.store_size(archives)
                limit = _trim_all_but_archives(databases, size, store_size)
                limit.forget_lost(archives)
                done = maintain(
                    archives,
                    hot_size,
                    limit=limit,
                    split=split,
                    split_cold=split_cold,
                    size=size,
                    stop=stop,
                )
                result = asdict(done)
    except DpipError as error:
        sys.stdout.write(json.dumps(error.as_dict()) + "\n")
        return error.exit_code
    disk_reserve.refill(home)
    sys.stdout.write(json.dumps(result) + "\n")
    return 0


def _trim_all_but_archives(databases: Databases, of_archives: int, store_size: int) -> Limit:
    """Delete what is cheaper to lose than archives; return the limit that is left for those."""
    partial_and_metadata.trim_absences(databases, MAX_ABSENCES)
    install_cache = InstallCache(databases.home.root)
    partial_and_metadata.trim(
        databases, store_size, of_archives + sum(install_cache.size()), time.time()
    )
    # Running downloads take no room from archives yet. One that is larger than the limit would
    # push all of them out, and be removed itself a minute later.
    metadata = partial_and_metadata.measure(databases).metadata
    bytecode, _ = install_cache.trim(store_size, of_archives + metadata)
    return Limit(databases, left_for_archives(store_size, bytecode, metadata))


def _exit_with_node(pid: int) -> None:
    """End this process once its node has ended: the home may be gone, or be another node's."""
    while os.getppid() == pid:
        time.sleep(_LOOK_INTERVAL)
    os._exit(1)


if __name__ == "__main__":
    _, node_pid, folder, hot, limit_, *flags = sys.argv
    # On Windows, a process keeps the ID of its parent, and a home cannot be deleted under a node.
    if sys.platform != "win32":
        if os.getppid() != int(node_pid):
            sys.exit(1)
        threading.Thread(target=_exit_with_node, args=[int(node_pid)], daemon=True).start()
    for flag in flags:
        if flag.startswith("driver="):
            settings.register_driver(flag.removeprefix("driver="))
    sys.exit(
        main(
            Path(folder),
            int(hot),
            int(limit_),
            split="whole" not in flags,
            split_cold="split-cold" in flags,
            only_new="only-new" in flags,
        )
    )
