"""Whether upstream has a project of a name that is about to become private, or extended.

To ask for the page of the name would tell upstream of it, and whoever reads its logs could register
it. So the answer comes from the list of all projects, which is the same for everybody.
"""

from __future__ import annotations

import asyncio
import logging
from enum import Enum, auto
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.private.packages import PrivatePackages
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, Routes, uploads_of
from dpip.simple.upload import UploadForbidden

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.cache.configured import ConfiguredIndex
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.databases import Databases
    from dpip.store.state.state import State

log = logging.getLogger(__name__)
NOT_CHECKED = "upstream's list of projects is not available, so a public name may be taken"


async def listed_by(upstream: ConfiguredIndex, names: Iterable[str]) -> set[str] | None:
    """Return those normalized names that upstream lists; None if its list cannot be had."""
    if upstream.is_offline:
        return None
    wanted, listed, is_empty = set(names), set(), True
    try:
        async for entry in upstream.projects():
            is_empty = False
            if entry.key in wanted:
                listed.add(entry.key)
    except DpipError as error:
        log.info("no list of projects: %s", error.message)
        return None
    # Some proxies send an empty page in place of a list.
    return None if is_empty else listed


async def has_project(upstream: ConfiguredIndex, databases: Databases, name: str) -> bool | None:
    """Return whether upstream has a project of a normalized name; None if that is not known."""
    if listed := await listed_by(upstream, [name]):
        return True
    if (await asyncio.to_thread(databases.routes)).source_of(name) != DEFAULT_SOURCE:
        return None if listed is None else False
    stored = await asyncio.to_thread(lambda: databases.catalog.page_record(name))
    is_stored = stored is not None and stored.source == DEFAULT_SOURCE and not stored.absent
    if listed is not None and not is_stored:
        return False
    # Many company indexes have no list, or a partial one. This name is public already, so its page
    # may be asked for.
    try:
        if not upstream.is_offline:
            await upstream.fetch(name)
            return True
    except ProjectNotFound:
        return False
    except DpipError as error:
        log.info("no page of %s: %s", name, error.message)
    return True if is_stored and listed is None else None


def is_served(catalog: Catalog, name: str) -> bool:
    """Return whether the home has a page of a project from another source than its uploads."""
    page = catalog.page_record(name)
    return page is not None and not page.absent and page.source != PRIVATE


class NameStatus(Enum):
    """What the routes say about the name of a project."""

    PUBLIC = auto()
    """It comes from upstream, and has no route of its own."""
    ROUTED_TO_UPSTREAM = auto()
    """The same by the owner's decision, as after `dpip private give-back`."""
    EXTENDED = auto()
    PRIVATE = auto()
    OF_TEAM = auto()
    """The team's project, or one that the team has extended."""
    OF_OTHER_INDEX = auto()

    @property
    def is_only_upstreams(self) -> bool:
        """Whether uploads would take the name from upstream."""
        return self in {NameStatus.PUBLIC, NameStatus.ROUTED_TO_UPSTREAM}


def status_of(routes: Routes, name: str) -> NameStatus:
    """Return the status of a normalized name."""
    source = routes.source_of(name)
    if TEAM in {source, routes.source_of(uploads_of(name))}:
        return NameStatus.OF_TEAM
    if source != DEFAULT_SOURCE:
        return NameStatus.PRIVATE if source == PRIVATE else NameStatus.OF_OTHER_INDEX
    if routes.extends(name):
        return NameStatus.EXTENDED
    return NameStatus.ROUTED_TO_UPSTREAM if name in routes.names else NameStatus.PUBLIC


def check_route(state: State, name: str) -> None:
    """Raise UploadForbidden if the owner has routed a project to another source."""
    routes = Routes.from_patterns(state.routes())
    source = routes.source_of(name)
    is_ours = PrivatePackages(state).has_project(name)
    if source == PRIVATE:
        return
    if name in routes.names or (source != DEFAULT_SOURCE and not is_ours):
        raise UploadForbidden(
            f"{name!r} is routed to {source}",
            hint=ways_on(name)
            if source == DEFAULT_SOURCE
            else "first copy its releases with `dpip private import`; to do without them, run"
            f" `dpip rules route set {name} private`",
        )


def ways_on(name: str) -> str:
    """Return what the owner can do with uploads whose name upstream has too."""
    return (
        f"to put your files beside upstream's, run `dpip private extend {name}`; if they are"
        f" another project, take the name with `dpip rules route set {name} private`"
    )
