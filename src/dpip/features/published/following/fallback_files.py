"""Snapshots are the fallback for a host that cannot be reached.

A lock file names the index of the machine on which it was made, and behind an air gap that index
does not exist. Whoever uses a snapshot has chosen exactly its files, so they may be served for any
index. Those of upstream and of other followed indexes may not, although they are on the same page
here: they can be a stranger's releases of a project with a company's name.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.cache.protocols import PageFetcher
    from dpip.features.published.following.subscribed import PublishedIndex
    from dpip.node.index.index import FallbackFiles
    from dpip.simple.model import Project


async def fallback_files(
    indexes: Sequence[PublishedIndex], source: str, uploads: Mapping[str, PageFetcher], name: str
) -> FallbackFiles:
    """Return the files that snapshots have of a project, whose name has a `source`.

    The private packages of a snapshot are among the `uploads` of the home or of its team, so these
    count, too. The keys of `uploads` are sources.
    """
    pages: list[Project | None] = []
    if source in uploads:
        with contextlib.suppress(DpipError):
            pages.append((await uploads[source].fetch(name)).project)
    for followed in indexes if source == DEFAULT_SOURCE else ():
        with contextlib.suppress(DpipError):
            if await followed.is_snapshot():
                pages.append((await followed.fetch(name)).project)
    return frozenset((f.filename, f.sha256) for page in pages if page for f in page.files)


async def fallback_names(indexes: Sequence[PublishedIndex], uploads: PageFetcher) -> set[str]:
    """Return the projects of all snapshots, and the private ones if there is any snapshot."""
    names: set[str] = set()
    for followed in indexes:
        with contextlib.suppress(DpipError):
            if await followed.is_snapshot():
                for source in (followed, uploads):
                    names |= {entry.name async for entry in source.projects()}
    return names
