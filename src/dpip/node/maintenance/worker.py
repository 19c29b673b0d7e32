"""One round of content store maintenance, in a process of its own.

`python -m dpip.node.maintenance.worker HOME HOT_SIZE STORE_SIZE [whole]`

With `whole`, new archives are not split into chunks.

This runs in a separate process with the lowest priority: splitting archives into chunks keeps all
cores busy for seconds, and the node must go on answering. It may be killed at any time (see
`ipfs/disk/store.py`); the next round continues.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.errors import DpipError
from dpip.index.files.restricted_files import PrivateFiles
from dpip.published import kubo
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store import disk_reserve
from dpip.store.content_store import delete_partial_downloads, limit_of, maintain, opened
from dpip.store.databases import Databases
from dpip.store.owner_files import OwnerFiles

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.ipfs.disk.archives import Archive, Archives
    from dpip.settings import Settings


def main(home: Path, hot_size: int, store_size: int, *, split: bool = True) -> int:
    """Maintain the store of a home, and print the result as JSON; returns the exit code."""

    with contextlib.suppress(OSError, AttributeError):
        os.nice(19)
    stopping: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stopping.append(number))
    delete_partial_downloads(home, time.time())
    try:
        config = settings.load({"home": home})
        with (
            Databases(home) as databases,
            opened(home) as archives,
            _archive_callback(config, databases, archives) as on_added,
        ):
            done = maintain(
                archives,
                hot_size,
                limit=limit_of(databases, store_size),
                split=split,
                stop=lambda: bool(stopping),
                on_added=on_added,
            )
    except DpipError as error:
        sys.stdout.write(json.dumps(error.as_dict()) + "\n")
        return error.exit_code
    disk_reserve.refill(home)
    sys.stdout.write(json.dumps(asdict(done)) + "\n")
    return 0


@contextlib.contextmanager
def _archive_callback(
    config: Settings, databases: Databases, archives: Archives
) -> Iterator[Callable[[Archive], None]]:
    """Yield the function that is called for each new archive: it queues it for the IPFS daemon."""
    if not kubo.is_chosen(config):
        yield lambda _: None
        return
    private_files = _private_files(databases, archives)
    with kubo.jobs(config) as queue:
        yield lambda archive: kubo.queue_archive(queue, archive, private_files)


def _private_files(databases: Databases, archives: Archives) -> PrivateFiles:
    """Return the private files of a home."""
    routes = databases.routes()
    private_files = PrivateFiles(
        databases.catalog,
        archives,
        lambda name: routes.source_of(name) != DEFAULT_SOURCE,
        OwnerFiles(databases.home.root),
    )
    private_files.add(databases.private.all_hashes())
    private_files.add_routes(routes)
    return private_files


if __name__ == "__main__":
    _, folder, *sizes = sys.argv[:4]
    sys.exit(main(Path(folder), *map(int, sizes), split="whole" not in sys.argv[4:]))
