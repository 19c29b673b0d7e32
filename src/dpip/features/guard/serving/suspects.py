"""The files of the projects that rules name. The catalog keeps the result for each project.

Reading a project decodes its pages, which is too slow to repeat for thousands of blocks in each
command and after each download. Any process can change pages and rules, so nothing tries to delete
a result in time. Instead, a result has a digest of all that it was made from, and is used only
while that is the same.

Comparing thousands of digests is still too slow for each download. So a node compares only those of
the projects that `_changed_projects` names.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import secrets
from collections import defaultdict
from fnmatch import fnmatchcase
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip import __version__
from dpip.base.system.added_rows import added_rows
from dpip.simple.names import version_in
from dpip.simple.routing import project_of, uploads_of
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX
from dpip.store.state.sql import in_parts

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from dpip.base.system.added_rows import Row
    from dpip.features.guard.policy.policy import Guard, GuardPolicy
    from dpip.features.guard.rules import ProjectRules, RuleEntry
    from dpip.store.catalog.catalog import Catalog

_MARK = "suspects "
"""With a project's name, the catalog's mark that has its `_Result`."""
_PAGES = """
WITH named AS (SELECT value FROM json_each(?))
SELECT index_url, name, revision FROM pages WHERE name IN named
UNION SELECT index_url, project, NULL FROM tombstones WHERE index_url>'' AND project IN named
"""
_FILES = """
SELECT index_url, project, group_concat(filename || coalesce(sha256, '') || substr(url, 1, 7))
FROM files WHERE index_url IN (SELECT value FROM json_each(?))
AND project IN (SELECT value FROM json_each(?)) GROUP BY index_url, project
"""
"""The start of a URL is all that `FileRecord.is_from_ipfs` reads."""
_OTHER_PAGES = """
SELECT name, revision FROM projects CROSS JOIN pages USING (index_url, name)
WHERE projects.index_url>''
"""


class Suspect(NamedTuple):
    """A file that may be blocked."""

    sha256: str
    filename: str
    reason: str | None = None
    """Why it is blocked; None if that depends on more than its project."""


class _Result(NamedTuple):
    digest: str
    suspects: list[Suspect]


class NamedProjects:
    """The projects that a rule entry, a malware record or a quarantine is about."""

    def __init__(self, policy: GuardPolicy) -> None:
        self._policy = policy
        self.quarantined = {each.project for each in policy.quarantines.in_force}

    def __contains__(self, name: object) -> bool:
        policy, name = self._policy, str(name)
        is_named = name in policy.by_name or name in self.quarantined or policy.malicious(name)
        return bool(is_named) or any(fnmatchcase(name, x.subject.name) for x in policy.by_pattern)


class _MalwareProjects:
    """The projects that a malware feed lists, and of which the node may have a file.

    A mirror has too many projects to look them all up each time. That is done only for new feeds,
    and otherwise for the projects that have changed in the catalog.
    """

    def __init__(self, guard: Guard) -> None:
        self._policy, self._catalog = guard.policy, guard.catalog
        self._feeds_version: object = None
        self._last_change = 0
        self._names: set[str] = set()

    def current(self) -> set[str]:
        listed = self._policy.with_malware()
        if self._feeds_version != self._policy.malware_version:
            self._feeds_version, self._last_change = self._policy.malware_version, 0
            # After the loss of a catalog, there are archives whose page has not come again.
            self._names = self._catalog.with_downloads(listed)
        while listed and (changes := self._catalog.changed_since(self._last_change, 5000)):
            self._names |= listed.intersection(name for _, name in changes)
            self._last_change, _ = changes[-1]
        return self._names


class SuspectsByName:
    """The files of the `NamedProjects` that may be blocked. Its methods block."""

    def __init__(self, guard: Guard, routes: Callable[[], object]) -> None:
        self._guard, self._routes = guard, routes
        self._with_malware = _MalwareProjects(guard)
        self._by_project: dict[str, list[Suspect]] = {}
        self._position: _CatalogPosition | None = None
        self._by_name: Mapping[str, list[RuleEntry]] = {}
        self._other_rules: object = None
        self.certain: dict[str, str] = {}
        """The reason for each block, by SHA-256."""
        self.uncertain: list[Suspect] = []

    def update(self) -> None:
        """Search the projects whose files or rules have changed."""
        guard, policy = self._guard, self._guard.policy
        by_name, quarantines = policy.by_name, policy.quarantines.version
        other_rules = policy.by_pattern, policy.malware_version, quarantines, self._routes()
        changed, position = _changed_projects(guard.catalog, self._position)
        if changed is None or other_rules != self._other_rules:
            self._use(_suspects_of(guard, set(self._all_names()), are_all=True))
        else:
            if by_name is not self._by_name:
                names = by_name.keys() | self._by_name.keys()
                changed.update(x for x in names if by_name.get(x) != self._by_name.get(x))
            self._search_again(changed)
        # Last, so that the next call tries again after an error.
        self._position, self._by_name, self._other_rules = position, by_name, other_rules

    def _search_again(self, names: set[str]) -> None:
        named, known = NamedProjects(self._guard.policy), self._by_project
        found = _suspects_of(self._guard, [name for name in names if name in named], are_all=False)
        if any(found.get(name) != known.get(name) for name in names):
            self._use({name: known[name] for name in known.keys() - names} | found)

    def _use(self, by_project: dict[str, list[Suspect]]) -> None:
        suspects = [each for name in sorted(by_project) for each in by_project[name]]
        self._by_project = by_project
        self.certain = {each.sha256: each.reason for each in suspects if each.reason}
        self.uncertain = [each for each in suspects if each.sha256 not in self.certain]

    def _all_names(self) -> Iterator[str]:
        policy, catalog = self._guard.policy, self._guard.catalog
        named, last = NamedProjects(policy), ""
        yield from (*policy.by_name, *self._with_malware.current(), *named.quarantined)
        while policy.by_pattern and (pages := catalog.page_names(last)):
            yield from (name for name, *_ in pages if name in named)
            last, *_ = pages[-1]


class _CatalogPosition(NamedTuple):
    """How far `_changed_projects` has read a catalog."""

    last_change: int
    last_file: Row
    last_page: Row
    other_pages: frozenset[Row]
    """Those of other indexes, which the list of changes lacks."""
    failures: Sequence[object]
    """No table has a page that could not be stored."""


def _changed_projects(
    catalog: Catalog, since: _CatalogPosition | None
) -> tuple[set[str] | None, _CatalogPosition]:
    """Return the projects that may have new files in any index, or None for all. Blocks."""
    last_change, failures = catalog.last_change(), catalog.failures.since(0)
    last_file, last_page = (since.last_file, since.last_page) if since else (None, None)
    # A file whose sender was forgotten may come again from its index, and get the same number.
    columns = "project, index_url, filename, key, sender"
    files = added_rows(catalog.read, "files", columns, last_file)
    pages = added_rows(catalog.read, "pages", "name, index_url", last_page)
    other_pages = frozenset(catalog.read(_OTHER_PAGES))
    position = _CatalogPosition(last_change, files.last, pages.last, other_pages, failures)
    if since is None or files.rows is None or pages.rows is None:
        return None, position
    if last_change < since.last_change or failures != since.failures:
        return None, position
    changes = catalog.changed_since(since.last_change, last_change - since.last_change)
    names = {name for _, name, *_ in (*changes, *files.rows, *pages.rows)}
    names.update(name for name, _ in other_pages - since.other_pages)
    return set(map(project_of, names)), position


def _suspects_of(
    guard: Guard, names: Collection[str], *, are_all: bool
) -> dict[str, list[Suspect]]:
    """Return the files of these projects that a rule or a quarantine may cover. Blocks.

    If the names `are_all` that rules have, the results for other projects are deleted.
    """
    catalog = guard.catalog
    quarantined = {each.project for each in guard.policy.quarantines.in_force}
    kept = _kept_results(catalog, None if are_all else names)
    suspects, new = {}, {}
    # The versions are read first, so that a change during the search outdates its result.
    versions = (_versions(catalog, some).items() for some in in_parts(sorted(names)))
    for name, version in chain.from_iterable(versions):
        rules, is_quarantined = guard.rules(name), name in quarantined
        inputs = __version__, version, rules.rule_entries, rules.malicious, is_quarantined
        digest = hashlib.sha256(repr(inputs).encode()).hexdigest()
        result = kept.pop(name, None)
        if result is None or result.digest != digest:
            found = _search(catalog, rules, is_quarantined=is_quarantined)
            result = new[name] = _Result(digest, list(found))
        if result.suspects:
            suspects[name] = result.suspects
    if new or kept:
        _keep(catalog, new, obsolete=kept)
    return suspects


def _search(catalog: Catalog, rules: ProjectRules, *, is_quarantined: bool) -> Iterator[Suspect]:
    # The store is shared, so files of this name from other indexes have chunks in it too.
    for file in catalog.files_of_all_indexes(rules.name):
        # A file whose hash is unknown has never been downloaded.
        if not file.sha256:
            continue
        if is_quarantined:
            yield Suspect(file.sha256, file.filename)
        elif notice := rules.block(version_in(file.filename, rules.name)):
            # Any other source's name for a file gives way to that of the node's own index.
            is_certain = file.index_url == OWN_INDEX and not file.is_from_ipfs
            yield Suspect(file.sha256, file.filename, notice.message if is_certain else None)


def _kept_results(catalog: Catalog, names: Collection[str] | None) -> dict[str, _Result]:
    query = "SELECT key, value FROM marks WHERE key"
    if names is None:
        rows = catalog.read(f"{query} GLOB ?", f"{_MARK}*")
    else:
        keys = json.dumps([_MARK + name for name in names])
        rows = catalog.read(f"{query} IN (SELECT value FROM json_each(?))", keys)
    results, decoder = {}, msgspec.json.Decoder(_Result)
    for key, value in rows:
        with contextlib.suppress(msgspec.DecodeError):
            results[key.removeprefix(_MARK)] = decoder.decode(value)
    return results


def _keep(catalog: Catalog, results: Mapping[str, _Result], obsolete: Collection[str]) -> None:
    def write(connection: sqlite3.Connection) -> None:
        connection.executemany("DELETE FROM marks WHERE key=?", ((_MARK + x,) for x in obsolete))
        rows = ((_MARK + name, json.dumps(result)) for name, result in results.items())
        connection.executemany("REPLACE INTO marks VALUES (?,?)", rows)

    # Nobody waits for it: if it fails, as on a full disk, the projects are searched again.
    catalog.write(write)


def _versions(catalog: Catalog, names: Collection[str]) -> dict[str, list[object]]:
    """Return a value for each project that changes with its files in any index.

    Projects of which the catalog knows no file are left out. Most blocks are of those.
    """
    pages = [page for name in names for page in (name, uploads_of(name))]
    named, index_of = json.dumps(pages), cache(catalog.for_index)
    listed = catalog.read(_PAGES, named)
    indexes = {OWN_INDEX, *BY_URL, *(url for url, *_ in listed)}
    versions: dict[str, list[object]] = defaultdict(list)
    for url, page, value in (*listed, *catalog.read(_FILES, json.dumps(list(indexes)), named)):
        versions[project_of(page)].append((url, page, value))
    for url, page in (*((OWN_INDEX, page) for page in pages), *(row[:2] for row in listed)):
        # A page that is only in memory has no stored revision, so it is read each time.
        if index_of(url).is_unsaved(page):
            versions[project_of(page)].append(secrets.token_hex())
    return versions
