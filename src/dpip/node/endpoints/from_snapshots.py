"""Snapshots stand in for a host that cannot be reached.

A lock file names the index of the machine on which it was made, and behind an air gap that index
does not exist. Whoever uses a snapshot has chosen exactly its files, so they may be served for any
index. Other followed indexes may not: they can have a stranger's project with a company's name.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.published.snapshot import FILE_LIST
from dpip.published.subscribed import SCHEME
from dpip.simple.json_codec import decode_project
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE

if TYPE_CHECKING:
    from dpip.node.index import Index
    from dpip.simple.model import Project


async def has_stand_in(index: Index, name: str, filename: str | None) -> bool:
    """Return whether a snapshot has a project, or that file of it.

    The private packages of a snapshot are among the uploads, so these count, too.
    """
    source = index.routes().source_of(name)
    if source == PRIVATE:
        with contextlib.suppress(DpipError):
            return _lists(decode_project((await index.pages.page(name)).json), filename)
    for followed in index.following.indexes if source == DEFAULT_SOURCE else ():
        with contextlib.suppress(DpipError):
            await followed.read_range(f"{SCHEME}{followed.root()}/{FILE_LIST}", 0, 0)
            if _lists((await followed.fetch(name)).project, filename):
                return True
    return False


def _lists(page: Project | None, filename: str | None) -> bool:
    return page is not None and any(filename in {None, file.filename} for file in page.files)
