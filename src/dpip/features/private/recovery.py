"""Make a new `state.db` from what is left after it was lost or damaged.

Three things may be left: the readable rows of the damaged file, the uploaded files themselves, and
the stored pages of private and routed projects. None of them is complete, so this is never done
unasked. Where they leave a doubt, a name becomes private.

The new database is put together in another folder. So an interrupted recovery leaves the home as
refused as it was, and can simply be repeated.
"""

from __future__ import annotations

import logging
import shutil
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.system.databases import rename_damaged, salvage
from dpip.base.system.files import sync_folder
from dpip.features.private.packages import PrivatePackages, format_time
from dpip.home import Home, disk_errors
from dpip.ipc.process import home_lock
from dpip.settings import has_database
from dpip.simple.archive_metadata import describe
from dpip.simple.model import File
from dpip.simple.names import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, Routes, project_of
from dpip.store.archives.content_store import ipfs_errors, open_uploads
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.checks.home_check import check_home
from dpip.store.state import owner_log
from dpip.store.state.from_cache import copy_quarantines
from dpip.store.state.owner_log import Step
from dpip.store.state.restores import MEMBERS_MARK, note_restore
from dpip.store.state.state import State, StateLost, database_url_missing
from dpip.store.state.tables import TABLES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from dpip.store.archives.uploads import UploadStore
    from dpip.store.state.state import LostUpload

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Recovered:
    """What the new `state.db` has: numbers of uploaded files, tokens, routes and rules."""

    uploads: int
    tokens: int
    routes: int
    rulings: int
    """The number of rule entries. The name is a key of the `--json` output."""
    lost_uploads: list[LostUpload]
    team_waits: bool
    """Whether this is a team's server, which now waits for its owner: see `note_restore`."""


def recover(
    home: Path, user: str, progress: Callable[[int, int, str], object] = lambda *_: None
) -> Recovered | None:
    """Replace a lost or damaged `state.db`; return None, and change nothing, if it is intact.

    The damaged file is renamed. `user` is logged, and `progress` counts the bytes of uploads.
    Raises AlreadyRunning, HomeNotWritable, DiskFull, ObjectStoreUnavailable and WrongDatabase.
    """
    paths = Home(home)
    if paths.cache_mark.exists():
        if not has_database(home):
            raise database_url_missing(home)
        # Half a cache must not pass for a whole one. This fills it again from PostgreSQL.
        with home_lock(home), closing(State(home, for_node=True)):
            return None
    if not paths.has_state() or _is_intact(paths):
        return None
    with home_lock(home), disk_errors(home), ipfs_errors():
        shutil.rmtree(paths.staging, ignore_errors=True)
        try:
            with closing(State(paths.staging, without_database=True)) as state:
                recovered = _fill(state, paths, user, progress)
            rename_damaged(paths.state)
            Home(paths.staging).state.rename(paths.state)
            sync_folder(home)
        finally:
            shutil.rmtree(paths.staging, ignore_errors=True)
    return recovered


def reserve_unlisted_names(state: State, store: UploadStore) -> bool:
    """Keep the names of uploaded files private that the state does not know. Return if any changed.

    Such files are left if an older `state.db` was put into the home. They are not listed again,
    because an interrupted import leaves some too. Raises the errors of `State`.
    """
    if state.database is not None and state.database.failure is not None:
        return False
    names = {project_from_filename(file.filename): file.modified for file in store.unlisted(state)}
    if not names:
        return False
    routes = Routes.from_patterns(state.routing_table())
    made_public = {entry.subject: entry.at for entry in state.logged(*owner_log.MAKING_PUBLIC)}
    has_changed = False
    for name, uploaded_at in names.items():
        if not name or routes.extends(name) or made_public.get(name, 0.0) > uploaded_at:
            continue
        if routes.source_of(name) == DEFAULT_SOURCE:
            log.warning("%s stays private: it has uploads that state.db does not list", name)
            state.even_if_full(partial(state.set_route, name, PRIVATE, "an unlisted upload"))
            has_changed = True
    return has_changed


def _is_intact(home: Home) -> bool:
    try:
        with closing(State(home.root)) as state:
            state.check()
    except StateLost:
        if home.restore_lock.exists():
            raise  # Nothing is lost: the backup is still there.
        return False
    return True


def _fill(
    state: State, home: Home, user: str, progress: Callable[[int, int, str], object]
) -> Recovered:
    if home.state.exists():
        tables = [table.name for table in TABLES if table.is_salvaged]
        with state.connection() as connection:
            salvage(home.state, connection, tables)
    with state.local_transaction() as database:
        owner_log.add(database, Step.RECOVER, Home.state.name, user, "routes may be missing")
        copy_quarantines(database, home)
    store = open_uploads(home.root)
    private = PrivatePackages(state)
    private.recover_extensions()
    with closing(Catalog(home.catalog)) as catalog:
        sources = _sources_of_pages(catalog)
        # Pages come first, because they also say when a file was uploaded, and if it is yanked.
        on_pages = list(_files_on_pages(catalog, sources))
        had_members = False
        with suppress(DpipError):
            had_members = catalog.get_mark(MEMBERS_MARK) is not None
    for page, file in on_pages:
        private.relist(page, file, user)
    for page, file in _unlisted_files(state, store):
        private.relist(page, file, user)
    _recover_routes(state, sources)
    lost = check_home(state, store, progress=progress).lost
    _read_metadata(private, store, {loss.sha256 for loss in lost})
    return Recovered(
        uploads=len(state.listed_uploads()),
        tokens=len(state.valid_tokens()),
        routes=len(state.routes()),
        rulings=state.read("SELECT count(DISTINCT topic) FROM rulings")[0][0],
        lost_uploads=lost,
        team_waits=note_restore(state, None, had_members=had_members),
    )


def _sources_of_pages(catalog: Catalog) -> dict[str, str]:
    """Return the source of each stored page that is neither upstream's nor the team's."""
    query = "SELECT name, source FROM projects WHERE index_url=? AND source NOT IN (?,?)"
    try:
        return dict(catalog.read(query, OWN_INDEX, DEFAULT_SOURCE, TEAM))
    except DpipError:
        return {}  # The same accident may have hit the cache.


def _files_on_pages(catalog: Catalog, sources: dict[str, str]) -> Iterator[tuple[str, File]]:
    for page, source in sources.items():
        with suppress(DpipError):
            if source == PRIVATE and (project := catalog.project(page)):
                yield from ((page, file) for file in project.files)


def _unlisted_files(state: State, store: UploadStore) -> Iterator[tuple[str, File]]:
    """Yield each uploaded file that the state does not know, with its project."""
    for stored in store.unlisted(state):
        if project := project_from_filename(stored.filename):
            uploaded = format_time(datetime.fromtimestamp(stored.modified, UTC))
            hashes = {"sha256": stored.sha256}
            yield project, File(stored.filename, "", hashes, size=stored.size, upload_time=uploaded)


def _recover_routes(state: State, sources: dict[str, str]) -> None:
    """Route each project to the source of its stored page, unless a route for it is left."""
    routes = Routes.from_patterns(state.routing_table())
    for name, source in sources.items():
        if name not in routes.names and routes.source_of(name) == DEFAULT_SOURCE:
            state.set_route(name, source)


def _read_metadata(private: PrivatePackages, store: UploadStore, lost: set[str]) -> None:
    """Complete the uploads that were listed again with what their archives say."""
    archives = store.with_cache()
    for filename, sha256, page in private.without_metadata():
        if sha256 not in lost and (stored := archives.find(sha256, filename)):
            with stored.as_file() as path:
                private.set_metadata(describe(path, filename, project_of(page)))
