"""Pages of an upstream index, filtered by the rules of a mirror.

The validator of a stored page contains a fingerprint of the rules that filtered it. After the rules
have changed, upstream is asked for the whole page again.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.simple.model import ProjectEntry
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.simple.client import Fetched
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog

_MARK = "rules-"
"""Prefix of our validators; an ETag of a server starts with a quotation mark or W/."""


def validators_under_rules(known: Validators | None, rules: str) -> Validators | None:
    """Return the validators for a request, None if the page was filtered by other rules.

    `rules` is the fingerprint of the current rules, empty if there are none.
    """
    if known is None or known.etag is None:
        return None if rules else known
    if not known.etag.startswith(_MARK):
        return None if rules else known
    mark, _, etag = known.etag.partition(" ")
    if not rules or mark != _MARK + rules:
        return None
    return replace(known, etag=etag or None)


def has_rules(etag: str | None) -> bool:
    """Return whether a page with this validator was filtered by rules."""
    return etag is not None and etag.startswith(_MARK)


class FilteredPages:
    """A PageFetcher that filters another one; its project list is that of the stored pages.

    `scope` is called for each page, so that the rules can change while a node is running.
    """

    def __init__(
        self, upstream: PageFetcher, scope: Callable[[], MirrorScope], catalog: Catalog
    ) -> None:
        self._upstream = upstream
        self._scope = scope
        self._catalog = catalog

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page without the excluded files."""
        scope = self._scope()
        _require_kept(scope, name)
        fetched = await self._upstream.fetch(name, validators_under_rules(known, scope.fingerprint))
        return self._filter(scope, name, fetched)

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Return a page from another source without the excluded files."""
        scope = self._scope()
        _require_kept(scope, name)
        return self._filter(scope, name, fetched)

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page was filtered by the current rules."""
        return (etag or "").startswith(f"{_MARK}{self._scope().fingerprint} ")

    def _filter(self, scope: MirrorScope, name: str, fetched: Fetched) -> Fetched:
        validators = fetched.validators
        if scope.fingerprint:
            etag = f"{_MARK}{scope.fingerprint} {validators.etag or ''}"
            fetched = replace(fetched, validators=replace(validators, etag=etag))
        if fetched.project is None:
            return fetched
        project, left_out = scope.filter_page(replace(fetched.project, name=name))
        return replace(fetched, project=project, left_out=left_out)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the mirrored projects, sorted by name."""
        last = ""
        while rows := self._catalog.page_names(after=last):
            for name, serial, source in rows:
                if source == DEFAULT_SOURCE:
                    yield ProjectEntry(name, serial)
            last = rows[-1][0]


def _require_kept(scope: MirrorScope, name: str) -> None:
    reason = scope.excludes(name)
    if reason is not None:
        hint = "see mirror.toml in the home of the node"
        raise ProjectNotFound(f"{name!r} is not mirrored: {reason}", hint=hint, project=name)
