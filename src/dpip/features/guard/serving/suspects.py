"""The files of the projects that rules name. The catalog keeps the result for each project.

Reading a project decodes its pages, which is too slow to repeat for thousands of blocks in each
command and after each download. Any process can change pages and rules, so nothing tries to delete
a result in time. Instead, a result has a digest of all that it was made from, and is used only
while that is the same.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import secrets
from collections import defaultdict
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip import __version__
from dpip.simple.names import version_in
from dpip.simple.routing import project_of, uploads_of
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Collection, Iterator, Mapping

    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import ProjectRules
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


class Suspect(NamedTuple):
    """A file that may be blocked."""

    sha256: str
    filename: str
    reason: str | None = None
    """Why it is blocked; None if that depends on more than its project."""


class _Result(NamedTuple):
    digest: str
    suspects: list[Suspect]


def suspects_of(guard: Guard, names: Collection[str]) -> list[Suspect]:
    """Return the files of these projects that a rule or a quarantine may cover. Blocks."""
    catalog = guard.catalog
    quarantined = {each.project for each in guard.policy.quarantines.in_force}
    kept = _kept_results(catalog)
    suspects, new = [], {}
    # The versions are read first, so that a change during the search outdates its result.
    for name, version in sorted(_versions(catalog, names).items()):
        rules, is_quarantined = guard.rules(name), name in quarantined
        inputs = __version__, version, rules.rule_entries, rules.malicious, is_quarantined
        digest = hashlib.sha256(repr(inputs).encode()).hexdigest()
        result = kept.pop(name, None)
        if result is None or result.digest != digest:
            found = _search(catalog, rules, is_quarantined=is_quarantined)
            result = new[name] = _Result(digest, list(found))
        suspects += result.suspects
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


def _kept_results(catalog: Catalog) -> dict[str, _Result]:
    results, decoder = {}, msgspec.json.Decoder(_Result)
    for key, value in catalog.read("SELECT key, value FROM marks WHERE key GLOB ?", f"{_MARK}*"):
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
