"""Pages of the upstream index, filtered by the rules of a mirror.

`mirror.toml` may be created, changed and deleted while a node runs, so each request asks for the
rules. The validator of a stored page contains a fingerprint of those that have filtered it. After
the rules have changed, upstream is asked for the whole page again.
"""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.mirror import leaving
from dpip.simple.model import ProjectEntry
from dpip.simple.page import PageStep, StepReason
from dpip.simple.repository import ProjectDenied, ProjectExcluded
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from concurrent.futures import Future

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.simple.client import Fetched
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)

RULES_HINT = "see mirror.toml in the data directory of the node"
_MARK = "rules-"
"""Prefix of our validators; an ETag of a server starts with a quotation mark or W/."""
_EXPIRE_OTHERS = """
UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL
WHERE absent OR instr(etag, ?) IS NOT 1
"""


class MirroredPages:
    """A PageFetcher that filters another one; its project list is that of the stored pages.

    `scope` returns the current rules, and raises UsageError for invalid ones. If it returns None,
    the home is no mirror, and everything is upstream's.
    """

    def __init__(
        self, upstream: PageFetcher, scope: Callable[[], MirrorScope | None], catalog: Catalog
    ) -> None:
        self._upstream = upstream
        self._scope = scope
        self._catalog = catalog

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page without the excluded files."""
        scope = self._scope_with(name)
        if known is not None:
            # A page that other rules have filtered is requested whole, even if none exist now.
            rules, etag = _split(known.etag)
            known = replace(known, etag=etag) if rules == _fingerprint(scope) else None
        return await self._filtered(scope, name, await self._upstream.fetch(name, known))

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Apply the rules to a page from another source, such as a peer."""
        return await self._filtered(self._scope_with(name), name, fetched)

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page was stored with the current rules, or without rules."""
        try:
            scope = self._scope()
        except DpipError as error:
            # With invalid rules, stored pages are served unchanged.
            log.warning("rules of the mirror: %s", error.message)
            return True
        return _split(etag)[0] == _fingerprint(scope)

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the root list."""
        return self._stored_projects() if self._is_mirror() else self._upstream.projects()

    def _is_mirror(self) -> bool:
        try:
            return self._scope() is not None
        except DpipError:
            # Its rules are invalid, but its stored pages are still served.
            return True

    async def _stored_projects(self) -> AsyncIterator[ProjectEntry]:
        for entry in stored_projects(self._catalog):
            yield entry

    async def _filtered(self, scope: MirrorScope | None, name: str, fetched: Fetched) -> Fetched:
        if scope is None:
            return fetched
        if scope.fingerprint:
            etag = f"{_MARK}{scope.fingerprint} {fetched.validators.etag or ''}"
            fetched = replace(fetched, validators=replace(fetched.validators, etag=etag))
        if (whole := fetched.project) is None:
            return fetched
        page = replace(whole, name=name)
        staying = await asyncio.to_thread(leaving.on_page, self._catalog, scope, page, time.time())
        project, left_out = await asyncio.to_thread(scope.filter_page, page, staying)
        step = PageStep(
            whole, project, lambda _, file: StepReason("mirror", left_out[file], RULES_HINT)
        )
        return replace(fetched.after(step), left_out=left_out)

    def _scope_with(self, name: str) -> MirrorScope | None:
        """Return the current rules. Raises ProjectExcluded if they exclude a project."""
        scope = self._scope()
        if scope is not None and (reason := scope.excludes(name)):
            kind = ProjectDenied if scope.config.denies(name) else ProjectExcluded
            raise kind(f"{name!r} is not mirrored: {reason}", hint=RULES_HINT, project=name)
        return scope


def stored_projects(catalog: Catalog) -> Iterator[ProjectEntry]:
    """Yield the projects whose stored pages are from upstream, sorted by name."""
    last = ""
    while rows := catalog.page_names(after=last):
        for name, serial, source in rows:
            if source == DEFAULT_SOURCE:
                yield ProjectEntry(name, serial)
        last = rows[-1][0]


def expire_pages_of_other_rules(catalog: Catalog, scope: MirrorScope) -> Future[None]:
    """Expire all pages and absences, except the pages that were fetched under these rules."""
    prefix = f"{_MARK}{scope.fingerprint} "
    return catalog.write(lambda connection: connection.execute(_EXPIRE_OTHERS, (prefix,)))


def _fingerprint(scope: MirrorScope | None) -> str:
    return "" if scope is None else scope.fingerprint


def _split(etag: str | None) -> tuple[str, str | None]:
    """Return the fingerprint in the ETag of a stored page, which may be "", and upstream's ETag."""
    if etag is None or not etag.startswith(_MARK):
        return "", etag
    rules, _, upstreams = etag.removeprefix(_MARK).partition(" ")
    return rules, upstreams or None
