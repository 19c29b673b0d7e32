"""Releases that stay on a mirror for a while after its rules have dropped them.

Lock files name a release long after `latest` has pushed it out, or it has been yanked. So such a
file stays for the time `keep`, counted from the sync that saw it leave. That holds only if upstream
has caused it: what the owner excludes goes at once, and so does what upstream deletes.

A file leaves in one of two ways, and each has a mark in the catalog with the times. The rules may
exclude it from its project's new page, or the resolver may no longer choose it as a dependency.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.features.mirror.rules.scope import Closure, MirrorScope
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog

    Since = dict[str, float]
    """By file name, when it has left, in seconds since the epoch."""

_OF_PAGE = "leaving the page of "
_OF_CLOSURE = "leaving the closure"


def staying(before: Mapping[str, float], left: Iterable[str], now: float, keep: float) -> Since:
    """Return those of the files that have `left` whose time is not over; it begins `now` if new."""
    since = {name: before.get(name, now) for name in left}
    return {name: at for name, at in since.items() if now - at < keep}


def on_page(catalog: Catalog, scope: MirrorScope, page: Project, now: float) -> set[str]:
    """Return the files that stay on a new page although the rules exclude them. Blocks."""
    if (filters := scope.config.filters).latest is None:
        return set()  # No other rule changes its answer with the page.
    before = _read(catalog, _OF_PAGE + page.name)
    stored = catalog.project(page.name)
    was_allowed = {file.filename for file in scope.filter_page(stored)[0].files} if stored else ()
    pushed_out = scope.filter_page(page)[1].keys() - replace(filters, latest=None).excludes(page)
    # No mark ends early: this page may be a stale one, which is not going to be stored.
    since = before | {name: now for name in pushed_out if name in was_allowed}
    kept = staying(since, since, now, scope.config.keep)
    return _saved(catalog, _OF_PAGE + page.name, before, kept).keys() & pushed_out


def expired_pages(catalog: Catalog, keep: float, now: float) -> Iterator[str]:
    """Yield the projects with a file whose time is over."""
    for key, value in catalog.read("SELECT key, value FROM marks WHERE key GLOB ?", f"{_OF_PAGE}*"):
        if now - min(json.loads(value).values()) >= keep:
            yield key.removeprefix(_OF_PAGE)


def with_leavers(
    catalog: Catalog,
    before: Closure,
    closure: Closure,
    now: float,
    keep: float,
    *,
    is_by_owner: bool,
) -> Closure:
    """Return a new closure with those files of the one `before` that stay. Blocks.

    If the change `is_by_owner`, only those stay that had left before.
    """
    left = (
        f"{name}/{file}"
        for name, files in before.items()
        for file in files - closure.get(name, set())
    )
    since = _read(catalog, _OF_CLOSURE)
    left = (entry for entry in left if entry in since or not is_by_owner)
    whole = dict(closure)
    for entry in _saved(catalog, _OF_CLOSURE, since, staying(since, left, now, keep)):
        name, _, file = entry.partition("/")
        whole[name] = whole.get(name, frozenset()) | {file}
    return whole


def keep_all(catalog: Catalog, scope: MirrorScope, pages: Sequence[Project], now: float) -> Closure:
    """Let files stay that the mirror has had, though its catalog knows nothing of that. Blocks.

    Returns those that `with_leavers` must get as a part of the closure `before`.
    """
    if scope.config.filters.latest is not None:
        for page in pages:
            before = _read(catalog, _OF_PAGE + page.name)
            since = {file.filename: now for file in page.files} | before
            _saved(catalog, _OF_PAGE + page.name, before, since)
            # A client may have asked for the page since the restore.
            for file in catalog.files(page.name)[:1]:
                catalog.expire_page_of(file).result()
    if not (pages and scope.config.with_dependencies):
        return {}
    before = _read(catalog, _OF_CLOSURE)
    since = {f"{page.name}/{file.filename}": now for page in pages for file in page.files}
    _saved(catalog, _OF_CLOSURE, before, since | before)
    return {page.name: frozenset(file.filename for file in page.files) for page in pages}


def _read(catalog: Catalog, key: str) -> Since:
    since: Since = json.loads(catalog.get_mark(key) or "{}")
    return since


def _saved(catalog: Catalog, key: str, before: Since, since: Since) -> Since:
    if since != before:
        (catalog.set_mark(key, json.dumps(since)) if since else catalog.delete_mark(key)).result()
    return since
