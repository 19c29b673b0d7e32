"""The temporary folders in which `dpip prefetch` runs package tools, and keeps their caches.

Tools search the folders above their working directory for settings. In /tmp, any user of the
machine could answer that search, and so choose an index from which code is built and run.
"""

from __future__ import annotations

import contextlib
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.system.locks import try_lock
from dpip.base.system.search_barrier import end_searches_at
from dpip.client.proxy.environment import IN_USE
from dpip.home import Home, disk_errors

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def scratch_folder(home: Path) -> Iterator[Path]:
    """Yield the real path of a new, private folder, which is removed after the block.

    Raises DiskFull and HomeNotWritable.
    """
    # The folder is in dpip's home, which has more room than /tmp.
    parent = Home(home.resolve()).tools
    with contextlib.ExitStack() as stack:
        with disk_errors(parent):
            parent.mkdir(0o700, parents=True, exist_ok=True)
            temporary = tempfile.TemporaryDirectory(
                prefix="dpip-", dir=parent, ignore_cleanup_errors=True
            )
            folder = Path(stack.enter_context(temporary)).resolve()
            # Later commands remove the folders that killed ones have left, but not a locked one.
            unlock = try_lock(folder / IN_USE)
            stack.callback(unlock)
            # The home may itself be in /tmp or in a project, so the tools' search must end here.
            end_searches_at(folder)
        yield folder
