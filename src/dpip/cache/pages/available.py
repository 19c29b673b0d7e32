"""The filter for outages: a page offers only what can be served without its index.

Installers take the newest release on a page, and fail if its file cannot be downloaded. So during
an outage, and on an offline node, they get only the files that are stored here or at peers.

A tool that locks copies the files of a release from the page. From such a page it would remove the
files of all other platforms from the lock, and replace locked versions that are not stored. It
therefore gets all files, and releases without an available file are marked as yanked: tools do not
choose these, but keep them if they are locked already. The other releases get a metadata file for
each wheel, even if the index has none (`simple/server/file_server.py` sends them).
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from cachetools import TTLCache
from msgspec import structs

from dpip.base.http.urls import NOT_STORED
from dpip.simple.codecs import file_key, file_keys
from dpip.simple.filenames import release_of
from dpip.simple.model import with_files
from dpip.simple.names import version_in
from dpip.simple.page import Freshness, Purpose, StepReason
from dpip.simple.repository import ProjectNotFound
from dpip.store.catalog.file_records import to_record

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Mapping, Set

    from dpip.simple.model import File, Project
    from dpip.simple.page import Page, PageRequest
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

MAX_SELECTIONS = 1000
YANK_REASON = "not available offline"
UNAVAILABLE = StepReason(
    "outage",
    "it is not stored, and its index cannot be reached",
    "install or prefetch it once while you are connected",
)


class Selection(NamedTuple):
    """The keys of the files of a page that can be served, and of those whose metadata can."""

    available: frozenset[str]
    described: frozenset[str]
    described_only: frozenset[str]
    """Wheels of which nothing but the metadata is stored, although the index offers none."""
    is_complete: bool
    """Whether all files of the page are available."""
    older_release: str = ""
    """As in `Page`."""


class AvailableFiles:
    """The PageFilter for outages, and for clients that ask what is stored.

    `remote_files` gets a file that is missing here, and returns the hashes that others have of its
    project: peers, or the publishers of followed indexes. `now` returns seconds, and a selection is
    reused for `max_age` of them.
    """

    def __init__(
        self,
        catalog: Catalog,
        remote_files: Callable[[FileRecord], Awaitable[Set[str]]],
        now: Callable[[], float],
        max_age: float,
    ) -> None:
        self._catalog = catalog
        self._remote_files = remote_files
        self._selections: TTLCache[Hashable, Selection] = TTLCache(MAX_SELECTIONS, max_age, now)

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page for the purpose of a request.

        Raises ProjectNotFound if only stored files are wanted, and there are none.
        """
        only_stored = request.freshness is Freshness.STORED
        if request.purpose is Purpose.INSPECT or not (page.is_outage or only_stored):
            return page
        if only_stored:
            selection = await self._select(page, request, only_stored=True)
            if not selection.available:
                message = f"no file of {page.name!r} is stored"
                raise ProjectNotFound(message).with_headers({NOT_STORED: "files"})
        elif (earlier := self._selections.get(page.content.version)) is not None:
            selection = earlier
        else:
            selection = await self._select(page, request, only_stored=False)
            self._selections[page.content.version] = selection
        page = replace(page, is_stale=True, older_release=selection.older_release)
        if selection.is_complete and not selection.described_only:
            return page
        change = for_lock if request.purpose is Purpose.LOCK else for_install
        return page.filtered(
            lambda project: change(project, selection), (change, selection), UNAVAILABLE
        )

    async def _select(self, page: Page, request: PageRequest, *, only_stored: bool) -> Selection:
        """Return what can be served of a page."""
        catalog = self._catalog.for_index(page.index_url)

        def read() -> tuple[dict[str, File], set[str], set[str]]:
            listed = page.content.project.files
            files = dict(zip(file_keys(listed), listed, strict=True))
            return files, catalog.stored_keys(files), catalog.keys_with_metadata(page.name, files)

        async with request.turn(page) as run:
            files, stored, described = await run(read)
        available = set(stored)
        if not only_stored and (missing := [key for key in files if key not in stored]):
            # The first, because peers with an older page know it too.
            record = to_record(page.name, files[missing[0]], page.index_url)
            available |= files.keys() & await self._remote_files(record)
        if only_stored:
            # `dpip resolve --offline` can pin a release of which only the metadata is stored.
            available = available or described
        elif not available:
            # Metadata is enough to lock a release for other platforms. Without any, all files stay:
            # the error for a file tells the user what is wrong, and an empty page would hide it.
            versions = {version_in(files[key].filename) for key in described}
            available = {key for key in files if version_in(files[key].filename) in versions}
            available = available or set(files)
        described_only = frozenset(
            key
            for key in described - stored
            if files[key].is_wheel and files[key].core_metadata is None
        )
        is_complete = len(available) == len(files)
        is_hiding = not (is_complete or only_stored)
        return Selection(
            older_release=await asyncio.to_thread(_older_release, files, available)
            if is_hiding
            else "",
            available=frozenset(available),
            described=frozenset(described),
            described_only=described_only,
            is_complete=is_complete,
        )


def _older_release(files: Mapping[str, File], available: Set[str]) -> str:
    """Name the newest available release if the page has a newer one that tools would choose."""
    releases = {key: release_of(file.filename) for key, file in files.items()}
    usual = {
        key: release
        for key, release in releases.items()
        if release and files[key].yanked is None and not release[1].is_prerelease
    }
    newest = max(usual.values(), default=None)
    # Tools take a yanked release or a pre-release only if there is no other.
    offered = max(filter(None, map(usual.get, available)), default=None)
    offered = offered or max(filter(None, map(releases.get, available)), default=None)
    if offered is None or newest is None or newest == offered:
        return ""
    return f"{offered[0]} {offered[1]} (the index has {newest[1]})"


def for_install(project: Project, selection: Selection) -> Project:
    """Return a page with only the available files."""
    files = (file for file in project.files if file_key(file) in selection.available)
    return with_files(project, (_offering_metadata(file, selection) for file in files))


def for_lock(project: Project, selection: Selection) -> Project:
    """Return a page with all files, on which the releases without an available file are yanked."""
    available = {file.filename for file in project.files if file_key(file) in selection.available}
    described = {file.filename for file in project.files if file_key(file) in selection.described}
    # A lock may also need older releases, for older versions of Python, and their metadata is
    # enough for that. Tools prefer the newer releases, which install.
    oldest = min(filter(None, map(release_of, available)), default=None)
    older = {name for name in described if oldest and (release_of(name) or oldest) < oldest}
    usable = set(map(version_in, available | older))

    def marked(file: File) -> File:
        if version_in(file.filename) not in usable:
            file = structs.replace(file, yanked=file.yanked or YANK_REASON)
        elif file.is_wheel and file.core_metadata is None and not file.unreadable:
            # uv reads the metadata of any one wheel for the whole release, often that for macOS.
            # Without a metadata file, it would ask for ranges of a wheel that is not stored.
            file = structs.replace(file, core_metadata={})
        if file.core_metadata and file.filename not in described:
            # No hash, because the node may send the metadata of another wheel of the release.
            file = structs.replace(file, core_metadata={})
        return _offering_metadata(file, selection)

    return replace(project, files=tuple(map(marked, project.files)))


def _offering_metadata(file: File, selection: Selection) -> File:
    # Tools have read this metadata by ranges, which only the index can answer.
    if selection.described_only and file_key(file) in selection.described_only:
        return structs.replace(file, core_metadata={})
    return file
