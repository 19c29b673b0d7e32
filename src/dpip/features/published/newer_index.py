"""What has happened to an index since the version that a home has: see `own_names.py`.

A restored backup lacks the releases that have come since, and the blocks. The newer index is the
only record of either. It shows which files were added, and which ones were there and are gone.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.times import parse_time
from dpip.base.units import short_list
from dpip.features.published.following import reading
from dpip.features.published.own_names import IndexBehind
from dpip.features.published.project_page import read_page
from dpip.features.published.publish import stored_head
from dpip.features.published.tree import CONFIDENTIAL, PAGE
from dpip.home import Home
from dpip.ipfs import unixfs
from dpip.ipfs.errors import NoLink
from dpip.store.archives.content_store import ipfs_errors

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.ipfs import CID, Blockstore, ipns
    from dpip.settings import Settings
    from dpip.simple.model import Project


class NewerIndex:
    """The version of a name that `record` points at. Methods raise DpipError if it is not there."""

    def __init__(self, settings: Settings, name: str, record: ipns.Record) -> None:
        self._settings = settings
        self._record = record
        self._own_root, self._own_sequence = stored_head(Home(settings.home).published_index(name))

    def added(self) -> list[Project]:
        """Return its pages, with only the files that the home's own version lacks."""
        with ipfs_errors(), reading.opened(self._settings, self._record.value) as store:
            return list(_only_in(store, unixfs.split(self._record.value)[0], self._own_root))

    def refuse_withdrawn(self, root: CID, hint: str) -> None:
        """Raise IndexBehind if publishing `root` would bring back a file that it has left out."""
        if withdrawn := self._withdrawn(root):
            raise IndexBehind(
                f"nothing is published: the newer index has left out {short_list(withdrawn)},"
                " perhaps because of a block",
                hint=hint,
            )

    def _withdrawn(self, root: CID) -> list[str]:
        """Return the files below `root` that it has left out, although they were there before it.

        Those are the files of the home's own version, and those that were released between the two.
        """
        found = []
        with ipfs_errors(), reading.opened(self._settings, self._record.value) as store:
            for page in _only_in(store, root, unixfs.split(self._record.value)[0]):
                own = _filenames(store, self._own_root, page.name)
                for file in page.files:
                    # A sequence is the time of its publication, in milliseconds.
                    released = 1000 * (parse_time(file.upload_time) or 0)
                    if (
                        file.filename in own
                        or self._own_sequence < released < self._record.sequence
                    ):
                        found.append(file.filename)
        return found


def _only_in(store: Blockstore, root: CID, other: CID | None) -> Iterator[Project]:
    """Yield the pages of an index, with the files that another one lacks."""
    unchanged = _projects(store, other) if other else set()
    for name in sorted(name for name, _ in _projects(store, root) - unchanged):
        page, known = read_page(store, root, name), _filenames(store, other, name)
        if files := tuple(file for file in page.files if file.filename not in known):
            yield replace(page, name=name, files=files)


def _projects(store: Blockstore, root: CID) -> set[tuple[str, CID]]:
    links = unixfs.entries(store, unixfs.load(store, root))
    return {(link.name, link.cid) for link in links if link.name not in {PAGE, CONFIDENTIAL}}


def _filenames(store: Blockstore, root: CID | None, name: str) -> set[str]:
    try:
        return {file.filename for file in read_page(store, root, name).files} if root else set()
    except NoLink:
        return set()
